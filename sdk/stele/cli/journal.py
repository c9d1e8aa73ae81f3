"""stele block …, stele checkpoint …, stele proof …, stele export"""

from __future__ import annotations

import gzip
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import chain, islice
from pathlib import Path
from tempfile import TemporaryFile
from typing import Annotated, Any, Protocol

from cyclopts import App, Parameter

from stele.cli.connection import CONNECTION, SESSION, Connection, File, Session
from stele.cli.exits import Exit, InputError, complain
from stele.cli.late_erasures import LateErasures, from_first_block, withheld_in
from stele.cli.output import item_of
from stele.cli.progress import progress_bar
from stele.cli.sources import opened
from stele.client import BlockingLedger, SignedCheckpoint
from stele.client.export import ExportHead
from stele.client.memory import state_path
from stele.files import is_special
from stele.verify.merkle import verify_consistency, verify_inclusion

BLOCK_COLUMNS = ("seq", "kind", "at", "revision_count", "tx")
_EXPORT_MODE = 0o600
"""An export has contents, which other users must not read."""

_EXTENSIONS_MAX = 5
"""How often an export is extended at most. Further erasures may overtake each extension."""

block_app = App(name="block", help="Show the blocks of a journal.")
checkpoint_app = App(name="checkpoint", help="Signed checkpoints of a journal.")
checkpoint_app.command(
    "stele.cli.witness:cosign_checkpoint", name="cosign", help="Have witnesses cosign the newest checkpoint."
)
proof_app = App(name="proof", help="Merkle proofs of a journal.")


@block_app.command(name="show")
def show_block(ledger: str, seq: int, /, *, session: Session = SESSION) -> None:
    """Show one block: header, information and revisions."""
    with session.open() as client:
        session.printer().item(client.ledger(ledger).block(seq))


@block_app.command(name="list")
def list_blocks(
    ledger: str,
    /,
    *,
    from_seq: Annotated[int, Parameter(name="--from")] = 0,
    limit: int | None = None,
    session: Session = SESSION,
) -> None:
    """List blocks in order. With -o json, they are complete.

    Parameters
    ----------
    from_seq
        Start at this block.
    limit
        Maximum number of blocks.
    """
    with session.open() as client:
        blocks = client.ledger(ledger).blocks(from_seq, limit=limit)
        items = blocks if session.format == "json" else (block["header"] for block in blocks)
        session.printer().items(items, BLOCK_COLUMNS)


@checkpoint_app.command(name="show")
def show_checkpoint(ledger: str, /, *, session: Session = SESSION) -> None:
    """Show the newest checkpoint. With --verifier-key it is verified and remembered.

    With -o table and standard output piped, prints the signed note itself.
    """
    with session.open() as client:
        checkpoint = client.ledger(ledger).checkpoint()
    if session.format == "table" and not sys.stdout.isatty():
        sys.stdout.write(checkpoint.note)
    else:
        session.printer().item(_checkpoint_item(checkpoint))


@checkpoint_app.command(name="forget")
def forget_checkpoint(ledger: str, /, *, connection: Connection = CONNECTION) -> int:
    """Forget the remembered checkpoints and key of a ledger.

    Use it after its cluster was replaced or restored from a backup. With --policy or --verifier-key, it also
    forgets what was seen at other addresses.
    """
    memory = connection.memory()
    # Errors advise --verifier-key, which must also work while STELE_POLICY is set.
    by_key, by_policy = replace(connection, policy=None), replace(connection, verifier_key=None)
    with by_key.open() as client:
        pinned = memory.pinned_key(client.endpoints, ledger)
        trusts = [trust for each in (by_key, by_policy) if (trust := each.trust()) is not None]
        keys = {trust.key_of(ledger, pinned) for trust in trusts} or {None}
        forgotten = [memory.forget(client.endpoints, ledger, key) for key in keys]
    if not any(forgotten):
        complain(f"nothing is remembered of ledger {ledger!r} at {connection.endpoints} in {state_path()}")
        return Exit.NOT_FOUND
    return Exit.OK


@proof_app.command(name="inclusion")
def prove_inclusion(ledger: str, seq: int, /, *, session: Session = SESSION) -> None:
    """Prove that a block is in the journal of the newest checkpoint."""
    with session.open() as client:
        journal = client.ledger(ledger)
        checkpoint = journal.checkpoint()
        proof = journal.inclusion(seq, checkpoint.size)
    path = [_hash(text) for text in proof.path]
    verify_inclusion(_hash(proof.leaf_hash), seq, checkpoint.size, path, checkpoint.root)
    session.printer().item(item_of(proof) | {"checkpoint": checkpoint.note, "signed": checkpoint.verified})


@proof_app.command(name="consistency")
def prove_consistency(
    ledger: str,
    from_size: int,
    to_size: int | None = None,
    /,
    *,
    root: str | None = None,
    session: Session = SESSION,
) -> None:
    """Prove that the journal of one size is a prefix of the journal of a later size.

    Parameters
    ----------
    from_size
        The earlier size, in blocks.
    to_size
        The later size; by default that of the newest checkpoint.
    root
        The root that you know for the earlier size, in hex. The proof is then checked against the newest
        checkpoint.
    """
    with session.open() as client:
        journal = client.ledger(ledger)
        if to_size is not None:
            session.printer().item(journal.consistency(from_size, to_size))
            return
        checkpoint = journal.checkpoint()
        proof = journal.consistency(from_size, checkpoint.size)
    if root is not None:
        path = [_hash(text) for text in proof.path]
        verify_consistency(from_size, checkpoint.size, path, _hash(root), checkpoint.root)
    session.printer().item(item_of(proof) | {"checkpoint": checkpoint.note, "signed": checkpoint.verified})


def export(
    ledger: str,
    /,
    *,
    file: File = None,
    from_seq: Annotated[int, Parameter(name="--from")] = 0,
    to_seq: Annotated[int | None, Parameter(name="--to")] = None,
    connection: Connection = CONNECTION,
) -> int:
    """Export the journal as NDJSON, which `stele verify --file` checks offline.

    With a policy or key, it is verified while it is written. If that fails, the exit code is 6, and standard
    output may already have all of it. If contents are erased meanwhile, a file is extended by those erasures.
    If that is impossible, as for a pipe, the exit code is 5: repeat the export.

    Parameters
    ----------
    file
        File to write, atomically and for its owner only; .gz is compressed. By default standard output.
    from_seq
        The first block.
    to_seq
        The end, exclusive; by default all present blocks.
    """
    with connection.open() as client:
        journal, withheld = client.ledger(ledger), 0
        with destination(file, mode=_EXPORT_MODE) as out:
            lines = journal.export(from_seq, to_seq, verify=connection.trusts)
            first = next(lines)
            head = ExportHead.parse(first)
            out.write(first + b"\n")
            with progress_bar("exporting", "blocks", total=head.to_seq - head.from_seq) as bar:
                for number, line in enumerate(lines, start=1):
                    out.write(line + b"\n")
                    withheld += withheld_in(line, head.to_seq)
                    bar.update(number, completed=number)
        is_whole, end_seq = (from_seq, to_seq) == (0, None), head.to_seq
        if withheld and is_whole and file not in (None, "-") and not is_special(Path(str(file))):
            withheld, end_seq = _extend(journal, str(file), withheld, end_seq, verify=connection.trusts)
        # If more contents are missing than were erased, a permission is missing, and a repeat cannot help.
        if to_seq is None and withheld and withheld <= _erased_from(journal, end_seq):
            complain(
                f"the export cannot be imported, because {withheld} revisions were erased while it ran: "
                "repeat it. A whole export with -o FILE includes such erasures"
            )
            return Exit.UNAVAILABLE
    if withheld:
        complain(
            f"warning: {withheld} revisions lack their contents, so the export cannot be imported: they were "
            "erased after its last block, or this principal may not read them"
        )
    return Exit.OK


def _erased_from(journal: BlockingLedger, from_seq: int) -> int:
    """The number of revisions that the blocks from `from_seq` on have erased."""
    erasures = LateErasures()
    for line in islice(journal.export(from_seq), 1, None):
        erasures.note(line)
    return erasures.revision_count


def _extend(
    journal: BlockingLedger, file: str, withheld: int, end_seq: int, *, verify: bool
) -> tuple[int, int]:
    """Extend an export by the erasures that were committed meanwhile.

    Returns how many contents it still lacks, and its new end.
    """
    for _ in range(_EXTENSIONS_MAX):
        with opened(file) as source, TemporaryFile(dir=Path(file).parent) as tail:
            former = source.begin()
            former.readline()  # The head is replaced.
            lines = journal.export(end_seq, verify=verify)
            head, erasures = from_first_block(next(lines)), LateErasures()
            for line in lines:
                erasures.note(line)
                tail.write(line + b"\n")
            if not erasures:
                break
            tail.seek(0)
            withheld, end_seq = 0, ExportHead.parse(head).to_seq
            with destination(file, mode=_EXPORT_MODE) as out:
                out.write(head + b"\n")
                for line in chain(former, tail):
                    marked = erasures.marked(line.removesuffix(b"\n"))
                    withheld += withheld_in(marked, end_seq)
                    out.write(marked + b"\n")
        if not withheld:
            break
    return withheld, end_seq


class Writable(Protocol):
    """The part of a file object that exports use."""

    def write(self, data: bytes, /) -> int: ...


@contextmanager
def destination(path: str | None, *, mode: int = 0o666) -> Iterator[Writable]:
    """Standard output, or a file.

    The file appears under its name only when it is complete and synced. Devices and pipes are written to.
    A symbolic link stays, and its target is replaced.
    """
    if path is None or path == "-":
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
        return
    target = os.path.realpath(path)
    partial = target + ".part"
    try:
        if is_special(Path(path)):
            with open(path, "ab") as file:
                yield file
            return
        Path(partial).unlink(missing_ok=True)  # A leftover would keep its mode.
        with open(partial, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            if path.endswith(".gz"):
                with gzip.open(file, "wb") as packed:
                    yield packed
            else:
                yield file
            file.flush()
            os.fsync(file.fileno())
        os.replace(partial, target)
    except OSError as error:
        raise InputError(f"cannot write {path}: {error.strerror or error}") from error
    finally:
        if os.path.exists(partial):
            os.unlink(partial)


def _checkpoint_item(checkpoint: SignedCheckpoint) -> dict[str, Any]:
    return {
        "origin": checkpoint.origin,
        "size": checkpoint.size,
        "root": checkpoint.root.hex(),
        "verified": checkpoint.verified,
        "note": checkpoint.note,
    }


def _hash(text: str) -> bytes:
    try:
        return bytes.fromhex(text)
    except ValueError as error:
        raise InputError(f"{text[:80]!r} is not a hash in hex") from error
