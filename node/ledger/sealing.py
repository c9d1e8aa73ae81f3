"""Proposes seals: blocks that record a ledger's state root, and so make earlier writes provable.

A seal follows a write within a set interval, or sooner when many keys have changed. The leader proposes
`storage.commands.Seal`, and every replica recomputes the state root in it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from consensus.errors import ConsensusError
from node.ledger.applied import AnnouncingMachine
from node.ledger.committer import CommitError, Submitter
from node.ledger.pacing import Pacing
from node.stamps import Stamps
from storage.apply.index_roots import BY_CLUSTER
from storage.commands import Seal
from storage.errors import NotSealed
from storage.ledger_state import LedgerState
from storage.limits import SEAL_KEYS, SEAL_SLICE_KEYS
from storage.outcomes import Outcome
from storage.rows import Sealed
from storage.store import Store

SEAL_TIMEOUT_S = 5.0
"""How long a request for a proof waits for a seal that covers what it proves."""

_log = structlog.get_logger("node.sealing")

SEAL_AHEAD_PAUSE_S = 0.001
"""The delay before precomputing the next seal's hashes, so that responses are sent first."""

CROWDED_SEAL_PAUSE_S = 0.05
"""How long a write whose entry was too crowded for a seal waits before it asks for one."""

SEALED_BY = BY_CLUSTER
"""The author recorded in seal blocks: the cluster itself, because no client writes them."""


class Sealing:
    """Proposes seals (blocks that record the state root) on the leader, and waits for them on any node.

    At most one seal of each ledger is in progress, besides those of `seal_of`. With `interval_s` 0, nothing
    is sealed. Belongs to one event loop.
    """

    def __init__(
        self,
        store: Store,
        machine: AnnouncingMachine,
        submitter: Submitter,
        stamps: Stamps,
        *,
        leads: Callable[[], bool],
        interval_s: float,
        pacing: Pacing | None = None,
    ) -> None:
        self._pacing = pacing or Pacing()
        self._store = store
        self._machine = machine
        self._submitter = submitter
        self._stamps = stamps
        self._leads = leads
        self._interval_s = interval_s
        self._loop = asyncio.get_running_loop()
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._under_way: set[str] = set()
        # Ledgers with enough changed keys to hash ahead of their seals.
        self._ahead: set[str] = set()
        # By name: a ledger's id, and the size that a reader waits to be sealed.
        self._wanted: dict[str, tuple[bytes, int]] = {}
        self._stopped = interval_s == 0
        machine.on_applied(self._applied)

    async def covering(self, ledger: str, seq: int) -> Sealed:
        """Wait until a seal (a record of the state root) makes block `seq` provable. A leader seals at once.

        Raises LedgerUnknown, LedgerReplaced when another ledger took its name meanwhile, and NotSealed when
        no seal comes in time or sealing is off.
        """
        ledger_id, sealed = self._store.id_of(ledger), self._store.sealed(ledger)
        if sealed is not None and sealed.size > seq:
            return sealed
        if self._stopped:
            raise NotSealed(ledger, seq)
        if self._leads():
            known_id, size = self._wanted.get(ledger, (ledger_id, 0))
            self._wanted[ledger] = ledger_id, max(seq + 1, size if known_id == ledger_id else 0)
            self._propose(ledger)
        await self._machine.wait_until(lambda: self._covers(ledger, ledger_id, seq), SEAL_TIMEOUT_S)
        self._store.check_identity(ledger, ledger_id)
        sealed = self._store.sealed(ledger)
        if sealed is None or sealed.size <= seq:
            raise NotSealed(ledger, seq)
        return sealed

    async def awaited(self, ledger: str, seq: int) -> None:
        """Give a seal of block `seq` a moment to come without a request. Raises as `covering` does."""
        ledger_id = self._store.id_of(ledger)
        if not self._covers(ledger, ledger_id, seq):
            await self._machine.wait_until(lambda: self._covers(ledger, ledger_id, seq), CROWDED_SEAL_PAUSE_S)

    def leadership(self, leads: bool) -> None:
        """Resume sealing ledgers on becoming leader; drop pending requests and timers on stepping down."""
        if leads:
            for state in self._store.machine.ledgers.values():
                self._seal_if_needed(state)
            return
        self._wanted.clear()
        self._cancel_timers()

    def stop(self) -> None:
        """Stop proposing seals."""
        self._stopped = True
        self._cancel_timers()

    def _cancel_timers(self) -> None:
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()

    def _covers(self, ledger: str, ledger_id: bytes, seq: int) -> bool:
        self._store.check_identity(ledger, ledger_id)
        sealed = self._store.sealed(ledger)
        return sealed is not None and sealed.size > seq

    def _applied(self) -> None:
        """Schedule hashing and, on the leader, seals for the ledgers that a Raft entry has changed."""
        if self._stopped:
            return
        self._plan_ahead()
        if not self._leads():
            return
        for state in self._store.machine.changed:
            self._seal_if_needed(state)

    def _plan_ahead(self) -> None:
        """Schedule hashing of changed keys on every replica, so that the next state root is ready sooner.

        It starts after a pause, because acknowledgements and answers are more urgent.
        """
        for state in self._store.machine.changed:
            if len(state.unsealed) >= SEAL_SLICE_KEYS:
                if not self._ahead:
                    self._loop.call_later(SEAL_AHEAD_PAUSE_S, self._work_ahead)
                self._ahead.add(state.name)

    def _work_ahead(self) -> None:
        ledgers, self._ahead = self._ahead, set()
        if not self._stopped:
            self._store.machine.work_ahead(sorted(ledgers))

    def _seal_if_needed(self, state: LedgerState) -> None:
        """Propose or schedule a seal (a block that records the state root), if the ledger needs one."""
        name = state.name
        sealed_size = 0 if state.sealed is None else state.sealed.size
        wanted = self._wanted.get(name)
        # Drop a request that is met, or was for a deleted ledger with the same name.
        if wanted is not None and (wanted[0] != state.row.id or sealed_size >= wanted[1]):
            del self._wanted[name]
            wanted = None
        if not state.needs_seal or state.phase == "copying":
            return
        if wanted is not None or state.unsealed_keys >= self._pacing.seal_keys(SEAL_KEYS):
            self._propose(name)
        elif name not in self._timers and name not in self._under_way:
            self._plan(name)

    def _plan(self, name: str) -> None:
        self._timers[name] = self._loop.call_later(self._interval_s, self._due, name)

    def _due(self, name: str) -> None:
        del self._timers[name]
        self._propose(name)

    def seal_of(self, name: str) -> Seal | None:
        """The seal to end a Raft entry with writes that are to be proved; None if there can be none."""
        state = self._store.machine.ledgers.get(name)
        return None if state is None or self._stopped or state.phase == "copying" else self._command(state)

    def _command(self, state: LedgerState) -> Seal:
        at, sealed = self._stamps.now_us(), state.sealed
        size, root = (0, bytes(32)) if sealed is None else (sealed.size, sealed.root)
        return Seal(state.name, state.row.id, self._stamps.transaction_id(at), at, SEALED_BY, size, root)

    def _propose(self, name: str) -> None:
        state = self._store.machine.ledgers.get(name)
        if state is None:
            self._wanted.pop(name, None)
            return
        if self._stopped or name in self._under_way or not self._leads():
            return
        if not state.needs_seal:
            return
        timer = self._timers.pop(name, None)
        if timer is not None:
            timer.cancel()
        try:
            submitted = self._submitter.submit_ahead(self._command(state))
        except (ConsensusError, CommitError) as error:
            self._failed(name, error)
            return
        self._under_way.add(name)
        submitted.add_done_callback(lambda done: self._on_outcome(name, done))

    def _on_outcome(self, name: str, submitted: asyncio.Future[Outcome]) -> None:
        self._under_way.discard(name)
        error = None if submitted.cancelled() else submitted.exception()
        if error is not None:
            self._failed(name, error)
            return
        state = self._store.machine.ledgers.get(name)
        if state is None:
            self._wanted.pop(name, None)
        elif not self._stopped and self._leads():
            self._seal_if_needed(state)

    def _failed(self, name: str, error: BaseException) -> None:
        """Log a failed attempt to seal the ledger, and on the leader schedule a retry after the interval."""
        _log.debug("not sealed", ledger=name, reason=str(error))
        if not self._stopped and self._leads() and name not in self._timers:
            self._plan(name)
