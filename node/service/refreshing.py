"""Runs the gateway's statements so that concurrent transactions rarely fail.

A statement waits for the locks of its rows. If what it reads has changed, the transaction is refreshed: it
moves to the newest block. The earlier statements whose reads have changed run again there, and must give the
responses that the client already has. The transaction is then the same as one that began at that block.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import NamedTuple

from node.ledger.planned import definition_condition
from node.ledger.read_set import ReadSet
from node.ledger.script import SavepointStep
from node.ledger.transaction import Transaction
from node.ledger.transaction_size import new_read_set
from node.ledger.turns import TURN_WAIT_S_MAX
from node.problems import Problem
from node.query.messages import Answer, StatementRequest
from node.service.sender import Sender
from node.service.writer import Writer
from stele.query.postgres.tokens import may_change
from stele.rules.index_layout import key_in
from stele.wire.postgres import LOCK_NOT_AVAILABLE, Waits
from storage.commands import Condition, Transact
from storage.ledger_state import CATALOGUE_TABLE
from storage.view import View

WAIT_S_MAX = 20.0
"""How long a statement waits for locks. Its request also needs time for turns, and for its work."""

RERUNS_MAX = 16
REPEAT_S_MAX = 5.0
"""How long a request may repeat earlier statements, in all."""

QUERY_REPEAT_S_MAX = 1.0
"""The same for a query that locks nothing. A slower query does not run again itself."""

EARLY_CHECK_READS_MAX = 200
"""A transaction with more reads does not check them all before each write."""


class _Run(NamedTuple):
    """A statement's outcome before its writes are applied, with its own reads and serial numbers."""

    ask: StatementRequest
    outcome: Answer | Problem
    reads: ReadSet
    numbers: Mapping[tuple[str, str], list[int]]
    deferrals: Mapping[str, bool]
    duration_s: float

    @property
    def answer(self) -> Answer:
        return self.outcome if isinstance(self.outcome, Answer) else Answer(b"")

    @property
    def response(self) -> object:
        """What the client learns."""
        if isinstance(found := self.outcome, Problem):
            return str(found), found.members
        return (found.lines, found.tag, found.numbers, found.warnings)


@dataclass
class Refreshing:
    """Serves one request. `evaluate` computes a statement's answer, and `apply` buffers its writes."""

    writer: Writer
    sender: Sender
    transaction: Transaction
    evaluate: Callable[[Transaction, StatementRequest], Awaitable[Answer]]
    apply: Callable[[Transaction, StatementRequest, Answer], Awaitable[None]]

    def __post_init__(self) -> None:
        if self.transaction.script.edits != self.transaction.edits:
            self.transaction.script.discard()
        self._began_s, self._repeat_left_s = monotonic(), REPEAT_S_MAX

    async def run(self, ask: StatementRequest, waits: Waits) -> Answer:
        """Run a statement, and add it to the transaction. Raises as `Statements.run_in`."""
        locks = self.transaction.locks
        kept_count = len(locks.claims)
        try:
            run = await self._run_in_turn(ask, waits)
            await self._add(self.transaction, run)
            if isinstance(found := run.outcome, Problem):
                raise Problem(found.slug, found.detail, headers=found.headers, **found.members)
        except BaseException:
            locks.release(kept_count)
            raise
        return found

    async def _run_in_turn(self, ask: StatementRequest, waits: Waits) -> _Run:
        transaction, writes = self.transaction, may_change(ask.statement)
        if writes and transaction.reads.entries <= EARLY_CHECK_READS_MAX:
            await self.refresh()
        is_behind = self._newest().seq > transaction.read_seq
        run = await self._evaluated(transaction, ask, {})
        wants_newest = is_behind and (writes or not waits.keeps_snapshot) and not _sets_counter(ask)
        if not (writes or run.answer.locks):
            self._repeat_left_s = QUERY_REPEAT_S_MAX
        wants_newest &= run.duration_s < self._repeat_left_s
        for _ in range(RERUNS_MAX):
            await self._refuse_if_stale(run)
            reads = run.reads.conditions()
            is_due = await self._wait(run.answer, reads, waits) or wants_newest
            if not (is_due and self._changed(reads) and await self.refresh()):
                break
            run, wants_newest = await self._evaluated(transaction, ask, run.numbers), False
        await self._refuse_if_stale(run)
        return run

    async def _evaluated(
        self, transaction: Transaction, ask: StatementRequest, numbers: Mapping[tuple[str, str], list[int]]
    ) -> _Run:
        """Evaluate a statement. It first takes the serial `numbers` of its earlier run."""
        reads, began_s = new_read_set(self.writer.store), monotonic()
        outcome: Answer | Problem
        with transaction.apart(reads, numbers) as taken:
            try:
                outcome = await self.evaluate(transaction, ask)
            except Problem as error:
                if error.kind.retryable or error.slug == "client-gone":
                    raise
                # A copy, because the script must not keep a traceback.
                outcome = Problem(error.slug, error.detail, headers=error.headers, **error.members)
        return _Run(ask, outcome, reads, taken, transaction.deferrals, monotonic() - began_s)

    async def _add(self, transaction: Transaction, run: _Run) -> None:
        script, found = transaction.script, run.answer
        transaction.reads.update(run.reads)
        transaction.deferrals, transaction.has_plans = run.deferrals, True
        if _sets_counter(run.ask) or found.schema_change is not None or found.restarted:
            script.discard()
        if isinstance(run.outcome, Answer):
            await self.apply(transaction, run.ask, found)
        texts = [run.ask.statement, *run.ask.parameters, found.lines, *[w.document for w in found.writes]]
        script.add(run, run.reads.size_bytes + sum(len(each or "") for each in texts))
        script.edits = transaction.edits

    # Waiting.

    async def _wait(self, found: Answer, reads: Sequence[Condition], waits: Waits) -> bool:
        """Take a statement's locks, and its turn for contended reads. Returns whether any is new."""
        sessions, transaction, is_new = self.writer.sessions, self.transaction, False
        ledger, waiter = transaction.view.ledger, transaction.waiter
        wait_s_max = min(waits.timeout_s or WAIT_S_MAX, WAIT_S_MAX)
        if not (found.locks or found.writes or sessions.turns):
            return False
        take = partial(transaction.locks.take, sessions.locked_rows, is_kept=bool(found.locks))
        async with self.sender.unless_gone():
            try:
                async with asyncio.timeout(self._began_s + wait_s_max - monotonic()) as timeout:
                    for row, (is_shared, may_wait) in self._rows(found, reads).items():
                        is_new |= await take(row, is_shared=is_shared, may_wait=may_wait)
            except TimeoutError:
                raise _not_locked(is_asked=not timeout.expired() or wait_s_max == waits.timeout_s) from None
            writable = (each for each in reads if self.sender.principal.may("write", ledger, each.table))
            if sessions.turns and waiter and (subject := sessions.turns.needed(waiter, ledger, writable)):
                await sessions.turns.take(waiter, subject, min(wait_s_max, TURN_WAIT_S_MAX))
                is_new = True
        return is_new

    def _rows(self, found: Answer, reads: Sequence[Condition]) -> dict[Hashable, tuple[bool, bool]]:
        """The rows to lock, in order, each with whether it is shared and whether to wait for it."""
        view = self.transaction.view
        rows: dict[Hashable, tuple[bool, bool]] = {}
        for table, key, is_shared, may_wait in sorted(found.locks, key=lambda each: not each[2]):
            rows[view.ledger_id, table, key] = is_shared, may_wait  # The stronger lock comes last.
        for table, key in sorted([(each.table, each.key) for each in found.writes]):
            _, may_wait = rows.get(row := (view.ledger_id, table, key), (False, True))
            rows[row] = False, may_wait
        # The check of a unique value has looked it up. A lock makes a duplicate wait, and then fail.
        looked_up = {(each.table, each.index, each.low) for each in reads if each.index}
        for table in {each.table for each in found.writes} if looked_up else ():
            documents = [each.document for each in found.writes if each.table == table and each.document]
            for index in [each.name for each in view.indexes(table) if each.unique and each.state == "ready"]:
                layout = view.index_layout(table, index)
                values = [(table, index, key_in(layout, each)) for each in documents]
                rows |= {(view.ledger_id, each): (False, True) for each in values if each in looked_up}
        return rows

    async def _refuse_if_stale(self, run: _Run) -> None:
        """Raise Problem at once if the commit is certain to fail."""
        transaction, stale = self.transaction, self.transaction.script.stale_read
        if stale is not None and (run.answer.writes or run.answer.locks or not transaction.only_reads):
            self.writer.sessions.end_turns(transaction)
            if transaction.waiter is not None:
                await self.writer.sessions.turns.refuse(transaction.waiter, self._checking([stale]), 0)
            detail = "a concurrent transaction has changed what this one has read: run this transaction again"
            raise Problem("condition-failed", detail)

    # Refreshing.

    async def refresh(self) -> bool:
        """Move the transaction to the newest block. False if it must stay, and is unchanged."""
        transaction, script, key = self.transaction, self.transaction.script, self.transaction.key
        view, newest = transaction.view, self._newest()
        if newest.seq == view.seq:
            return True
        if script.stale_read or (key and self.writer.store.repeated(view.ledger, key.text, key.digest)):
            return False  # It must not see what its own idempotency key has committed.
        is_redefined = newest.table_use(CATALOGUE_TABLE).last_seq > view.seq
        planned = {*transaction.tables_read, *transaction.tables_written} if is_redefined else ()
        script.stale_read = self._changed([definition_condition(each, view, newest) for each in planned])
        if script.stale_read is not None:
            return False
        changed = self._changed(transaction.reads.conditions())
        if changed is None and not is_redefined:
            transaction.restart(newest, transaction.reads)
            return True
        if script.steps is None:
            script.stale_read = changed
            return False
        return await self._repeat(script.steps, newest, repeats_all=is_redefined)

    async def _repeat(self, steps: Sequence[_Run | SavepointStep], view: View, *, repeats_all: bool) -> bool:
        """Build the transaction anew on `view`. False if a response would differ, or time is up."""
        fresh = Transaction(view, reads=new_read_set(self.writer.store))
        fresh.hidden_tables = self.transaction.hidden_tables
        fresh.counter_conditions = self.transaction.counter_conditions
        for step in steps:
            await asyncio.sleep(0)
            if isinstance(step, SavepointStep):
                if not step.is_rollback:
                    fresh.set_savepoint(step.number)
                elif not fresh.roll_back_to(step.number):
                    return False
                continue
            changed = self._changed(step.reads.conditions())
            run = step
            if changed or repeats_all:
                if step.duration_s > self._repeat_left_s:
                    return False
                run = await self._evaluated(fresh, step.ask, step.numbers)
                self._repeat_left_s -= run.duration_s
            if run.response != step.response:
                self.transaction.script.discard()
                self.transaction.script.stale_read = changed
                return False
            repeats_all |= run.answer.writes != step.answer.writes  # Later statements may have read them.
            await self._add(fresh, run)
        self.transaction.take_over(fresh)
        return True

    def _newest(self) -> View:
        view = self.transaction.view
        self.writer.store.check_identity(view.ledger, view.ledger_id)
        return self.writer.store.view(view.ledger)

    def _changed(self, reads: Sequence[Condition]) -> Condition | None:
        """The first of these reads that has changed since the transaction's block."""
        refused = self.writer.store.machine.read_conflict(self._checking(reads)) if reads else None
        return None if refused is None else reads[refused.condition or 0]

    def _checking(self, reads: Sequence[Condition]) -> Transact:
        view = self.transaction.view
        return Transact(view.ledger, b"", 0, "", (), tuple(reads), view.seq, ledger_id=view.ledger_id)


def _sets_counter(ask: StatementRequest) -> bool:
    """Whether a statement may have an effect that its transaction does not buffer."""
    return "setval" in ask.statement.lower()


def _not_locked(*, is_asked: bool) -> Problem:
    """The error at the end of a wait. `is_asked`: by NOWAIT or lock_timeout."""
    if is_asked:
        detail = "could not obtain lock on row: another transaction has it; try again later"
        return Problem("query-invalid", detail, sqlstate=LOCK_NOT_AVAILABLE)
    return Problem("condition-failed", f"a row stayed locked for {WAIT_S_MAX:g} s: run the transaction again")
