"""stele import qldb"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace

import msgspec

try:
    from stele.qldb.errors import QldbFormatError
    from stele.qldb.export.digests import KeptDigest, read_digests
    from stele.qldb.export.journal import Journal
    from stele.qldb.export.journal_reader import read_journal
    from stele.qldb.export.listing import Listing, list_export
    from stele.qldb.export.place import ExportPlace
    from stele.qldb.export.reading import Wanted
except ModuleNotFoundError as error:
    raise SystemExit(
        f"stele: the package {error.name} is missing: in a clone of Stele, run pip install './sdk[qldb]'"
    ) from error

from stele.cli.connection import SESSION, Flag, Session
from stele.cli.exits import InputError, UsageError, complain
from stele.cli.progress import progress_bar
from stele.cli.qldb_held import HeldBlocks
from stele.cli.qldb_tables import LedgerTables, named
from stele.cli.verification import warn_of_weak_proof
from stele.client import Conflict
from stele.client.blocking import BlockingLedger
from stele.client.models import QldbImported

CHUNK_SIZE_BYTES = 1 << 20
"""Of lines per request."""


def import_qldb(
    place: str,
    /,
    *,
    ledger: str | None = None,
    digests: list[str] | None = None,
    partial: Flag = False,
    json: Flag = False,
    check_only: Flag = False,
    session: Session = SESSION,
) -> None:
    """Import a journal exported by Amazon QLDB.

    Documents keep their ids, versions, times and blocks. Every hash is recomputed, and compared with the
    digests that you kept. The import ends at the first mismatch, with file, block and member in the message
    (exit code 6). Repeat an interrupted import to resume it. Blocks that the ledger has already are compared
    with the export (exit code 4 if they differ).

    Parameters
    ----------
    place
        The folder with the files of the export, or of several exports of one journal: a directory, or a URL
        such as s3://bucket/prefix.
    ledger
        The new ledger's name; by default as in QLDB.
    digests
        A file with a digest that you kept, as returned by GetDigest or saved by the console; or a directory
        of such files. Either may be a URL, as for the export. May be repeated. Without one, a rewritten
        journal cannot be detected.
    partial
        Import an export without its first or last blocks, without its last manifest, or with blocks that lack
        revisions or contents. What is missing cannot be added later, and versions count from the first
        revision in the export.
    json
        Accept an export in JSON. It has lost types, and documents with types that cannot be restored are not
        verified.
    check_only
        Check the export without importing it.
    """
    try:
        kept = read_digests(digests or ())
        source = ExportPlace(place)
        listing = list_export(source)
        if not json and any(each.item.name.endswith(".json") for each in listing.files):
            raise InputError(
                "the journal was exported as JSON, which has lost the types of documents: import it "
                "with --json"
            )
        if not partial:
            _check_complete(listing)
        if kept:
            _check_comparable(listing, kept)
        else:
            complain(
                "without --digests only inner consistency is checked, which shows damage but not forgery"
            )
        journal = Journal(listing.strand, listing.files[0].first, kept, partial=partial)
        if check_only:
            for _ in _read(source, listing, journal, Wanted(json=json, partial=partial)):
                pass
            imported: dict[str, object] = {}
        else:
            name = ledger or listing.ledger
            if name is None:
                raise UsageError("no manifest names the ledger: give --ledger")
            lines = _read(source, listing, journal, Wanted(lines=True, json=json, partial=partial))
            target = _with_usable_trust(session, name, journal)
            with target.open() as client:
                imported = _import(client.ledger(name), journal, lines, listing, trusts=target.trusts)
            if imported["proved"]:
                warn_of_weak_proof(target)
    except QldbFormatError as error:
        raise InputError(str(error)) from error
    report = journal.report()
    notes = listing.notes + journal.definitions.notes
    if journal.blocks_with_literals:
        notes.append(
            f"statements in {journal.blocks_with_literals} blocks have values in their text: auditors can "
            "read them in the ledger, and no erasure removes them"
        )
    session.printer().item({**imported, **msgspec.structs.asdict(report), "notes": notes})


def _with_usable_trust(session: Session, ledger: str, journal: Journal) -> Session:
    """The session without its policy if the import is unfinished, because replicas do not cosign that."""
    with session.open() as client:
        known = client.ledger(ledger).import_qldb(b"", strand=journal.strand, first=journal.first)
    return session if known.finished else replace(session, policy=None, verifier_key=None)


def _check_complete(listing: Listing) -> None:
    """Raise InputError if blocks are missing, which could not be added to the finished ledger."""
    if listing.missing:
        raise InputError(
            f"files that a manifest names are missing: {named(listing.missing)}; add them, or import the "
            "export without them with --partial"
        )
    if not listing.has_end:
        raise InputError(
            f"no completed manifest names {listing.files[-1].item.path}, so later blocks may be missing: add "
            "the manifest and the files that it names, or import the export without them with --partial"
        )
    if listing.unfinished:
        raise InputError(
            f"the export of {listing.unfinished[0]} has no completed manifest, so blocks may be missing: "
            "add the manifest and the files that it names. If the export failed and was repeated, remove its "
            "started manifest. If files are lost, import the rest with --partial"
        )
    first = listing.files[0].first
    if first:
        raise InputError(
            f"the export begins with block {first}: add the exports of earlier blocks, or import it without "
            "them with --partial"
        )


def _check_comparable(listing: Listing, kept: list[KeptDigest]) -> None:
    """Raise InputError if no digest can be compared: the import would be as one without digests."""
    first, last = listing.files[0].first, listing.files[-1].last
    if first or not any(each.strand == listing.strand and each.tip <= last for each in kept):
        raise InputError(
            f"the export has the blocks {first} to {last} of journal {listing.strand}, and no digest is over "
            f"blocks from 0 up to one of these: {kept[0].file} is over blocks 0 to {kept[0].tip} of journal "
            f"{kept[0].strand}. Add the digests or files that are missing, or import without --digests"
        )


def _read(source: ExportPlace, listing: Listing, journal: Journal, wanted: Wanted) -> Iterator[list[bytes]]:
    """`read_journal` with a progress bar."""
    total = listing.files[-1].last + 1 - journal.first
    title = f"{'Importing' if wanted.lines else 'Checking'} {listing.ledger or listing.strand}"
    with progress_bar(title, "blocks", total=total) as bar:
        for lines in read_journal(source, listing, journal, wanted):
            yield lines
            done = journal.next - journal.first
            bar.update(done, completed=done)


def _import(
    ledger: BlockingLedger, journal: Journal, found: Iterable[list[bytes]], listing: Listing, *, trusts: bool
) -> dict[str, object]:
    """Send the blocks that the ledger lacks, then finish the ledger. `journal` reads them meanwhile.

    `trusts`: the client reads blocks with proofs. Raises Conflict if the ledger has other blocks than the
    export.
    """
    known = ledger.import_qldb(b"", strand=journal.strand, first=journal.first)
    held, last = None, listing.files[-1].last
    if known.next is not None:
        _check_end(ledger.name, known.next, last)
        if known.finished and known.next <= last:
            complain(
                f"the import of ledger {ledger.name!r} was finished with block {known.next - 1}: comparing "
                "the blocks up to it, to find content that was redacted since"
            )
        held = HeldBlocks(ledger, journal.strand, journal.first, known.next, finished=known.finished)
    sender = ThreadPoolExecutor(1)
    try:
        # Check the next blocks while the cluster commits the last ones.
        sent: Future[QldbImported] | None = None
        for first, lines in _lacking(journal, found, held):
            if known.finished:
                raise Conflict(
                    f"ledger {ledger.name!r} takes no more blocks of QLDB, and the export has blocks up to "
                    f"{last}: import all of them into another ledger, with --ledger"
                )
            if sent is not None:
                sent.result()
            sent = sender.submit(ledger.import_qldb, lines, strand=journal.strand, first=first)
        if sent is not None:
            sent.result()
    finally:
        sender.shutdown(wait=False)  # After an interrupt, closing the client ends the request.
    if held is not None and held.erased:
        listing.notes.append(
            f"the ledger has erased the content of {held.erased} revisions since their import"
        )
    if held is not None and held.redacted:
        listing.notes.append(
            f"the ledger lacks the content of {held.redacted} revisions, which this export has: an earlier "
            "import was of an export without it, as after a redaction"
        )
    tables = LedgerTables(ledger, journal.definitions)
    if known.finished:
        listing.notes.extend(tables.differences())
    else:
        tables.check()
        listing.notes.extend(tables.define())
        ledger.import_blocks(b"", finish=True)
    proved = False
    # A node can avoid the comparison by claiming to lack blocks.
    is_compared = known.finished and known.next == last + 1
    if trusts and is_compared and held is not None and not (held.erased or held.redacted):
        change = held.deviation(journal.definitions)
        proved = change is None
        if change is not None:
            listing.notes.append(f"the ledger has all blocks of the export, but {change}")
    info = ledger.info()
    return {"ledger": info.name, "ledger_id": info.id, "size": info.size, "proved": proved}


def _check_end(ledger: str, following: int, last: int) -> None:
    """Raise Conflict if a ledger has blocks after `last`, the last one of the export."""
    if following > last + 1:
        raise Conflict(
            f"ledger {ledger!r} has the blocks of this journal up to {following - 1}, and the export only "
            f"up to {last}: add the files with the later ones, or import it into another ledger with --ledger"
        )


def _lacking(
    journal: Journal, found: Iterable[list[bytes]], held: HeldBlocks | None
) -> Iterator[tuple[int, bytes]]:
    """The lines that the ledger lacks, by request, with the number of its first block.

    Compares the others with the ledger's blocks. Raises Conflict at a difference.
    """
    pending: list[bytes] = []
    following = journal.first
    for lines in found:
        following += len(lines)
        if held is not None:
            lines = held.compare(lines)
        pending += lines
        if sum(map(len, pending)) >= CHUNK_SIZE_BYTES:
            yield following - len(pending), b"\n".join(pending)
            pending = []
    if pending:
        yield following - len(pending), b"\n".join(pending)
