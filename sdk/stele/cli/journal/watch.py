"""`stele watch`: print a ledger's changes as they are committed."""

from __future__ import annotations

import io
import select
import signal
import sys
import threading
from typing import Annotated, BinaryIO

import msgspec
from cyclopts import Parameter
from cyclopts.validators import Number

from stele.cli.options.connection import CONNECTION, Connection, Unverified
from stele.cli.process.exits import complain
from stele.cli.terminal.output import item_of
from stele.client import Gone, LedgerReplaced, PositionLost
from stele.common.system import IS_UNIX

_LINE_SIZE_BYTES = 8 << 20


def watch(
    ledger: str,
    /,
    *,
    table: tuple[str, ...] = (),
    from_seq: Annotated[int | None, Parameter(name="--from")] = None,
    after: str | None = None,
    limit: Annotated[int | None, Parameter(validator=Number(gte=1))] = None,
    unverified: Unverified = False,
    connection: Connection = CONNECTION,
) -> None:
    """Print each change as it is committed, one block per line of JSON, until Ctrl-C.

    Parameters
    ----------
    table
        Only changes of this table; may be repeated.
    from_seq
        Start at this block; by default at the next one.
    after
        Resume after the change with this `position`; overrides --from.
    limit
        End after this many changes.
    """
    position, shown = None, 0
    # A whole line is buffered before its position is noted, also if Python's own output is unbuffered.
    out: BinaryIO = sys.stdout.buffer
    if sys.stdout is sys.__stdout__:
        out = io.BufferedWriter(io.FileIO(out.fileno(), "w", closefd=False), _LINE_SIZE_BYTES)
    # An interrupt while waiting for the client's thread may surface as another exception.
    interrupts: list[int] = []

    def interrupt(number: int, _: object) -> None:
        interrupts.append(number)
        raise KeyboardInterrupt

    is_main, before = threading.current_thread() is threading.main_thread(), signal.getsignal(signal.SIGINT)
    if is_main and before is signal.default_int_handler:
        signal.signal(signal.SIGINT, interrupt)
    try:
        with connection.open_unproved("a stream of changes", unverified=unverified) as client:
            for change in client.ledger(ledger).changes(*table, from_seq=from_seq, after=after):
                if not table or change.revisions or change.erasure is not None:
                    out.write(msgspec.json.encode(item_of(change)) + b"\n")
                    shown += 1
                position = change.position
                out.flush()
                if shown == limit:
                    return
    except (Exception, KeyboardInterrupt) as error:
        # The reader of a pipe may not have got all changes that were written to it.
        if position is not None and not isinstance(
            error, (BrokenPipeError, Gone, LedgerReplaced, PositionLost)
        ):
            last = position if _is_flushed(out) else "and the position in the last whole line"
            complain(f"to resume from here, add --after {last}")
        if interrupts and not isinstance(error, KeyboardInterrupt):
            raise KeyboardInterrupt from error
        raise
    finally:
        if is_main:
            signal.signal(signal.SIGINT, before)


def _is_flushed(out: BinaryIO) -> bool:
    """Flush `out`; return False if that fails or would block. On Windows, a full pipe blocks instead."""
    try:
        if IS_UNIX and sys.stdout is sys.__stdout__ and not select.select([], [out], [], 0)[1]:
            return False
        out.flush()
    except OSError:
        return False
    return True
