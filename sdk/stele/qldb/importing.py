"""Check an export of Amazon QLDB, import it, and compare it with an earlier import.

- An imported block keeps the original QLDB block, without its documents, in its information. If the original
  block were stored in a table, it could be erased.
- Read-only transactions are imported too, because QLDB's digests cover them.
- The client verifies QLDB's hashes, because the nodes have no digest to compare them with. A digest that you
  have kept reveals an invented journal at any time, and resuming an import needs no local state.
- The export's files are read twice, first to find redactions, so that redacted content never enters the
  ledger.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor

import msgspec

from stele.client import Conflict, NotFound, VerificationFailed
from stele.client.blocking import BlockingClient, BlockingLedger
from stele.client.encoding import texts_of
from stele.common.copies import warning_of_copies
from stele.common.errors import InputError, UsageError
from stele.common.observer import LOGGING, Observer, Warn
from stele.format.wording import plural
from stele.journal import ImportedLedger
from stele.qldb.export.digests import KeptDigest, read_digests
from stele.qldb.export.journal import Journal, JournalReport
from stele.qldb.export.journal_reader import read_journal
from stele.qldb.export.listing import Listing, list_export
from stele.qldb.export.location import ExportPlace
from stele.qldb.export.reading import Wanted
from stele.qldb.held_blocks import HeldBlocks
from stele.qldb.ledger_tables import LedgerTables, named
from stele.qldb.original import ERASED_AT_ORIGIN, REDACTED
from stele.wire.ledgers import QldbImported

CHUNK_SIZE_BYTES = 1 << 20
"""The size of the import lines that one request sends."""


class QldbResult(msgspec.Struct, frozen=True):
    """What was found in an export. `imported` is None if it was only checked."""

    report: JournalReport
    notes: list[str]
    imported: ImportedLedger | None


class QldbExport:
    """The files of an export. The arguments are those of `stele import qldb`.

    All calls raise InputError, QldbFormatError and VerificationError.
    """

    def __init__(
        self,
        place: str,
        digests: Sequence[str] = (),
        *,
        partial: bool = False,
        json: bool = False,
        observer: Observer = LOGGING,
    ) -> None:
        self._partial, self._json, self._observer = partial, json, observer
        self._kept = read_digests(texts_of(digests))
        self._source = ExportPlace(place)
        self._listing = listing = list_export(self._source)
        if not json and any(each.item.name.endswith(".json") for each in listing.files):
            raise InputError(
                "the journal was exported as JSON, which has lost the types of documents: import it "
                "with --json"
            )
        if not partial:
            _check_complete(listing)
        if self._kept:
            _check_comparable(listing, self._kept, partial=partial)
        else:
            observer.warn(
                "without --digests only internal consistency is checked, which shows damage but not forgery"
            )

    def check(self) -> QldbResult:
        """Recompute every hash of the export, and compare with the QLDB digests that the user gave."""
        return self._run(None)

    @warning_of_copies(None)
    def import_into(self, client: BlockingClient, ledger: str | None = None) -> QldbResult:
        """Verify the export's hashes and import it into a ledger. Raises Conflict.

        With a trust policy, it then reads the export again, and proves that the ledger matches it.
        """
        name = ledger or self._listing.ledger
        if name is None:
            raise UsageError("no manifest names the ledger: give --ledger")
        target = client.ledger(name)
        first = self._run(target)
        if first.imported is None or first.imported.proved or not target.verifies:
            return first
        second = self._run(target)
        if second.imported is None or not second.imported.proved:
            raise VerificationFailed(f"the server has finished the import of {name!r}, and then denies it")
        return msgspec.structs.replace(second, notes=list(dict.fromkeys(first.notes + second.notes)))

    def _run(self, ledger: BlockingLedger | None) -> QldbResult:
        listing = self._listing
        journal = Journal(listing.strand, listing.files[0].first, self._kept, partial=self._partial)
        found = self._read(journal, Wanted(lines=ledger is not None, json=self._json, partial=self._partial))
        notes: list[str] = []
        imported = None
        if ledger is None:
            deque(found, maxlen=0)
        else:
            imported = _import(ledger, journal, found, listing.files[-1].last, notes, self._observer.warn)
        notes = listing.notes + notes + journal.definitions.notes
        if journal.blocks_with_literals:
            notes.append(
                f"statements in {plural(journal.blocks_with_literals, 'block')} have values in their text: "
                "auditors can read them in the ledger, and no erasure removes them"
            )
        return QldbResult(journal.report(), notes, imported)

    def _read(self, journal: Journal, wanted: Wanted) -> Iterator[list[bytes]]:
        listing = self._listing
        total = listing.files[-1].last + 1 - journal.first
        title = f"{'Importing' if wanted.lines else 'Checking'} {listing.ledger or listing.strand}"
        with self._observer.progress(title, "blocks", total=total) as bar:
            for lines in read_journal(self._source, listing, journal, wanted):
                yield lines
                done = journal.next - journal.first
                bar.update(done, completed=done)
        if journal.definitions.incomplete and not self._partial:
            raise InputError(
                "tables were restored in QLDB after others had had their names, so their unchanged documents "
                f"would be only in their history: {named(sorted(journal.definitions.incomplete))}. To finish "
                "the import without those documents, add --partial"
            )


def _check_complete(listing: Listing) -> None:
    """Raise InputError if the export may lack blocks. Blocks cannot be added once an import has finished."""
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


def _check_comparable(listing: Listing, kept: list[KeptDigest], *, partial: bool) -> None:
    """Raise InputError unless a saved digest can be checked, or if one shows that the export ends early."""
    first, last = listing.files[0].first, listing.files[-1].last
    if first or not any(each.strand == listing.strand and each.tip <= last for each in kept):
        raise InputError(
            f"the export has the blocks {first} to {last} of journal {listing.strand}, and no digest is over "
            f"blocks from 0 up to one of these: {kept[0].file} is over blocks 0 to {kept[0].tip} of journal "
            f"{kept[0].strand}. Add the digests or files that are missing, or import without --digests"
        )
    later = next((each for each in kept if each.strand == listing.strand and each.tip > last), None)
    if later is not None and not partial:
        raise InputError(
            f"the export ends with block {last}, but {later.file} is a digest of blocks up to {later.tip}: "
            "add the exports of later blocks, or import it without them with --partial"
        )


def _import(
    ledger: BlockingLedger,
    journal: Journal,
    found: Iterable[list[bytes]],
    last: int,
    notes: list[str],
    warn: Warn,
) -> ImportedLedger:
    """Send the blocks that the ledger lacks, then create the remaining tables and end the import.

    Iterating `found` yields the encoded blocks and updates `journal`. `last` is the export's last block.
    Adds to `notes`. Raises Conflict if the ledger has other blocks.
    """
    known = ledger.import_qldb(b"", strand=journal.strand, first=journal.first)
    held = None
    if known.next is not None:
        _check_end(ledger.name, known.next, last)
        if known.finished and known.next <= last:
            warn(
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
        notes.append(f"the ledger has erased the content of {plural(held.erased, 'imported revision')}")
    if held is not None and held.redacted:
        notes.append(
            f"the ledger lacks the content of {plural(held.redacted, 'revision')}, which this export has: "
            "an earlier import was of an export without it, as after a redaction"
        )
    tables = LedgerTables(ledger, journal.definitions, verify=None if known.finished else False)
    if known.finished:
        notes.extend(tables.differences())
    else:
        tables.check()
        notes.extend(tables.define())
        ledger.import_blocks(b"", finish=True)
    proved, change = False, None
    # A node can avoid the comparison by claiming to lack blocks.
    is_compared = known.finished and known.next == last + 1
    if ledger.verifies and is_compared and held is not None:
        if lacking := held.erased + held.redacted:
            change = (
                f"the contents of {plural(lacking, 'revision')} are erased or redacted in it, and cannot be "
                "compared. To compare the rest without a proof, leave out the policy or key"
            )
        else:
            change = held.deviation(journal.definitions)
        proved = change is None
    if is_compared or not ledger.verifies:  # The proof needs the placeholders.
        for table, key in journal.erased_documents():
            _erase_stand_in(ledger, table, key)
    if change is not None:
        raise Conflict(f"the import is not proved: the ledger has all blocks of the export, but {change}")
    info = ledger.info()
    return ImportedLedger(info.name, info.id, info.size, proved)


def _erase_stand_in(ledger: BlockingLedger, table: str, key: str) -> None:
    """Erase the placeholder imported for an erased document, so that queries do not find it.

    The ledger's import must be finished.
    """
    try:
        found = ledger.get(table, key)
    except NotFound:
        return  # An earlier run has erased it, or its table is dropped.
    if found.data == msgspec.json.decode(REDACTED):
        ledger.erase(table, key, [found.version], reason=ERASED_AT_ORIGIN)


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
    """Batch the lines that the ledger lacks. Yields each request's first block number and body.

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
