"""Verify the block hashes in chunks of a QLDB export in parallel processes. Results keep their order."""

from __future__ import annotations

import gc
import os
import signal
import subprocess
import sys
from collections import deque
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from queue import SimpleQueue
from typing import BinaryIO, NamedTuple, cast

import msgspec

from stele.common.child_process import find_interpreter
from stele.common.piped_child import end, receive, send, start
from stele.qldb.export.block import Block
from stele.qldb.export.errors import ExportUnreadable
from stele.qldb.export.listing import DataFile
from stele.qldb.export.reading import Checked, Wanted, check_piece
from stele.qldb.export.splitting import Piece
from stele.verify import errors
from stele.verify.errors import VerificationError

_ALONE_SIZE_BYTES = 256 << 10
"""This much input is checked in this process, because starting workers would take longer."""

_AHEAD = 2
"""The most file chunks in flight per worker process, including those whose results are not yet read."""


class FilePiece(NamedTuple):
    """A chunk of an export file with complete Ion values, or the error that prevented reading it."""

    file: DataFile
    found: Piece | VerificationError


class _Answer(msgspec.Struct, array_like=True):
    """A worker process's result: the checked blocks and their import lines.

    `failure` is the class name and message of a VerificationError, if any.
    """

    blocks: list[Block]
    lines: list[bytes]
    failure: tuple[str, str] | None


_encode = msgspec.msgpack.Encoder().encode
_decode_piece = msgspec.msgpack.Decoder(Piece).decode
_decode_answer = msgspec.msgpack.Decoder(_Answer).decode


def checked(pieces: Iterable[FilePiece], wanted: Wanted) -> Iterator[tuple[DataFile, Checked]]:
    """Verify the blocks in each piece of a file in parallel; yield the results in order.

    Raises ExportUnreadable when a process dies.
    """
    pieces, size_bytes = iter(pieces), 0
    while size_bytes < _ALONE_SIZE_BYTES or find_interpreter() is None:
        piece = next(pieces, None)
        if piece is None:
            return
        if isinstance(piece.found, VerificationError):
            yield piece.file, Checked([], [], piece.found)
        else:
            size_bytes += len(piece.found.data)
            yield piece.file, check_piece(piece.found, wanted)
    count = os.cpu_count() or 1
    idle: SimpleQueue[subprocess.Popen[bytes]] = SimpleQueue()
    waiting: deque[tuple[DataFile, Future[Checked]]] = deque()

    def ask(piece: FilePiece) -> Checked:
        if isinstance(piece.found, VerificationError):
            return Checked([], [], piece.found)
        process = idle.get()
        try:
            return _ask(process, piece.found)
        finally:
            idle.put(process)

    with ExitStack() as stack:
        for _ in range(count):
            process = start(__name__)
            stack.callback(end, process)
            with _deaths():
                send(cast(BinaryIO, process.stdin), _encode(wanted))
            idle.put(process)
        threads = ThreadPoolExecutor(count)
        stack.callback(threads.shutdown, cancel_futures=True)
        for piece in pieces:
            waiting.append((piece.file, threads.submit(ask, piece)))
            if len(waiting) >= _AHEAD * count:
                file, found = waiting.popleft()
                yield file, found.result()
        for file, found in waiting:
            yield file, found.result()


def _ask(process: subprocess.Popen[bytes], piece: Piece) -> Checked:
    with _deaths():
        send(cast(BinaryIO, process.stdin), _encode(piece))
        answer = _decode_answer(receive(cast(BinaryIO, process.stdout)))
    if answer.failure is None:
        return Checked(answer.blocks, answer.lines)
    kind, what = answer.failure
    return Checked(answer.blocks, answer.lines, getattr(errors, kind)(what))


@contextmanager
def _deaths() -> Iterator[None]:
    try:
        yield
    except (OSError, EOFError) as error:
        raise ExportUnreadable("a process that checks blocks has died: is there enough memory?") from error


def _serve(requests: BinaryIO, answers: BinaryIO) -> None:
    """Answer requests until the pipe is closed. The first message has the options."""
    wanted = msgspec.msgpack.decode(receive(requests), type=Wanted)
    while True:
        try:
            piece = _decode_piece(receive(requests))
        except EOFError:
            return
        blocks, lines, error = check_piece(piece, wanted)
        failure = None if error is None else (type(error).__name__, str(error))
        send(answers, _encode(_Answer(blocks, lines, failure)))


if __name__ == "__main__":
    gc.disable()  # Blocks have no reference cycles, and garbage collection takes a tenth of the time.
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The parent handles interrupts and closes the pipe.
    _serve(sys.stdin.buffer, sys.stdout.buffer)
