"""The states of a transaction: what each call may do, and whether `transact` reruns its callback.

A transaction is spoiled once an error, kept in `failure`, has made it impossible to commit.

| state     | read or write        | commit                | abort                                    |
|-----------|----------------------|-----------------------|------------------------------------------|
| open      | is sent              | is sent               | ends it                                  |
| spoiled   | is sent              | raises `failure`      | ends it                                  |
| in doubt  | OutcomeUnknown       | is sent again         | as a write in `transact`, else no effect |
| committed | TransactionCommitted | no effect             | no effect; `transact` logs a warning     |
| aborted   | Invalid              | Invalid               | no effect                                |

A transaction is in doubt from the time that its commit is sent until a node has stated the outcome.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Any, Literal

from stele.client.errors import (
    ConditionFailed,
    Invalid,
    OutcomeUnknown,
    OwnWriteConflict,
    SteleError,
    TransactionCommitted,
    TransactionEnded,
    Unavailable,
)
from stele.client.transport.outcome import in_doubt, is_refusal
from stele.wire.transactions import Committed

_logger = logging.getLogger("stele.client")

Phase = Literal["open", "spoiled", "in doubt", "committed", "aborted"]

_TEMPORARY = (ConditionFailed, TransactionEnded, Unavailable)
"""Errors that tell their caller to run the transaction again."""


class RunAgain(SteleError):
    """`transact` must begin another transaction at once."""


class TransactionState:
    """The state of one transaction. It sends no requests."""

    def __init__(self) -> None:
        self.phase: Phase = "open"
        self.failure: SteleError | None = None
        """The error that prevents the transaction from committing, if any."""
        self.committed: Committed | None = None
        self.idempotency_key: str | None = None
        self.is_run = False
        """Whether `transact` created this transaction for one attempt of its callback."""
        self.unstarted_calls = 0
        self.only_reads = True
        """Whether no call has tried to write."""
        self.writes = 0
        """The number of calls that have written in this transaction."""
        self.required_writes: tuple[int, SteleError] | None = None
        """(count, error): the transaction fails with `error` if it has fewer than `count` writes."""
        self._id = ""
        self._running_calls = 0
        self._closing: asyncio.Event | None = None
        """None unless `commit` is running. The event fires when all in-flight reads and writes have ended."""
        self._late_writers: list[asyncio.Task[Any]] = []
        self._failed_callers: set[asyncio.Task[Any]] = set()

    # Spoiling

    def spoil(self, failure: SteleError) -> SteleError:
        """Mark an open transaction as unable to commit, and return `failure`. Keeps the first cause."""
        if self.phase == "open":
            self.phase, self.failure = "spoiled", failure
        return failure

    def note_unawaited(self, what: str = "a call of the transaction") -> SteleError:
        detail = f"{what} was not awaited, so the transaction was not committed: await each of its calls"
        return self.spoil(Invalid(detail))

    def note_interrupted_write(self) -> None:
        self.spoil(TransactionEnded("a write was interrupted, so the transaction cannot be committed"))

    def note_failed_request(self, error: SteleError, *, writes: bool) -> None:
        """Prevent the commit if `error` ended the transaction, or left a write's outcome unknown."""
        is_unknown = error.may_have_happened or not is_refusal(error)
        error.may_have_happened = False  # Nothing reaches the ledger before the commit.
        if isinstance(error, Unavailable | TransactionEnded) or (writes and is_unknown):
            self.spoil(error)

    # Reads and writes

    def check_usable(self) -> None:
        """Raise unless a read or write may be sent."""
        if self.phase == "aborted":
            raise Invalid("the transaction was aborted: begin another one")
        if self.phase in ("committed", "in doubt"):
            raise self._after_commit("a later call was refused, because commit() must be the last one")

    def begin_call(self) -> None:
        """Check that the transaction is usable, and count a read or write as running until `end_call`."""
        self.check_usable()
        if self._closing is not None:
            raise self.note_unawaited()
        self._running_calls += 1

    def end_call(self, error: BaseException | None, *, writes: bool) -> None:
        self._running_calls -= 1
        self.only_reads &= not writes
        self.writes += writes and error is None
        if self._closing is not None and not self._running_calls:
            self._closing.set()
        is_late_write = writes and self._closing is not None
        if error is None:
            if is_late_write:
                self._late_writers += filter(None, [asyncio.current_task()])
        elif not isinstance(error, Exception):
            if writes:
                self.note_interrupted_write()
        elif is_late_write:
            self.note_unawaited("a write that has failed")
        elif (task := asyncio.current_task()) is not None:
            self._failed_callers.add(task)

    # The end

    async def close(self) -> None:
        """Prepare to commit: wait for the calls that other tasks are making on the transaction.

        Prevents the commit if a write was never awaited, or if there are fewer writes than `required_writes`.
        """
        closing = self._closing = self._closing or asyncio.Event()
        await asyncio.sleep(0)  # Tasks that the program has just created make their first calls.
        if self._running_calls and self.phase == "open":
            await closing.wait()
        if self.unstarted_calls or not all(map(asyncio.Task.done, self._late_writers)):
            self.note_unawaited()
        if any(map(_has_unseen_error, (*self._late_writers, *self._failed_callers))):
            self.note_unawaited("a task that has failed")
        self.check_required_writes()

    def check_required_writes(self) -> None:
        if self.required_writes is not None and self.failure is None:
            count, error = self.required_writes
            if self.writes < count:
                raise self.spoil(error)

    def reopen(self) -> None:
        """Undo `close`: a transaction stays open after some refusals of its commit."""
        self._closing = None

    def check_committable(self) -> None:
        if self.phase == "aborted":
            self.check_usable()
        if self.failure is not None:
            raise self.failure

    def begin_commit(self, transaction_id: str) -> bool:
        """Record that the commit is being sent. Returns whether an earlier attempt's outcome is unknown."""
        self.check_committable()
        is_repeat = self.phase == "in doubt"
        self.phase, self._id = "in doubt", transaction_id
        return is_repeat

    def note_committed(self, committed: Committed | None) -> None:
        self.phase, self.committed, self.failure = "committed", committed, None

    def note_failed_commit(self, error: SteleError, *, is_repeat: bool) -> SteleError:
        """Update the state after a failed commit request, and return the error to raise."""
        if isinstance(error, OwnWriteConflict):  # An enclosing `transact` has not let it leave.
            self.phase, self.failure = "spoiled", error
        elif _is_outcome(error):
            error.may_have_happened = error.problem is not None and error.problem.may_have_happened
            self.phase, self.failure = "spoiled", error
        elif is_repeat or error.may_have_happened:
            return self._with_advice(in_doubt(error))
        else:
            self.phase = "open"
        return error

    def abort(self) -> bool:
        """End the transaction, unless its commit was sent. Returns whether the leader may have it open."""
        if self.phase in ("open", "spoiled"):
            self.phase = "aborted"
            return True
        if self.is_run and self.may_have_written:
            error = self._after_commit("abort() cannot undo a commit")
            if self.phase == "in doubt":
                raise error
            _logger.warning("%s", error)  # Correct programs abort in `finally` blocks.
        return self.phase == "in doubt"

    @property
    def may_have_written(self) -> bool:
        return self.committed is not None or self.phase == "in doubt"

    def explain(self, error: BaseException) -> None:
        """Add a note to `error` which says that the transaction has committed, or may have.

        If `error` would invite a retry, raise TransactionCommitted or OutcomeUnknown instead.
        """
        if isinstance(error, TransactionCommitted) or getattr(error, "tx", None) == self._id:
            return
        if isinstance(error, _TEMPORARY):
            raise self._after_commit(f"then the function raised {type(error).__name__}") from error
        if isinstance(error, SteleError):
            error.may_have_happened = True
        error.add_note(str(self._after_commit("this error came afterwards")))

    def reason_to_rerun(self, error: BaseException) -> SteleError | None:
        """The retryable failure behind `error`, or None if `transact` must not rerun its callback."""
        if not isinstance(self.failure, (RunAgain, *_TEMPORARY)):
            return None
        if isinstance(error, BaseExceptionGroup):
            return self.failure if all(map(self.reason_to_rerun, error.exceptions)) else None
        # Concurrent and later calls fail with errors of their own.
        is_sequel = isinstance(error, Unavailable | TransactionEnded) and not error.may_have_happened
        return self.failure if error is self.failure or is_sequel else None

    def _after_commit(self, event: str) -> SteleError:
        if self.phase == "in doubt":
            return self._with_advice(OutcomeUnknown(f"the transaction may have been committed; {event}"))
        if self.committed is None:
            return TransactionCommitted(f"the transaction was committed without writes; {event}")
        fact = f"transaction {self._id} was committed as block {self.committed.seq}"
        error = TransactionCommitted(f"{fact}; {event}. Do not repeat the transaction")
        error.committed, error.may_have_happened = self.committed, True
        error.idempotency_key = self.idempotency_key
        return error

    def _with_advice(self, error: SteleError) -> SteleError:
        """Add advice to `error` on how to find out whether the commit succeeded."""
        error.idempotency_key = self.idempotency_key
        if self.idempotency_key is None:
            advice = (
                "Do not repeat the transaction, which has no idempotency key: "
                f"pass its id {self._id} to ledger.transaction() or `stele transaction show` for the outcome"
            )
        else:
            advice = "Repeat the transaction with the same idempotency key"
        error.args = (f"{error}. {advice}",)
        if isinstance(error, OutcomeUnknown):
            error.tx = self._id
            error.retryable &= self.idempotency_key is not None
        return error


def _is_outcome(error: SteleError) -> bool:
    """Whether a node has stated that the transaction never commits. A repeated commit gets the same error."""
    is_recorded = error.problem is not None and error.problem.tx is not None and is_refusal(error)
    return isinstance(error, ConditionFailed | TransactionEnded) or (is_recorded and not error.retryable)


def _has_unseen_error(task: asyncio.Task[Any]) -> bool:
    """Whether asyncio would log "Task exception was never retrieved". It has no public name for that."""
    return bool(getattr(task, "_log_traceback", False))
