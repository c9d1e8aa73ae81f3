"""Runs a function again after its transaction has failed.

A function that uses an iterator from outside does not run again, because it would miss the items that its
first run has consumed. The client finds an iterator in the function's closure, globals, defaults and
`partial` arguments. It does not see an iterator inside another object.

Using the transaction's `read_seq` can also cause a second run. This can happen the first time that the
function uses `read_seq` and has to wait for a busy document. It can also happen if `read_seq` is used in a
helper that earlier calls of the function did not reach.
"""

from __future__ import annotations

import asyncio
import dis
import io
import itertools
import random
import sys
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from functools import lru_cache, partial
from types import CodeType, FunctionType
from typing import Any

from stele.client.documents.outside_writes import OutsideWrites, Run
from stele.client.documents.transaction_state import RunAgain
from stele.client.errors import ConditionFailed, SteleError, TransactionEnded, Unavailable
from stele.client.limits import RERUN_WAIT_INITIAL_S, RERUN_WAIT_MAX_S
from stele.client.session import LedgerSession

_FUNCTIONS_CACHED = 256
_DOUBLINGS_MAX = 60
"""Cap on the exponent of the retry backoff. A larger power of two could overflow a float."""


class Reruns:
    """Retry policy for failed transactions. No run starts after `timeout_s`."""

    def __init__(self, timeout_s: float) -> None:
        self._until_s = time.monotonic() + timeout_s
        self._count = 0

    def wait_s(self, failure: SteleError | None, error: SteleError) -> float:
        """Return the delay before retrying the transaction, or raise `error` if there is no retry.

        `error` is the exception caught, and `failure` is the exception that aborted the transaction, if any.
        There is a retry only if both are the same object, and only before the deadline. After the deadline, a
        TransactionEnded is raised as Unavailable. RunAgain is retried at once, even after the deadline.
        """
        if error is not failure:
            raise error
        wait_s = 0.0 if isinstance(error, RunAgain) else self.next_wait_s()
        if wait_s is not None:
            return wait_s
        if isinstance(error, TransactionEnded):
            detail = "the time for the transaction is over, and nothing was written through it"
            raise Unavailable(f"{detail}; its last run failed: {error}", problem=error.problem) from error
        if isinstance(error, ConditionFailed):
            error.args = (
                f"other writes conflicted with each of {self._count} attempts: {error}. The transaction was "
                "not committed. Unless those writes come from this call itself, move slow work out of the "
                "transaction, or try again when the others pause",
            )
        raise error

    def next_wait_s(self) -> float | None:
        """The delay before the next run, or None if the time is over.

        It is random and grows, so that one of several conflicting clients succeeds.
        """
        longest_s = min(RERUN_WAIT_MAX_S, RERUN_WAIT_INITIAL_S * 2.0 ** min(self._count, _DOUBLINGS_MAX))
        self._count += 1
        pause_s = random.SystemRandom().uniform(0, longest_s)  # Forked workers may share a seed.
        return None if time.monotonic() + longest_s > self._until_s else pause_s


class Runs:
    """Context manager that holds the retry state of one `transact` call, async or blocking."""

    def __init__(self, session: LedgerSession, task: asyncio.Task[Any] | None, work: object) -> None:
        """Start the retry deadline. `task` runs the callback `work`; None for a blocking callback."""
        self._session, self._task, self._work = session, task, work
        self._reruns = Reruns(session.transport.timeout_s)
        self._outside: OutsideWrites | None = None
        self._has_written_outside = False

    def __enter__(self) -> Runs:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if self._has_written_outside and isinstance(error, SteleError) and not error.may_have_happened:
            error.may_have_happened = True
            error.args = (f"{error}. The function has also written outside the transaction, which stays",)

    def watching(self, transaction: Run) -> OutsideWrites:
        """Return a context manager that records the callback's writes outside `transaction`."""
        transaction.state.is_run = True
        self._outside = OutsideWrites(self._session, transaction, self._task, self._outside)
        return self._outside

    def wait_s(self, transaction: Run, error: Exception) -> float:
        """Return the delay before retrying a `transact` callback after `error`; raise if no retry is due."""
        outside, failure = self._outside, transaction.state.reason_to_rerun(error)
        self._has_written_outside |= outside is not None and outside.has_written
        if failure is None or outside is None:
            raise error
        outside.check_rerun(failure)
        if any(_is_input(each) and not outside.rewinds(each) for each in _values_used_by(self._work)):
            raise _without_rerun(failure)
        return self._reruns.wait_s(failure, failure)


def _without_rerun(failure: SteleError) -> SteleError:
    """The error for a transaction that has failed, and whose function uses an iterator."""
    error = ConditionFailed(str(failure)) if isinstance(failure, RunAgain) else failure
    error.args = (
        f"{error}. The transaction was not committed, and its function cannot run again, because it uses an "
        "iterator or file that it may have consumed: read the values that it needs into a list before "
        "transact",
    )
    return error


def _values_used_by(work: object) -> list[object]:
    """The values of a function's closure, globals, defaults and partial arguments."""
    values: list[object] = []
    while isinstance(work, partial):
        values += [*work.args, *work.keywords.values()]
        work = work.func
    if isinstance(function := getattr(work, "__func__", work), FunctionType):
        values += map(function.__globals__.get, _global_names(function.__code__))
        values += [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
        for cell in function.__closure__ or ():
            with suppress(ValueError):  # The variable has no value yet.
                values.append(cell.cell_contents)
    return values


@lru_cache(_FUNCTIONS_CACHED)
def _global_names(code: CodeType) -> frozenset[str]:
    """The globals that `code` and its inner functions read. `co_names` would include attributes."""
    own = frozenset(each.argval for each in dis.get_instructions(code) if each.opname == "LOAD_GLOBAL")
    return own.union(*[_global_names(each) for each in code.co_consts if isinstance(each, CodeType)])


def _is_input(value: Any) -> bool:
    """Whether `value` is an iterator that reading uses up, unlike a counter or a file for output."""
    kind = type(value)  # `isinstance` would evaluate lazy proxies.
    if issubclass(kind, io.IOBase):
        return value not in (sys.stdout, sys.stderr) and (value.closed or value.readable())
    return issubclass(kind, Iterator | AsyncIterator) and kind not in (itertools.count, itertools.cycle)
