"""Signing: keys, checkpoints, cosignatures, and the background tasks for them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress

import structlog
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from consensus.errors import ConsensusError
from consensus.limits import SYNCED_AT_ONCE_S_MAX
from consensus.replica import Replica
from node import limits
from node.background import Background, on_thread
from node.config import Config
from node.ledger.applied import AnnouncingMachine
from node.ledger.committer import Committer
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.ledger.reads import Reads
from node.notices import is_about_disks, is_about_time
from node.stamps import Stamps
from node.trust.checkpoints import Checkpoints, Demand
from node.trust.cosigning import Cosigning
from node.trust.hardware import failures, sign_with, watch_tokens
from node.trust.keys.hardware_key_files import outdated_setting
from node.trust.keys.key_journal import KeyJournal
from node.trust.keys.key_publishing import KeyPublishing
from node.trust.keys.own_keys import LogKeys, ReplicaKeys
from node.trust.keys.voter_keys import VoterKeys
from node.trust.quorum import CosignerQuorum
from stele.format.answer import sign_answer
from stele.hardware import HardwareKeyError
from storage.rows import Sealed
from storage.store import LedgerInfo, Store

COSIGNING_PAUSE_S = 0.02
"""The pause between two rounds of cosigning, unless a reader waits. Each round may sync the disk."""

COSIGNING_RETRY_S = 0.25
COSIGNING_IDLE_S = 1.0
"""The longest pause of the cosigning loop when idle. COSIGNING_RETRY_S applies while work is left."""

_log = structlog.get_logger("node.signing")


class Signing:
    """A node's signing keys and checkpoints, and its background tasks for cosigning.

    The tasks fail when the store fails, or a majority has another journal.
    """

    def __init__(
        self,
        config: Config,
        store: Store,
        replica: Replica,
        machine: AnnouncingMachine,
        committer: Committer,
        reads: Reads,
        stamps: Stamps,
        background: Background,
    ) -> None:
        """Load the node's keys, and set up signing and cosigning. Raises SigningKeyInvalid."""
        self._log_keys = log_keys = LogKeys(config.log_key_path)
        name = f"{config.cluster}/{config.node_id}"
        self._own = own = ReplicaKeys(name, config.cosigner_key_path, store.checkpoints)
        self.keys = KeyJournal(store, committer, reads, stamps)
        self.checkpoints = Checkpoints(store, config.cluster, log_keys, self.keys.history)
        self.publishing = KeyPublishing(
            config.cluster, config.node_id, self.keys, own, log_keys, replica, machine, background
        )
        self.cosigning = Cosigning(
            config.node_id,
            store,
            self.checkpoints,
            self.keys,
            own,
            sign=lambda trees: self.checkpoints.sign_beside(trees, self._synced),
            notify=replica.notify,
            monotonic_s=time.monotonic,
            time_s=time.time,
            on_statement=self.publishing.stated,
            voters=lambda: replica.membership.voter_ids,
        )
        self.voter_keys = VoterKeys(
            config.node_id, replica, self.keys.history, lambda: own.keys.verifier_keys
        )
        self._config = config
        self._replica = replica
        self._reads = reads
        self._announcing: set[asyncio.Task[None]] = set()
        self._store = store
        self._sync = store.raft_rows.sync
        self._sync_took_s = 0.0
        self._work = asyncio.Event()
        self._urgent = asyncio.Event()
        """Set if a reader waits for the work, on this node or on a peer."""
        self._is_next_seal_wanted = False
        self._changed: set[asyncio.Future[None]] = set()
        machine.on_applied(self._applied)
        replica.on_notice(self._notice)
        self.cosigning.on_change(self.wake)

    def log_key(self) -> Ed25519PrivateKey | None:
        """The log's current private key; None while this node lacks it."""
        return self._log_keys.present(self.keys.history())

    def _held_keys(self) -> list[object]:
        """The private keys that this node has: the log's and its own."""
        # After the file was reloaded, the log key in use is another object than the one in `held`.
        in_use = self.log_key()
        others = [key for key in self._log_keys.held if key is not in_use]
        return [in_use, *others, *(each.private_key for each in self._own.held)]

    async def watch_tokens(self) -> None:
        """Test the HSM keys regularly by signing with them, as a background task.

        The test signature is also the seed from which secrets are derived for an HSM key.
        """
        await watch_tokens(self._held_keys)

    def log_public_keys(self) -> list[bytes]:
        """The public keys in this node's log_key_file."""
        return self._log_keys.public_keys()

    def alarms(self) -> dict[str, Iterable[str | None]]:
        """Alarms about keys, disputes and contradictions, by code."""
        about_keys = self.publishing.alarm()
        cosigning, config = self.cosigning, self._config
        own_key = self._own.keys.plain.private_key
        return {
            "hsm-failed": failures(self._held_keys()),
            "log-key-setting": outdated_setting("log_key_file", config.log_key_file, self.log_key()),
            "root-disputed": cosigning.disputes.alarms(),
            "root-contradicted": cosigning.contradictions.alarms(),
            "cosigner-key-unrecorded": [about_keys],
            # The setting must not be changed to a key that the journal does not name.
            "cosigner-key-setting": (
                [] if about_keys else outdated_setting("cosigner_key_file", config.cosigner_key_file, own_key)
            ),
        }

    def split_view(self) -> str | None:
        """Describe why this node's journal may differ from the majority's; None if nothing suggests so.

        Any such reason makes the node report that it is not ready.
        """
        disputes = self.cosigning.disputes.alarms()
        return disputes[0] if disputes else self.cosigning.contradictions.outvoted()

    async def cosigned(
        self,
        ledger: str,
        ledger_id: bytes,
        demand: Demand,
        from_size: int,
        timeout_s: float,
        *,
        ask: Callable[[frozenset[bytes]], None],
    ) -> str | None:
        """Wait for a checkpoint of at least `from_size` with these cosignatures.

        Returns the newest one, or None if there is none in time. `ask(key_ids)` is called if some are
        missing. Raises LedgerUnknown, and LedgerReplaced if the ledger does not have this id.
        """
        self._store.check_identity(ledger, ledger_id)
        if self.checkpoints.cosigned(ledger, demand, from_size) is None:
            self._request(ledger_id, from_size, demand, ask)
        try:
            async with asyncio.timeout(timeout_s):
                while (note := self.checkpoints.cosigned(ledger, demand, from_size)) is None:
                    await self._next_change()
                    self._store.check_identity(ledger, ledger_id)
        except TimeoutError:
            return None
        return note

    async def sign_answer(self, info: LedgerInfo, text: str) -> str:
        """Sign a query result; return the signature lines, or "" if this node cannot cosign the ledger."""
        if self.cosigning.contradictions.forbid_cosigning(info):
            return ""
        signers = self._own.signers(self._config.node_id, self.keys.history())
        try:
            return await sign_with(signers, lambda: "".join(sign_answer(each, text) for each in signers))
        except HardwareKeyError:
            return ""  # An alarm has the reason, and the other replicas may suffice.

    async def keys_cosigned(self, by: Collection[str], voter_ids: Collection[str]) -> None:
        """Wait a few seconds at most until the replicas `by` have cosigned all voters' current keys.

        A client that trusts such a replica can then update its policy, even if the replica loses its key or
        leaves the cluster.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.COSIGNATURES_TIMEOUT_S):
                while not self._has_cosigned_keys(by, voter_ids):
                    await self._next_change()

    async def rotation_cosigned(self, node_id: str) -> None:
        """Wait a few seconds until a replica has cosigned its last change of keys."""
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.COSIGNATURES_TIMEOUT_S):
                while not self.keys.has_cosigned_rotation(node_id):
                    await self._next_change()

    def _has_cosigned_keys(self, by: Collection[str], voter_ids: Collection[str]) -> bool:
        replicas = self.keys.history().replicas
        key_ids = [replicas[each][0].key_id for each in by if each in replicas]
        if not key_ids or not replicas.keys() >= set(voter_ids):
            return not key_ids
        demand = Demand(0, CosignerQuorum((*key_ids, (len(key_ids), len(key_ids)))))
        changed_seq = self.keys.statements()[-1].seq
        return self.checkpoints.cosigned(SYSTEM_LEDGER, demand, changed_seq + 1) is not None

    async def _next_change(self) -> None:
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._changed.add(future)
        if self._work.is_set():
            self._urgent.set()
        try:
            await future
        finally:
            self._changed.discard(future)

    async def checkpoint(self, ledger: str, sealed: Sealed) -> str:
        """Return the signed checkpoint of the journal state `sealed`, with its cosignatures so far.

        Raises LedgerUnknown and LogKeyMissing.
        """
        return await self.checkpoints.of_seal_beside(ledger, sealed, self._synced)

    async def cosigned_seal(
        self,
        ledger: str,
        ledger_id: bytes,
        sealed: Sealed,
        demand: Demand,
        timeout_s: float,
        *,
        ask: Callable[[frozenset[bytes]], None],
    ) -> str | None:
        """Return the checkpoint of the journal state `sealed` once its cosignatures meet `demand`.

        Returns None after `timeout_s`. Calls `ask(key_ids)` to request the cosignatures of an unmet quorum.
        Raises LedgerUnknown, and LedgerReplaced if the ledger's id is not `ledger_id`.
        """
        self._store.check_identity(ledger, ledger_id)
        if self.checkpoints.fulfils(ledger, sealed.size, demand):
            return await self.checkpoint(ledger, sealed)
        self._request(ledger_id, sealed.size, demand, ask)
        await self.checkpoint(ledger, sealed)
        try:
            async with asyncio.timeout(timeout_s):
                while not self.checkpoints.fulfils(ledger, sealed.size, demand):
                    await self._next_change()
                    self._store.check_identity(ledger, ledger_id)
        except TimeoutError:
            return None
        return await self.checkpoints.of_seal(ledger, sealed)

    def _request(
        self, ledger_id: bytes, size: int, demand: Demand, ask: Callable[[frozenset[bytes]], None]
    ) -> None:
        """Request a checkpoint's missing cosignatures from the replicas and the witnesses."""
        if self.cosigning.ask_now(ledger_id, size) and self._replica.is_leader:
            task = asyncio.create_task(self._announce_commits())
            self._announcing.add(task)
            task.add_done_callback(self._announcing.discard)
        if demand.quorum is not None:
            ask(demand.quorum.key_ids)

    async def _announce_commits(self) -> None:
        """Tell the followers now that the seal is committed. An idle leader would wait for its next tick.

        The messages that confirm the leadership carry the commit index.
        """
        try:
            await self._reads.strong()
        except ConsensusError as error:
            _log.debug("could not announce a seal", reason=str(error))

    def _applied(self) -> None:
        if self.cosigning.applied():
            self._note_work(is_wanted=self._is_next_seal_wanted)
            self._is_next_seal_wanted = False

    def _notice(self, peer_id: str, body: bytes) -> None:
        if not (is_about_time(body) or is_about_disks(body) or self.voter_keys.take(peer_id, body)):
            is_wanted = self.cosigning.take(peer_id, body)
            self._is_next_seal_wanted |= is_wanted  # The request may arrive before its seal is applied.
            self._note_work(is_wanted=is_wanted)

    def _note_work(self, *, is_wanted: bool) -> None:
        self._work.set()
        if is_wanted or self._changed:
            self._urgent.set()

    def wake(self) -> None:
        """Wake requests that wait for cosignatures, after one was stored."""
        for future in self._changed:
            if not future.done():
                future.set_result(None)

    async def cosign(self) -> None:
        """Cosign new checkpoints and exchange cosignatures with peers, as a background task.

        A pause between rounds lets many checkpoints share one disk sync. A waiting reader ends the pause.
        """
        while True:
            self._work.clear()
            self._urgent.clear()
            await self.cosigning.round()
            if not self.cosigning.idle:
                self._work.set()
            await _wait(self._urgent, COSIGNING_PAUSE_S)
            await _wait(self._work, COSIGNING_IDLE_S if self.cosigning.is_complete else COSIGNING_RETRY_S)

    async def _synced(self) -> None:
        """Sync on the event loop if the disk is fast, as the Raft driver does: a thread would cost more."""
        if self._sync_took_s <= SYNCED_AT_ONCE_S_MAX:
            self._timed_sync()
        else:
            await on_thread(self._timed_sync)

    def _timed_sync(self) -> None:
        started_s = time.perf_counter()
        self._sync()
        self._sync_took_s = time.perf_counter() - started_s


async def _wait(event: asyncio.Event, timeout_s: float) -> None:
    """Wait until the event is set, or the time is over."""
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
