"""The cluster's archiver (`stele backup follow`): its registration, its progress, and the alarms about it.

The registration is a document of $access, so no node needs a setting. Its key is the cluster's id, which a
recovery changes: a recovered cluster has no archiver until one registers with it. Only the leader knows the
archiver's progress, and a new leader keeps the whole log until it has heard the archiver.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable
from datetime import UTC, datetime

import msgspec

from consensus.replica import Replica
from node.ledger.committer import Committer, Overloaded
from node.ledger.own_ledgers import ACCESS_LEDGER, cluster_id, make_table
from node.ledger.reads import Reads
from node.problems import Problem
from node.stamps import Stamps
from stele.format.canonical import canonicalize
from stele.format.names import OWN_LEDGERS
from stele.wire.cluster import ArchivePosition, ArchiverInfo
from storage.commands import Condition, Operation, Transact
from storage.outcomes import Refused
from storage.store import Store
from storage.view import Revision

ARCHIVERS_TABLE = "archivers"

ARCHIVER = "archiver"
"""The archiver's name among the members that an erasure waits for."""

ARCHIVE_AGE_S_MAX = 30.0
"""The leader raises an alarm when the archive may lack writes of a longer time."""

_WAY_OUT = "If the cluster is no longer archived, run `stele backup unfollow`"


class Archiver:
    """This node's knowledge of the archiver. Belongs to one event loop."""

    def __init__(
        self,
        store: Store,
        replica: Replica,
        committer: Committer,
        reads: Reads,
        stamps: Stamps,
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._store = store
        self._replica = replica
        self._committer = committer
        self._reads = reads
        self._stamps = stamps
        self._monotonic_s = monotonic_s
        self._changing = asyncio.Lock()
        self._registered = self._read()
        self._forget_progress()

    @property
    def is_registered(self) -> bool:
        return self._registered is not None

    def applied(self) -> None:
        """Notice a change of the registration. Call it after each entry."""
        for state in self._store.machine.changed:
            if state.name in OWN_LEDGERS and (found := self._read()) != self._registered:
                self._registered = found
                self._forget_progress()

    def leadership(self, leads: bool) -> None:
        """Forget the progress, which the archiver reports to each new leader."""
        self._forget_progress()

    def _forget_progress(self) -> None:
        self._stored_index: int | None = None
        self._has_base: bool | None = None
        self._whole_s = self._monotonic_s()
        """When the archive last had every write. Before the first report, the start of the wait for it."""
        self._replica.archived(0 if self._registered else None)

    def _newest(self) -> Revision | None:
        if self._store.ledger(ACCESS_LEDGER) is None:
            return None
        view, key = self._store.view(ACCESS_LEDGER), cluster_id(self._store)
        return view.get(ARCHIVERS_TABLE, key) if key and view.table(ARCHIVERS_TABLE) else None

    def _read(self) -> ArchiverInfo | None:
        newest = self._newest()
        return msgspec.json.decode(newest.payload, type=ArchiverInfo) if newest and newest.payload else None

    # Requests, on the leader. They raise Problem, NotLeader, ReadFailed and CommitError.

    async def register(self, destination: str, broken: str | None, by: str) -> ArchiverInfo:
        """Register a destination, and begin a chain unless it has one other than `broken`."""
        async with self._changing:
            await self._reads.strong()
            known = self._registered
            if known is not None and known.destination != destination:
                raise Problem(
                    "archiver-refused",
                    "the cluster is archived to another destination, or this one was emptied. It can have "
                    "only one, so give that destination, or end its registration: stele backup unfollow",
                )
            if known is None or known.chain == broken:
                known = ArchiverInfo(
                    destination, f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{secrets.token_hex(4)}"
                )
                await self._write(canonicalize(msgspec.to_builtins(known)), by)
            return known

    async def unregister(self, by: str) -> None:
        async with self._changing:
            await self._reads.strong()
            if self._registered is not None:
                await self._write(b"", by)

    async def _write(self, document: bytes, by: str) -> None:
        """Replace the registration, or delete it if `document` is empty."""
        stamps, key, newest = self._stamps, cluster_id(self._store), self._newest()
        if not key:
            raise Overloaded("the cluster is still being set up")
        refused = await make_table(self._store, self._committer, stamps, ACCESS_LEDGER, ARCHIVERS_TABLE)
        if refused is not None:
            raise Problem("ledger-limit", refused.detail)
        # A command may still wait in the queue when this node leads again after another one.
        version = newest.version if newest and newest.payload else None
        unchanged = Condition(ARCHIVERS_TABLE, key, None, version, "absent" if version is None else "version")
        operation = Operation("put" if document else "delete", ARCHIVERS_TABLE, key, document, stamps.salt())
        at = stamps.now_us()
        command = Transact(ACCESS_LEDGER, stamps.transaction_id(at), at, by, (operation,), (unchanged,))
        if isinstance(outcome := await self._committer.submit(command), Refused):
            raise Overloaded(f"the archiver's registration has changed meanwhile: {outcome.detail}")

    def check_registered(self, chain: str) -> None:
        """Raise Problem unless the archiver is registered with this chain."""
        if self._registered is None and self._newest() is not None:
            raise Problem("archiver-refused", "stele backup unfollow has ended the archiver's registration")
        if self._registered is None or self._registered.chain != chain:
            raise Problem("archiver-unknown", f"no archiver is registered with the chain {chain}")

    def stored(self, position: ArchivePosition) -> None:
        """Note the archiver's progress. The caller has checked that the log continues it."""
        if position.after is None:
            return
        whole_s = self._monotonic_s() - max(0, self._stamps.now_us() - position.at_us) / 1_000_000
        # Of two archivers, the one that is ahead counts.
        self._whole_s = whole_s if self._stored_index is None else max(self._whole_s, whole_s)
        if position.base_at_us is not None:
            self._has_base = position.base_at_us > 0
        # An archiver that asks again and again, but cannot store, must not delay erasures for ever.
        if self.lacks(position.after) or position.after == self._store.machine.applied_index:
            self._stored_index = position.after
            self._replica.archived(position.after)

    # Status. Only the leader knows it.

    @property
    def _is_known(self) -> bool:
        return self._registered is not None and self._replica.is_leader

    def lacks(self, index: int) -> bool:
        """Whether the leader waits for the archiver to store the entry `index`."""
        return self._is_known and (self._stored_index or 0) < index

    def holds(self, index: int) -> bool | None:
        """Whether a restore from the archive is known to have the entry `index`."""
        return bool(self._has_base) and not self.lacks(index) if self._is_known else None

    def age_s(self) -> float | None:
        """The time since the archive was last known to hold every write."""
        return round(self._monotonic_s() - self._whole_s, 3) if self._is_known else None

    def lag_alarm(self) -> str | None:
        age_s = self.age_s()
        if age_s is None or age_s <= ARCHIVE_AGE_S_MAX:
            return None
        more = " or more" if self._stored_index is None else ""
        return (
            f"the archive may lack the writes of the last {age_s:,.0f} s{more}: start `stele backup follow`, "
            f"or read its log. {_WAY_OUT}"
        )

    def gap_alarm(self) -> str | None:
        if not self._is_known or self._stored_index is None:
            return None
        if self._stored_index < self._replica.status().first_index:
            return (
                "the archive has a gap, because the log was compacted before the archiver had stored it: "
                f"start `stele backup follow`, or read its log. It then takes a base backup. {_WAY_OUT}"
            )
        if self._has_base is False:
            return (
                "the newest writes in the archive cannot be restored until `stele backup follow` has stored "
                "a base backup: wait for it, or read its log"
            )
        return None
