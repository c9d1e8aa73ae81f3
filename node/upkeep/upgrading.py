"""Refuse commands that nodes of an older version cannot apply, until all nodes are upgraded."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from typing import Protocol

import structlog

from consensus.wire.handshake import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from node.ledger.committer import CommitError
from node.notices import VersionKnown, decode_notice, encode_notice, is_about_versions
from storage.commands import Command, RequireVersion
from storage.outcomes import Outcome
from storage.versions.command_versions import least_version

_log = structlog.get_logger("node.upgrading")

UPGRADE_S_MAX = 3600.0
"""The time that a rolling upgrade may take after a node's start, before that node raises an alarm."""


class UpgradeIncomplete(CommitError):
    """Not all nodes are known to have the version that the command needs. Nothing was written."""


class Members(Protocol):
    """The methods of a replica that this module uses (consensus.replica.Replica)."""

    def versions(self) -> dict[str, int]: ...

    def notify(self, peer_id: str | None, body: bytes) -> int: ...


class KnownVersion(Protocol):
    """The members of a store that this module uses (storage.store.Store)."""

    def ledgers(self) -> Sequence[object]: ...

    @property
    def required_version(self) -> int: ...

    @property
    def members_version(self) -> int: ...

    @members_version.setter
    def members_version(self, version: int, /) -> None: ...


class Upgrading:
    """Tracks the highest protocol version that all members support, even while some of them are down.

    Each node stores that version when all members are connected, and lowers it when a member with an older
    version connects. It sends the version to its peers, because a new node may lead before it has met all
    members. Belongs to one event loop.

    `submit` queues a command ahead of all others.
    """

    def __init__(
        self,
        store: KnownVersion,
        replica: Members,
        submit: Callable[[Command], asyncio.Future[Outcome]],
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._monotonic_s = monotonic_s
        self._due_s = monotonic_s() + UPGRADE_S_MAX
        self._was_skipped = False
        """Whether the leader wrote without requiring the latest protocol, though all members claim it."""
        self._store = store
        self._replica = replica
        self._submit = submit
        self._proposed_version = 0
        """The version of the last RequireVersion that this leader has put into the log; 0 for none."""
        self._version = store.members_version
        self._told: dict[str, int] = {}
        """The cluster-wide protocol version last sent to each connected member, by member id."""
        self.links_changed = asyncio.Event()
        """Set it when a member connects, disconnects, joins or leaves."""

    @property
    def _spoken_version(self) -> int:
        """The highest version that all members speak. Members below the minimum cannot connect."""
        return min(max(self._version, PROTOCOL_VERSION_MIN), PROTOCOL_VERSION_MAX)

    def admit(self, command: Command) -> None:
        """Raise UpgradeIncomplete for a command that a member may not know.

        Submit RequireVersion for the version of all members ahead of the command. That keeps older nodes out,
        and ends the old rules of an upgraded store even while a member is down.
        """
        if self._spoken_version < PROTOCOL_VERSION_MAX:
            self.require(least_version(command))
        if self._proposed_version < (version := self._spoken_version):
            self._proposed_version = version
            self._submit(RequireVersion(version)).add_done_callback(self._required)

    def _required(self, submitted: asyncio.Future[Outcome]) -> None:
        if submitted.cancelled() or submitted.exception() is not None:
            self._proposed_version = 0

    def leadership(self, leads: bool) -> None:
        """After a change of leader, forget that RequireVersion was proposed: the entry may be lost."""
        self._proposed_version = 0

    def require(self, least: int) -> None:
        """Raise UpgradeIncomplete unless all members speak this version."""
        if least <= self._store.required_version:
            return  # Older nodes stop at this version's entry in the log.
        if least > self._spoken_version:
            self.check()
        if least > self._spoken_version:
            raise UpgradeIncomplete(self._why_refused(least))

    def written(self) -> None:
        """Detect a leader that writes without enabling the latest protocol version.

        Call it after applying a write. If all members support that version and the command that enables it
        (RequireVersion) is overdue, `alarms` will report this.
        """
        if self._is_overdue() and self._spoken_version >= PROTOCOL_VERSION_MAX:
            self._was_skipped = True

    def _is_overdue(self) -> bool:
        return self._store.required_version < PROTOCOL_VERSION_MAX and self._monotonic_s() >= self._due_s

    def alarms(self) -> list[str]:
        """Return an alarm if the cluster has not enabled the latest protocol version in time.

        That version's safety checks are off until then. An upgraded but idle cluster raises no alarm, because
        the leader proposes RequireVersion only with the next write.
        """
        if not self._is_overdue() or not self._store.ledgers():
            return []
        older = self._older_than(PROTOCOL_VERSION_MAX)
        if self._spoken_version < PROTOCOL_VERSION_MAX and older:
            why = f"{older}. Upgrade, start or remove them; one that is upgraded already may be compromised"
        elif self._was_skipped:
            why = (
                "all members claim that version here, but the leader writes without requiring it. See the "
                "leader's alarms for a member that tells it otherwise; if it has none, transfer leadership"
            )
        else:
            return []
        return [
            f"the log requires version {self._store.required_version} of the protocol, so the checks of "
            f"version {PROTOCOL_VERSION_MAX} do not protect the ledgers: {why}"
        ]

    async def run(self) -> None:
        """Watch the versions of the members, as a background task."""
        while True:
            self.links_changed.clear()
            self.check()
            await self.links_changed.wait()

    def check(self) -> None:
        """Update this node's record of the highest protocol version that all members support.

        The version cannot rise while a member is disconnected.
        """
        versions = self._replica.versions()
        connected = [version for version in versions.values() if version]
        if len(connected) < len(versions):
            connected.append(self._version)
        self._note(min(connected, default=PROTOCOL_VERSION_MAX))
        self._announce_version(
            {peer_id for peer_id, version in versions.items() if version >= PROTOCOL_VERSION_MAX}
        )

    def take(self, peer_id: str, body: bytes) -> None:
        """Adopt the cluster's protocol version from a peer if it is unknown here. Ignores other messages."""
        notice = decode_notice(peer_id, body) if is_about_versions(body) else None
        if isinstance(notice, VersionKnown) and not self._version:
            self._note(notice.version)
            self.check()

    def _note(self, version: int) -> None:
        if version != self._version:
            _log.info("protocol version of all members", version=version, before=self._version)
            self._version = self._store.members_version = version

    def _announce_version(self, connected: set[str]) -> None:
        """Send the cluster's protocol version to each member, once per connection and when it changes."""
        self._told = {peer_id: version for peer_id, version in self._told.items() if peer_id in connected}
        for peer_id in connected:
            if self._version and self._told.get(peer_id) != self._version:
                self._told[peer_id] = self._version
                self._replica.notify(peer_id, encode_notice(VersionKnown(self._version)))

    def _older_than(self, least: int) -> str:
        """The members that are not known to have this version, in words."""
        older = [
            f"{member_id} {f'has version {version}' if version else 'is not connected'}"
            for member_id, version in sorted(self._replica.versions().items())
            if version < least
        ]
        return " and ".join(older)

    def _why_refused(self, least: int) -> str:
        return (
            f"this needs version {least} of the protocol on all nodes, but {self._older_than(least)}. "
            "Nothing was written. Upgrade all nodes first, and start or remove those that are down"
        )
