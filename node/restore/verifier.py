"""Runs the clients' verifier over the journals of a store, in a second process beside fsck.

The process writes one message in each line of standard output, and ends when its standard input is closed.
"""

from __future__ import annotations

import errno
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager
from functools import partial
from itertools import chain
from pathlib import Path

import msgspec

from stele.common.files import write_whole
from stele.journal.spilled_rows import SpilledRows
from stele.journal.spilled_store import spilled_store
from stele.verify.errors import Mismatch, NewerFormat, VerificationError
from stele.verify.export import ExportVerifier
from stele.verify.limits import PROGRESS_EVERY_BLOCKS
from storage.check.findings import Progress
from storage.database import directory
from storage.errors import DiskSpaceShort, StorageError, StorageFailed
from storage.journal.blocks import Journal, decode_leaf
from storage.store import LedgerInfo, Store

Signed = Mapping[str, tuple[int, bytes]]
"""By ledger, the size and the root of its newest checkpoint that satisfies a policy."""

_COPY, _SIGNED = "verifier", "signed.json"
_PROGRESS_EVERY_S = 0.2


class VerifierLost(Exception):
    """The process has ended without a result."""


class _Message(msgspec.Struct, omit_defaults=True):
    """Progress, or the end: the reasons by failed ledger, or an error that has prevented the check."""

    progress: tuple[str, int, int] | None = None
    failures: dict[str, str] | None = None
    newer_format: str | None = None
    error: tuple[int | None, str] | None = None


@contextmanager
def verifying(folder: Path, signed: Signed) -> Iterator[Callable[[Progress], dict[str, str]]]:
    """Begin to verify the closed store in `folder`. The process works on a copy of hard links.

    Yields a function that waits, and returns why ledgers have failed. It raises VerifierLost, NewerFormat,
    StorageFailed and OSError.
    """
    copy = folder / _COPY
    directory.copy_store(folder / directory.STORE, copy / directory.STORE)
    write_whole(copy / _SIGNED, msgspec.json.encode(signed))
    command = [sys.executable, "-P", "-m", __name__, str(copy)]
    environment = os.environ | {"TMPDIR": str(copy), "SQLITE_TMPDIR": str(copy)}
    pipe, latest = subprocess.PIPE, [_Message()]

    def read() -> None:
        for line in process.stdout or ():
            latest[0] = msgspec.json.decode(line, type=_Message)

    def result(show: Progress) -> dict[str, str]:
        while wait([reading], _PROGRESS_EVERY_S).not_done:
            if (progress := latest[0].progress) is not None:
                show(*progress)
        return _failures(latest[0], process.wait())

    process = subprocess.Popen(command, stdin=pipe, stdout=pipe, env=environment, process_group=0)  # noqa: S603
    with process, ThreadPoolExecutor(1) as pool:
        try:
            reading = pool.submit(read)
            yield result
        finally:
            process.kill()
    directory.remove(copy)


def _failures(last: _Message, exit_code: int) -> dict[str, str]:
    if last.failures is not None:
        return last.failures
    if last.newer_format is not None:
        raise NewerFormat(last.newer_format)
    if last.error is None:
        raise VerifierLost(f"the verifier's process has ended with {exit_code}, perhaps for lack of memory")
    raise StorageFailed(last.error[1], errno=last.error[0])


def _verify(store: Store, info: LedgerInfo, signed: Signed, progress: Progress) -> None:
    """Verify a ledger's blocks, and that its signed root matches. Raises VerificationError."""
    signed_size, signed_root = signed.get(info.name, (None, None))
    journal = store.journal(info.name)
    reread = partial(lines_of, journal)
    verifier = ExportVerifier(
        None, store=spilled_store(), reread=reread, new_rows=SpilledRows, defers_seals=True
    )
    # An unfinished import is a part of a journal, whose later blocks may have erased contents.
    size = info.size + info.importing
    head = {"export": 1, "ledger": info.id.hex(), "name": info.name, "from": 0, "to": info.size}
    first = msgspec.json.encode({**head, "size": size, "checkpoint": None})
    root = None
    for done, line in enumerate(chain([first], _needed_lines(journal, verifier, signed_size or 0))):
        verifier.feed(line)
        if done == signed_size:
            root = verifier.root()
        if done % PROGRESS_EVERY_BLOCKS == 0 or done == info.size:
            progress(f"{info.name}: verifier", done, info.size)
    verifier.settle()
    if root != signed_root:
        raise Mismatch(f"root of the first {signed_size} blocks", expected=signed_root, found=root)
    verifier.finish()


def _needed_lines(journal: Journal, verifier: ExportVerifier, signed_size: int) -> Iterator[bytes]:
    """All blocks, without the signed contents that only need their hashes, which fsck compares."""
    for seq, block in journal.blocks(range(journal.size)):
        tables = {decode_leaf(each).table for each in block.leaves}
        if seq >= signed_size or any(map(verifier.reads_contents, tables)):
            yield journal.encoded(block, lambda _: True, range(0))
        else:
            leaves = b",".join([b'{"leaf":%b}' % each for each in block.leaves])
            yield b'{"header":%b,"info":%b,"revisions":[%b]}' % (block.header, block.information, leaves)


def lines_of(journal: Journal, from_seq: int, to_seq: int) -> Iterator[bytes]:
    """Blocks as in an export, with all contents."""
    for seq in range(from_seq, to_seq):
        yield journal.encoded(journal.block(seq), lambda _: True, range(0))


def _send(message: _Message) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
    sys.stdout.buffer.flush()


def _verify_all(folder: Path, signed: Signed) -> dict[str, str]:
    failures = {}
    with closing(Store.open(folder, ignore_mark=True)) as store:
        for info in store.ledgers():
            try:
                _verify(store, info, signed, lambda *progress: _send(_Message(progress)))
            except NewerFormat:
                raise
            except (VerificationError, UnicodeDecodeError) as error:
                failures[info.name] = str(error)
    return failures


def _end_with_parent() -> None:
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def _main() -> None:
    folder = Path(sys.argv[1])
    signed = msgspec.json.decode((folder / _SIGNED).read_bytes(), type=dict[str, tuple[int, bytes]])
    threading.Thread(target=_end_with_parent, daemon=True).start()
    try:
        _send(_Message(failures=_verify_all(folder, signed)))
    except NewerFormat as error:
        _send(_Message(newer_format=error.what))
    except DiskSpaceShort as error:
        _send(_Message(error=(errno.ENOSPC, str(error))))
    except (StorageError, OSError) as error:
        _send(_Message(error=(getattr(error, "errno", None), str(error))))


if __name__ == "__main__":
    _main()
