"""Group commit: puts waiting commands into one Raft entry.

A command that arrives while no entry is in flight is proposed in the same iteration of the event loop. After
a large group, it waits up to `commit_delay_s` instead, so that the clients just answered can join the next
group: an entry costs three nodes as much as a dozen small writes. While an entry is in flight, commands wait,
and another entry is proposed only when there are many commands or bytes. So groups grow with the load, a
single write does not wait for others, and a bulk load keeps every disk busy.

An entry takes commands from four queues, in this order. A fifth queue waits for a table lock.

    queue     filled by                        commands
    _first    submit_first, submit, locked     acts on a whole ledger, and runs of steps; one for each entry
    _ahead    submit_ahead                     the node's own few commands, such as seals
    _single   submit, locked                   clients' writes
    _bulk     submit_patiently, commit_step    bulk loads, imports and background work
    _blocked  submit                           writes to a locked table; `unlock` queues them again

Transactions are optimistic. A statement that conflicts repeatedly locks its tables for a moment (`locked`),
or steady writes would starve it.

Invariants:

1. The commands of one queue are proposed and applied in their order.
2. A future gets an outcome only after its entry is committed and applied. After CommitUnknown the command
   may still be applied. After any other error it never will be.
3. No command of a bulk load or of a chain (chains.py) commits after a gap.
4. A command of `_first` begins an entry while no other entry is in flight, so its `following` sees the state
   to which it is applied.
5. No queue starves: an entry takes a command of each queue, if it fits and its chain does not await an
   earlier entry. While loads yield to clients' writes (pacing.py), only one entry in flight has commands of
   `_bulk`.
6. `_bulk` takes no command once half of the room is used, so a load leaves room for single writes. Only
   `_ahead` and the empty commands of `settle` and `locked` ignore the limits.
7. A single command has a timeout. Commands of `_bulk` wait as long as entries are being applied, so that
   overload slows down a load without breaking it off.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import asynccontextmanager, nullcontext
from functools import partial
from itertools import accumulate, islice
from typing import Any, Protocol, cast

from msgspec import Struct

from consensus.errors import ConsensusError, NotLeader, TooManyProposals
from node import limits
from node.ledger.chains import CURRENT_LINK, Link
from node.ledger.pacing import YIELDING_DOCUMENTS_MAX, Pacing
from storage.commands import Command, Steps, Transact, encode_command, join_group
from storage.outcomes import Outcome

PENDING_SIZE_BYTES_MAX = 64 << 20
ENTRY_SIZE_BYTES_MAX = limits.COMMAND_SIZE_BYTES_MAX

GROUP_COMMANDS_MAX = 1_024
GROUP_SIZE_BYTES_MAX = 384 << 10
"""A Raft entry stays below this, unless a single command is larger. Larger entries do not speed up a bulk
load, and make other writes wait longer."""

BULK_ENTRY_S_MAX = 0.25
"""If a Raft entry takes longer than this to be applied, later entries carry less bulk-load data. Other writes
wait for up to three entries, and on slow or busy machines full-size entries take seconds.
"""

GROUP_AHEAD_SIZE_BYTES_MIN = 64 << 10
_GROUP_AHEAD_COMMANDS_MIN = 32
"""While a Raft entry is in flight, the next needs this many commands, or GROUP_AHEAD_SIZE_BYTES_MIN bytes."""

_DELAYED_AFTER_COMMANDS_MIN = 8
_EXPECTED_SHARE = 0.97
"""A group commit waits for this fraction of the previous group's commands, as those clients will likely write
again. It is below 1, so that the target falls when clients write without waiting for responses.
"""

_BULK_SIZE_BYTES_MAX = 2 * GROUP_SIZE_BYTES_MAX
"""The most bytes of bulk streams in the commit queue: enough for the next Raft entries.

Further commands wait in their stream, so that hundreds of streams take turns.
"""

_SEALED_AMONG_MAX = 8
"""An entry gets no seal if fewer than one in so many writes want it: seals would slow down the others."""

_CLOCK_POLL_S = 0.01
"""How often a new leader checks whether it has compared its clock with enough other nodes to propose."""

SWEEP_S = 0.1
"""How often expired commands are looked for."""

CHAIN_INTERRUPTED = (
    "this write was not committed, because the write before it failed: repeat both in order. If the outcome "
    "of that write is unknown, first find out whether it was committed, and if so repeat only this one"
)


Submit = Callable[[Command], asyncio.Future[Outcome]]


class CommitError(Exception):
    """Base of errors of submitted commands, besides NotLeader."""


class Overloaded(CommitError):
    """The queue is full. Nothing was written."""


class PredecessorFailed(CommitError):
    """An earlier command of the same stream failed. Nothing was written."""


class ShuttingDown(CommitError):
    """The node is shutting down. Nothing was written."""


class CommandTooLarge(CommitError):
    """The command is larger than an entry may be. Nothing was written."""


class CommitUnknown(CommitError):
    """The command was proposed, but its outcome is not known.

    `tx` is its transaction id, if it has one.
    """

    def __init__(self, tx: bytes | None, why: str) -> None:
        super().__init__(why)
        self.tx = tx


class Proposer(Protocol):
    """The methods of a replica that the committer uses (consensus.replica.Replica)."""

    @property
    def is_leader(self) -> bool: ...

    @property
    def is_new_leader(self) -> bool: ...

    @property
    def leader_id(self) -> str | None: ...

    def propose(self, payload: bytes) -> asyncio.Future[object]: ...


class Submitter(Protocol):
    """Queues the node's own commands ahead of those of clients."""

    def submit_ahead(self, command: Command) -> asyncio.Future[Outcome]: ...


class EntryClock(Protocol):
    """Provides the timestamps of new Raft entries. Implemented by node.upkeep.clocks.Clocks."""

    def entry_time_us(self) -> int:
        """The time for an entry, in microseconds since the epoch.

        Raises CommitError when the clock cannot be trusted.
        """
        ...

    def is_compared(self) -> bool:
        """Whether the comparison with other nodes' clocks has ended. No command is proposed before that."""
        ...


class OwnClock:
    """This node's wall clock, trusted without comparing it with the clocks of other nodes."""

    def entry_time_us(self) -> int:
        return time.time_ns() // 1000

    def is_compared(self) -> bool:
        return True


class _Pending(Struct, eq=False):
    """A command that waits to be proposed or committed."""

    encoded: bytes
    tx: bytes | None
    future: asyncio.Future[Any]
    deadline_s: float
    is_bulk: bool
    key: str | None
    command: Command | None = None
    """The command, kept while it waits for a table lock, to re-encode it with the table's new field types."""
    link: Link | None = None
    """The command's position in a chain of ordered writes (chains.py)."""
    documents: int = 1
    """The number of documents that the command writes, if it is part of a stream."""
    following: Callable[[int], Sequence[Command]] | None = None
    """Makes the commands that follow this one in its entry (`submit_first`)."""
    sealed_ledger: str = ""
    """The ledger whose seal ends this command's entry (`submit_sealed`)."""


class Committer:
    """Commits commands on the leader, and returns their outcomes.

    `admit(command)` checks every command. `convert(command)` returns the command to queue, with its documents
    in their stored form; it is called again after a wait for a lock. Both may raise CommitError to refuse it.
    `on_group(commands, size_bytes)` is called for every entry proposed, and `on_queued` with the future
    outcome of every command. Belongs to one event loop.
    """

    def __init__(
        self,
        proposer: Proposer,
        *,
        entries_in_flight_max: int = limits.ENTRIES_IN_FLIGHT_MAX,
        pending_commands_max: int = limits.PENDING_COMMANDS_MAX,
        pending_size_bytes_max: int = PENDING_SIZE_BYTES_MAX,
        timeout_s: float = limits.COMMIT_TIMEOUT_S,
        delay_s: float = limits.COMMIT_DELAY_S,
        clock: EntryClock | None = None,
        pacing: Pacing | None = None,
        admit: Callable[[Command], None] = lambda command: None,
        convert: Callable[[Command], Command] = lambda command: command,
        on_group: Callable[[int, int], None] = lambda commands, size_bytes: None,
        on_queued: Callable[[asyncio.Future[Any]], None] | None = None,
    ) -> None:
        self._proposer = proposer
        self._entries_in_flight_max = entries_in_flight_max
        self._pending_commands_max = pending_commands_max
        self._pending_size_bytes_max = pending_size_bytes_max
        self._timeout_s = timeout_s
        self._delay_s = delay_s
        self._clock = clock or OwnClock()
        self.pacing = pacing or Pacing()
        self.admit = admit
        self._convert = convert
        self._on_group = on_group
        self._on_queued = on_queued
        self._loop = asyncio.get_running_loop()
        self._first: deque[_Pending] = deque()
        self._ahead: deque[_Pending] = deque()
        self._single: deque[_Pending] = deque()
        self._bulk: deque[_Pending] = deque()
        self._queues = (self._first, self._ahead, self._single, self._bulk)
        self._locking = asyncio.Lock()
        self._locked: frozenset[tuple[str, str]] = frozenset()
        """Ledger and name of the locked tables."""
        self._blocked: deque[_Pending] = deque()
        """Single commands that wait because they write to a locked table."""
        self._unlocked = asyncio.Event()
        self._progress_s = -math.inf
        self._pending_size_bytes = 0
        self._bulk_size_bytes = 0
        self._bulk_part_size_bytes = GROUP_SIZE_BYTES_MAX
        self._in_flight: dict[asyncio.Future[object], list[_Pending]] = {}
        self._waiting_for_room: deque[asyncio.Future[None]] = deque()
        self._flush_scheduled = False
        self._gathering: asyncio.TimerHandle | None = None
        self._expected = 0
        self._sweep: asyncio.TimerHandle | None = None
        self._closed = False
        self.seal_of: Callable[[str], Command | None] = lambda ledger: None
        """Makes a ledger's next seal, if it can have one. The node sets this callback."""

    @property
    def pending_commands(self) -> int:
        return len(self._first) + len(self._ahead) + len(self._single) + len(self._bulk)

    @property
    def entries_in_flight(self) -> int:
        return len(self._in_flight)

    def is_pending(self, idempotency_key: str) -> bool:
        """Whether a transaction with this key is queued or proposed."""
        groups = (*self._queues, self._blocked, *self._in_flight.values())
        return any(item.key == idempotency_key for group in groups for item in group)

    def submit(self, command: Command, *, sealed_ledger: str = "") -> asyncio.Future[Outcome]:
        """Queue a command; the future gives its Outcome.

        Raises NotLeader, Overloaded, CommandTooLarge, ShuttingDown or the `admit` callback's error at once.
        The future fails with NotLeader or Overloaded (nothing written) or CommitUnknown. In a chain of
        ordered writes (chains.py), it fails with PredecessorFailed if an earlier write has failed.
        """
        queue = self._blocked if self._locked and self._is_blocked(command) else self._queue_for(command)
        outcome = self._submit(command, queue)
        queue[-1].sealed_ledger = sealed_ledger
        if (link := CURRENT_LINK.get()) is not None and isinstance(command, Transact):
            queue[-1].link = link
            link.note_queued(command, outcome, is_delayed=queue is self._blocked)
        return outcome

    def submit_sealed(self, command: Command) -> asyncio.Future[Outcome]:
        """As `submit`, and a seal ends the command's Raft entry, unless other writes crowd that entry."""
        return self.submit(command, sealed_ledger=command.ledger)

    def submit_first(
        self, command: Command, following: Callable[[int], Sequence[Command]]
    ) -> asyncio.Future[Outcome]:
        """Queue a command to be first in a Raft entry that is proposed once all earlier entries are applied.

        The callback `following(entry_time_us)` sees exactly the state to which the command will be applied.
        It returns a few small commands to add to the entry; their outcomes are dropped. Raises as `submit`.
        """
        outcome = self._submit(command, self._first)
        self._first[-1].following = following
        return outcome

    def _queue_for(self, command: Command | None) -> deque[_Pending]:
        """The queue of a client's command. Steps are tried on the stored state (storage/apply/steps.py)."""
        return self._first if type(command) is Steps and command.steps else self._single

    def _submit(self, command: Command, queue: deque[_Pending]) -> asyncio.Future[Outcome]:
        self._check_open()
        self.admit(command)
        if queue is self._bulk:
            self.pacing.note_bulk()
        elif self.pacing.refuses_writes:
            raise Overloaded("the leader's disk lags behind with its compactions; nothing was written")
        else:
            self.pacing.note_single(command)
        waiting = self.pending_commands + len(self._blocked)
        if waiting >= self._pending_commands_max:
            raise Overloaded(f"{waiting} commands wait for their commit")
        encoded = self._encoded(command)
        if self._pending_size_bytes + len(encoded) > self._pending_size_bytes_max:
            raise Overloaded(f"{self._pending_size_bytes} bytes wait for their commit")
        key = command.idempotency_key if isinstance(command, Transact) else None
        future = self._enqueue(encoded, getattr(command, "tx", None), queue, key)
        if queue is self._blocked:
            queue[-1].command = command
        elif queue is self._bulk and isinstance(command, Transact):
            queue[-1].documents = len(command.operations)
        return future

    def _encoded(self, command: Command) -> bytes:
        encoded = encode_command(self._convert(command))
        if len(encoded) > limits.COMMAND_SIZE_BYTES_MAX:
            raise CommandTooLarge(
                f"the command has {len(encoded)} bytes, and {limits.COMMAND_SIZE_BYTES_MAX} is the limit"
            )
        return encoded

    def submit_ahead(self, command: Command) -> asyncio.Future[Outcome]:
        """Queue a command ahead of clients' writes and loads, even if the queue is full.

        For the few commands that must not wait behind a bulk load. The caller bounds their number.
        """
        self._check_open()
        self.admit(command)
        return self._enqueue(encode_command(command), getattr(command, "tx", None), self._ahead)

    async def submit_patiently(
        self,
        command: Command,
        after: asyncio.Future[Outcome] | None = None,
        check: Callable[[], None] = lambda: None,
    ) -> asyncio.Future[Outcome]:
        """Queue a command of a bulk stream, waiting for room instead of raising Overloaded.

        Commands of other clients go first. `after` is the future of the stream's previous command: if that
        failed, this one raises PredecessorFailed. `check` is called after the wait, and may raise as well.

        Streams use at most half of the queue, so that they never block single writes, and queue only about
        two Raft entries' worth of bytes. Beyond that, each stream waits with one command, in turn.
        """
        await self.pacing.wait_for_stores()
        if self._is_blocked(command):
            await self._unlocked.wait()
        waited = False
        while self._is_full_for_bulk() or (self._waiting_for_room and not waited):
            room: asyncio.Future[None] = self._loop.create_future()
            if waited:
                self._waiting_for_room.appendleft(room)
            else:
                self._waiting_for_room.append(room)
            waited = True
            try:
                await room
            except asyncio.CancelledError:
                self._wake_next_load()
                raise
        try:
            if waited and self._is_blocked(command):
                await self._unlocked.wait()
            if after is not None and after.done() and after.exception() is not None:
                raise PredecessorFailed("the lines before these were not committed")
            check()
            return self._submit(command, self._bulk)
        finally:
            self._wake_next_load()

    async def commit_step(
        self, command: Command, *, is_small: bool = False, check: Callable[[], None] = lambda: None
    ) -> Outcome:
        """Commit a command of background work, paced so that clients' writes go first.

        Small commands skip the pause between steps, and can share a Raft entry.

        `check` is called after the wait. Raises as `submit_patiently` and its future do.
        """
        async with nullcontext() if is_small else self.pacing.step():
            return await (await self.submit_patiently(command, check=check))

    async def settle(self) -> None:
        """Propose an empty command after everything submitted or in the log so far.

        Once it returns, every earlier proposal of any leader has been applied or never will be. Raises as
        `submit` and its future do.
        """
        self.unlock()
        await self._until_applied()

    async def _until_applied(self) -> None:
        self._check_open()
        queues = [self._single, *filter(None, (self._first, self._bulk))]
        await asyncio.gather(*(self._enqueue(b"", None, queue) for queue in queues))

    @asynccontextmanager
    async def locked(self, ledger: str, tables: Collection[str]) -> AsyncIterator[Submit]:
        """Delay the writes of others to these tables, for at most TABLE_LOCK_S_MAX.

        Within the context, earlier writes are applied. It gives a `submit` that is not delayed. The lock may
        end early, so commands still need their conditions. Raises NotLeader, Overloaded and ShuttingDown.
        """
        try:
            async with asyncio.timeout(self._timeout_s):
                await self._locking.acquire()
        except TimeoutError as error:
            raise Overloaded("too many statements conflict with concurrent writes") from error
        self._locked = frozenset((ledger, table) for table in tables)
        self._unlocked.clear()
        timer = self._loop.call_later(limits.TABLE_LOCK_S_MAX, self.unlock)
        try:
            try:
                await self._until_applied()
            except CommitUnknown as error:  # Of the empty command; the caller has written nothing.
                raise Overloaded(f"earlier writes were not confirmed: {error}") from error
            yield lambda command: self._submit(command, self._queue_for(command))
        finally:
            timer.cancel()
            self.unlock()
            self._locking.release()

    def unlock(self) -> None:
        """End the lock of tables, if any. Call it when the leadership changes."""
        self._locked = frozenset()
        self._unlocked.set()
        if self._blocked:
            for item in self._blocked:
                self._release(item)
            self._blocked.clear()
            self._schedule()

    def _release(self, item: _Pending) -> None:
        """Re-encode and queue a command that has waited for a table lock.

        The table may have got field types during the wait, which change how its documents are stored.
        """
        command, item.command = item.command, None
        self._pending_size_bytes -= len(item.encoded)
        try:
            item.encoded = item.encoded if command is None else self._encoded(command)
        except CommitError as error:
            self._fail([item], error)
            return
        self._pending_size_bytes += len(item.encoded)
        self._queue_for(command).append(item)

    def _is_blocked(self, command: Command) -> bool:
        if not self._locked or not isinstance(command, Transact):
            return False
        operations = command.all_operations if isinstance(command, Steps) else command.operations
        return any((command.ledger, each.table) in self._locked for each in operations)

    async def close(self, timeout_s: float) -> None:
        """Refuse new commands, wait for the present ones, then fail the rest."""
        self._closed = True
        self.unlock()
        waiting = [item.future for queue in self._queues for item in queue]
        waiting += [item.future for group in self._in_flight.values() for item in group]
        if waiting:
            await asyncio.wait(waiting, timeout=timeout_s)
        self._fail(self._take_all(), ShuttingDown("the node is shutting down"))
        for group in self._in_flight.values():
            for item in group:
                self._fail([item], CommitUnknown(item.tx, "the node stopped before the commit was confirmed"))
        self._wake_next_load()
        if self._sweep is not None:
            self._sweep.cancel()

    def _check_open(self) -> None:
        if self._closed:
            raise ShuttingDown("the node is shutting down")
        if not self._proposer.is_leader:
            raise NotLeader(self._proposer.leader_id)

    def _is_full_for_bulk(self) -> bool:
        return not self._closed and (
            self.pending_commands * 2 >= self._pending_commands_max
            or self._pending_size_bytes * 2 >= self._pending_size_bytes_max
            or self._bulk_size_bytes >= _BULK_SIZE_BYTES_MAX
        )

    def _may_propose(self) -> bool:
        """Whether to propose now, or wait for more commands to share the entry."""
        if not self._in_flight:
            return True
        if self._first or len(self._in_flight) >= self._entries_in_flight_max:
            return False
        if self._bulk and self._holds_bulk():
            return len(self._ahead) + len(self._single) >= _GROUP_AHEAD_COMMANDS_MIN
        return self._are_many(_GROUP_AHEAD_COMMANDS_MIN)

    def _bulk_commands_max(self) -> int:
        """The most bulk-load commands that the next Raft entry may take, before size limits apply."""
        if not self._bulk or not self.pacing.is_yielding:
            return len(self._bulk)
        if self._holds_bulk():
            return 0
        totals = accumulate(item.documents for item in islice(self._bulk, YIELDING_DOCUMENTS_MAX))
        return max(1, sum(total <= YIELDING_DOCUMENTS_MAX for total in totals))

    def _holds_bulk(self) -> bool:
        """Whether bulk writes must wait for an earlier bulk entry to commit, to favour other writes."""
        if not self._bulk or not self.pacing.is_yielding:
            return False
        return any(group[-1].is_bulk for group in self._in_flight.values())

    def _are_many(self, commands: int) -> bool:
        return self.pending_commands >= commands or self._pending_size_bytes >= GROUP_AHEAD_SIZE_BYTES_MIN

    def _enqueue(
        self, encoded: bytes, tx: bytes | None, queue: deque[_Pending], key: str | None = None
    ) -> asyncio.Future[Any]:
        future: asyncio.Future[Any] = self._loop.create_future()
        now_s = self._loop.time()
        item = _Pending(encoded, tx, future, now_s + self._timeout_s, is_bulk=queue is self._bulk, key=key)
        queue.append(item)
        self._pending_size_bytes += len(encoded)
        if item.is_bulk:
            self._bulk_size_bytes += len(encoded)
        if queue is not self._blocked:
            self._schedule()
        if self._on_queued is not None:
            self._on_queued(future)
        return future

    def _schedule(self) -> None:
        if not self._flush_scheduled and self._may_propose() and (self._ahead or not self._expects_more()):
            self._flush_scheduled = True
            self._loop.call_soon(self._flush)
        if self._sweep is None:
            self._sweep = self._loop.call_later(SWEEP_S, self._expire)

    def _expects_more(self) -> bool:
        """Whether to delay the next Raft entry so that more commands can join; if so, set a flush timer."""
        if self._in_flight or self._are_many(self._expected):
            return False
        if self._gathering is None:
            self._gathering = self._loop.call_later(self._delay_s, self._flush)
        return True

    def _flush(self) -> None:
        self._flush_scheduled = False
        if self._gathering is not None:
            self._gathering.cancel()
            self._gathering = None
        if not self._clock.is_compared() or (self._first and self._proposer.is_new_leader):
            self._gathering = self._loop.call_later(_CLOCK_POLL_S, self._flush)
            return
        while self.pending_commands and self._may_propose():
            group, size_bytes = self._gather()
            if not group:
                break
            encoded = [item.encoded for item in group if item.encoded]
            try:
                at = self._clock.entry_time_us() if encoded else 0
                if (following := group[0].following) is not None:
                    encoded[1:1] = added = [*map(encode_command, following(at))]
                    group[1:1] = [
                        _Pending(each, None, self._loop.create_future(), math.inf, False, None)
                        for each in added
                    ]
                encoded += self._seals(group)
                proposed = self._proposer.propose(join_group(encoded, at))
            except (ConsensusError, CommitError) as error:
                # Nothing of this group was sent. Fail all other commands, too: they would meet the same
                # error, and must not be committed after a gap in their stream.
                overloaded = isinstance(error, TooManyProposals)
                self._fail(group + self._take_all(), Overloaded(str(error)) if overloaded else error)
                break
            if not self._in_flight:
                self._progress_s = self._loop.time()
            self._in_flight[proposed] = group
            proposed.add_done_callback(partial(self._applied, self._loop.time()))
            self._on_group(len(encoded), size_bytes)
        self._wake_next_load()

    def _seals(self, group: list[_Pending]) -> list[bytes]:
        """The seals that end a group's entry. Their outcomes are not awaited."""
        ledgers = [item.sealed_ledger for item in group if item.sealed_ledger]
        if not ledgers or sum(item.documents for item in group) > _SEALED_AMONG_MAX * len(ledgers):
            return []
        return [encode_command(seal) for seal in map(self.seal_of, sorted({*ledgers})) if seal is not None]

    def _gather(self) -> tuple[list[_Pending], int]:
        """Dequeue the commands for one Raft entry; return them and their total size in bytes.

        The entry gets at least one command of each queue that is not empty, unless two commands do not fit
        together, or an ordered write (chains.py) must wait for the outcome of an earlier entry.
        """
        group: list[_Pending] = []
        linked: set[asyncio.Future[Outcome] | None] = {None}
        size_bytes = others_size_bytes = 0
        for queue in self._queues:
            taken, others_size_bytes = 0, size_bytes
            taken_max = self._bulk_commands_max() if queue is self._bulk else len(queue)
            if queue is self._first:
                taken_max = 1
            while queue and taken < taken_max and (taken == 0 or len(group) < GROUP_COMMANDS_MAX):
                size_bytes_max = GROUP_SIZE_BYTES_MAX if taken else ENTRY_SIZE_BYTES_MAX
                if taken and queue is self._bulk:
                    size_bytes_max = min(size_bytes_max, others_size_bytes + self._bulk_part_size_bytes)
                following = len(queue[0].encoded)
                if group and size_bytes + following > size_bytes_max:
                    break
                if (link := queue[0].link) is not None:
                    if link.after not in linked and link.awaits_update:
                        break
                    if link.after not in linked and link.has_gap:
                        self._pending_size_bytes -= following
                        self._fail([queue.popleft()], PredecessorFailed(CHAIN_INTERRUPTED))
                        continue
                    linked.add(link.outcome)
                size_bytes += following
                group.append(queue.popleft())
                taken += 1
        self._pending_size_bytes -= size_bytes
        self._bulk_size_bytes -= size_bytes - others_size_bytes
        return group, size_bytes

    def _take_all(self) -> list[_Pending]:
        """Remove and return all waiting commands."""
        queues = (*self._queues, self._blocked)
        taken = [item for queue in queues for item in queue]
        for queue in queues:
            queue.clear()
        self._pending_size_bytes = self._bulk_size_bytes = 0
        return taken

    def _applied(self, proposed_s: float, proposed: asyncio.Future[object]) -> None:
        group = self._in_flight.pop(proposed)
        self._progress_s = self._loop.time()
        if group[-1].is_bulk:
            self._adapt(self._progress_s - proposed_s)
        # A stream, such as that of expiry, may pause after its commands: clients must not wait for it.
        answered = sum(not item.is_bulk for item in group) if group[-1].is_bulk else len(group)
        delayed = self._delay_s > 0 and answered >= _DELAYED_AFTER_COMMANDS_MIN
        self._expected = int(answered * _EXPECTED_SHARE) if delayed else 0
        error = asyncio.CancelledError() if proposed.cancelled() else proposed.exception()
        if error is None:
            self._resolve(group, cast("Sequence[Outcome]", proposed.result()))
        elif isinstance(error, NotLeader):
            self._fail(group, error)
        else:
            for item in group:
                self._fail([item], CommitUnknown(item.tx, str(error) or type(error).__name__))
        if self.pending_commands and not self._expects_more():
            self._flush()

    def _adapt(self, took_s: float) -> None:
        """Halve the bytes of bulk loads allowed per Raft entry after a slow entry; else add a quarter."""
        size_bytes = self._bulk_part_size_bytes
        size_bytes = size_bytes // 2 if took_s > BULK_ENTRY_S_MAX else size_bytes * 5 // 4
        self._bulk_part_size_bytes = min(max(size_bytes, GROUP_AHEAD_SIZE_BYTES_MIN), GROUP_SIZE_BYTES_MAX)

    def _resolve(self, group: list[_Pending], outcomes: Sequence[Outcome]) -> None:
        answers = iter(outcomes)
        for item in group:
            # An empty command of `settle` has no outcome.
            outcome = next(answers) if item.encoded else None
            if not item.future.done():
                item.future.set_result(outcome)

    def _fail(self, group: Sequence[_Pending], error: Exception) -> None:
        for item in group:
            if not item.future.done():
                item.future.set_exception(error)
                item.future.exception()  # Mark it as retrieved, or asyncio logs it when the client is gone.

    def _wake_next_load(self) -> None:
        if not self._waiting_for_room or self._is_full_for_bulk():
            return
        while self._waiting_for_room:
            room = self._waiting_for_room.popleft()
            if not room.done():
                room.set_result(None)  # It wakes the next one after it has submitted.
                return

    def _expire(self) -> None:
        """Fail expired commands. One timer for all costs less than one for each command."""
        now_s = self._loop.time()
        expired: list[_Pending] = []
        for queue in (self._first, self._ahead, self._single):
            while queue and queue[0].deadline_s <= now_s:
                expired.append(queue.popleft())
        stalled = bool(self._in_flight) and self._progress_s + self._timeout_s <= now_s
        if stalled:
            # Fail all of them, so that no stream continues after a gap.
            expired += self._bulk
            self._bulk.clear()
            self._bulk_size_bytes = 0
        self._pending_size_bytes -= sum(len(item.encoded) for item in expired)
        self._fail(expired, Overloaded("the command waited too long to be proposed; nothing was written"))
        for group in self._in_flight.values():
            for item in group:
                if stalled if item.is_bulk else item.deadline_s <= now_s:
                    self._fail([item], CommitUnknown(item.tx, f"not committed within {self._timeout_s:g} s"))
        self._wake_next_load()
        busy = self.pending_commands or self._in_flight or self._waiting_for_room
        self._sweep = self._loop.call_later(SWEEP_S, self._expire) if busy else None
