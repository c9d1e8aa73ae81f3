"""Records public keys in the ledger $system: this node's and, on the leader, those of others.

A standby's key is not recorded until a recovery makes the standby a voter. Updated trust policies and
cosigned query results need signatures from a majority of the replicas with recorded keys, so recording a
standby's key would increase the number of signatures needed.
"""

from __future__ import annotations

import asyncio
import time
from functools import partial
from typing import NamedTuple, Protocol

import structlog

from consensus.errors import ConsensusError
from consensus.membership import Membership
from node import limits
from node.background import Background
from node.ledger.applied import AnnouncingMachine
from node.ledger.committer import CommitError
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.notices import Stated, encode_notice
from node.trust.hardware import failures, sign_with
from node.trust.keys.key_journal import KeyJournal
from node.trust.keys.own_keys import LogKeys, ReplicaKeys
from stele.format.key_statement import ROUTINE, retire_replica_text, set_log_text, set_replica_text
from stele.format.note import SigningKey, sign_note
from stele.hardware import HardwareKey, HardwareKeyError
from stele.verify.errors import VerificationError
from stele.verify.key_history import KeyHistory
from stele.verify.note import VerifierKey

_log = structlog.get_logger("node.keys")

KEY_PUBLISHING_PAUSE_S = 0.3
"""The pause between two attempts to record this node's keys."""

KEY_CHECK_S = 5.0
"""The interval at which this node compares its keys with the recorded keys, even if nothing changed."""

KEY_OVERDUE_S = 30.0
"""How long a voter that knows a leader may lack a recorded key without an alarm."""


class _Unsigned(NamedTuple):
    """The text that announces a key change, and the keys that must sign it."""

    text: str
    signers: list[SigningKey]


class PublishingReplica(Protocol):
    """The methods of a replica that are used here (consensus.replica.Replica)."""

    @property
    def is_leader(self) -> bool: ...

    @property
    def leader_id(self) -> str | None: ...

    @property
    def membership(self) -> Membership: ...

    @property
    def membership_committed(self) -> bool: ...

    def notify(self, peer_id: str | None, body: bytes) -> int: ...


class KeyPublishing:
    """Records this node's keys, and on the leader retires those of removed members.

    It runs as one background task.
    """

    def __init__(
        self,
        cluster: str,
        node_id: str,
        keys: KeyJournal,
        own: ReplicaKeys,
        log_keys: LogKeys,
        speaker: PublishingReplica,
        machine: AnnouncingMachine,
        background: Background,
    ) -> None:
        self._log_name = f"{cluster}/{SYSTEM_LEDGER}"
        self._node_id = node_id
        self._keys = keys
        self._own = own
        self._log_keys = log_keys
        self._speaker = speaker
        self._machine = machine
        self._background = background
        self._recording = 0
        self._refusal: str | None = None
        self._unrecorded_since_s: float | None = None
        self._logged_alarm: str | None = None

    async def run(self) -> None:
        """Publish keys until cancelled. Raises what a broken store raises."""
        while True:
            seen = self._keys.size
            note = await self._statement(self._keys.history())
            self._watch(self._keys.history())
            if note is None:
                changed = await self._machine.wait_until(partial(self._has_grown, seen), KEY_CHECK_S)
                if not changed and self._speaker.is_leader:
                    await self._record_checkpoints()
                continue
            if self._speaker.is_leader:
                if await self._record(note):
                    continue
            elif self._speaker.leader_id is not None:
                self._speaker.notify(self._speaker.leader_id, encode_notice(Stated(note)))
            await asyncio.sleep(KEY_PUBLISHING_PAUSE_S)

    def _watch(self, history: KeyHistory) -> None:
        """Track how long this voter's cosigning key has been missing from `history`; log each new alarm."""
        speaker = self._speaker
        # Without the log's key in its journal, a node may still be waiting for a snapshot.
        is_due = history.log and speaker.leader_id and self._node_id in speaker.membership.voter_ids
        if not is_due or self._node_id in history.replicas:
            self._unrecorded_since_s = None
        elif self._unrecorded_since_s is None:
            self._unrecorded_since_s = time.monotonic()
        alarm = self.alarm()
        if alarm is not None and alarm != self._logged_alarm:
            _log.warning("this node does not cosign", reason=alarm)
        self._logged_alarm = alarm

    def _has_grown(self, size: int) -> bool:
        return self._keys.size != size

    def stated(self, note: str) -> None:
        """On the leader, start committing a signed key change that another node has sent.

        A busy leader ignores the key change, and the other node sends it again.
        """
        if self._speaker.is_leader and self._recording < limits.VOTERS_MAX:
            self._recording += 1
            task = self._background.start("record keys of another node", self._record(note))
            task.add_done_callback(self._recorded)

    def _recorded(self, _: asyncio.Task[bool]) -> None:
        self._recording -= 1

    def alarm(self) -> str | None:
        """Why this node does not cosign, if the journal does not name its key."""
        history, since_s = self._keys.history(), self._unrecorded_since_s
        unusable = self._why_unusable(history)
        if unusable is None and since_s is not None and time.monotonic() - since_s > KEY_OVERDUE_S:
            return (
                f"no key of {self._own.name} was recorded within {KEY_OVERDUE_S:g} s, so this voter does not "
                'cosign; look for "statement about keys" in the logs of this node and of the leader'
            )
        return unusable

    def _why_unusable(self, history: KeyHistory) -> str | None:
        """Why this node's cosigner keys cannot be recorded in the journal; None if there is no obstacle."""
        named = [str(key) for key in history.replicas.get(self._node_id, ())]
        if named == self._own.keys.verifier_keys:
            return None
        if self._node_id in self._speaker.membership.standby_ids:
            return None
        if named:
            return (
                f"the journal names another key of {self._own.name} than cosigner_key_file holds; if that "
                "one is in hardware, set cosigner_key_file to its URI and restart the node; if it is lost, "
                f"give it up with steled keys retire-replica {self._node_id} --config FILE"
            )
        if any(str(key) in self._own.keys.verifier_keys for _, key in history.retired):
            return f"the key of {self._own.name} was retired; {self._how_to_rotate()}"
        if any(history.has_named(VerifierKey.parse(key).public_key) for key in self._own.keys.verifier_keys):
            return (
                f"the key of {self._own.name} is or was the key of another node or of the log, and cannot be "
                f"recorded again; {self._how_to_rotate()}"
            )
        return None

    def _how_to_rotate(self) -> str:
        if isinstance(self._own.keys.plain.private_key, HardwareKey):
            return "create a new key with steled keys create, and run steled keys rotate-replica --uri"
        return "run steled keys rotate-replica"

    def why_unsigned(self) -> str | None:
        """Why this node cannot sign checkpoints with the cluster's log key; None if it can."""
        present = self._log_keys.present(self._keys.history())
        if present is None:
            return (
                "log_key_file lacks the log's current key; copy the file from another node or, for a key in "
                "hardware, set the URI of the current key and restart the node"
            )
        return next(iter(failures([present])), None)

    async def _statement(self, history: KeyHistory) -> str | None:
        """Sign the next key change that this node needs recorded; None if none is due or signing fails."""
        signers = self._log_keys.signers(self._log_name, history)
        wanted = self._due_change(history, signers[0]) if signers else None
        if wanted is None:
            return None
        try:
            return await sign_with(wanted.signers, partial(sign_note, wanted.text, *wanted.signers))
        except HardwareKeyError as error:
            _log.warning("cannot sign a statement about keys", reason=str(error))
            return None

    def _due_change(self, history: KeyHistory, log: SigningKey) -> _Unsigned | None:
        """The next key change to record in $system, with the keys that must sign it; None if none is due."""
        if history.log is None:
            return _Unsigned(set_log_text(log.verifier_key()), [log])
        self._own.named_in(self._node_id, history)
        # Until its log names it as a member, a new node cannot know whether it is a standby.
        membership = self._speaker.membership
        cosigns = self._node_id in membership.ids - membership.standby_ids
        if cosigns and not history.replicas.get(self._node_id) and self._why_unusable(history) is None:
            own = self._own.keys
            return _Unsigned(set_replica_text(self._node_id, own.verifier_keys), [log, own.plain])
        return self._retirement(history, log)

    def _retirement(self, history: KeyHistory, signer: SigningKey) -> _Unsigned | None:
        """On the leader, a statement that retires the keys of a removed member, or of a standby."""
        if not self._speaker.is_leader or not self._speaker.membership_committed:
            return None
        for node_id in (*self._speaker.membership.retired, *sorted(self._speaker.membership.standby_ids)):
            keys = history.replicas.get(node_id)
            if keys:
                signers = [signer, SigningKey(ROUTINE, signer.private_key)]
                return _Unsigned(retire_replica_text(node_id, [str(key) for key in keys]), signers)
        return None

    async def _record_checkpoints(self) -> None:
        """Store cosigned checkpoints of $system in its table "checkpoints". Failures are only logged.

        Call it after the cosignatures have had time to arrive.
        """
        try:
            await self._keys.record_checkpoints()
        except (ConsensusError, CommitError, VerificationError) as error:
            _log.debug("checkpoints of $system were not recorded yet", reason=str(error))

    async def _record(self, note: str) -> bool:
        """Commit a signed key change to the ledger $system; return whether that succeeded."""
        try:
            recorded = await self._keys.record(note)
        except (ConsensusError, CommitError, VerificationError) as error:
            # Statements are repeated, outdated ones too, so a reason is logged once.
            if str(error) != self._refusal:
                self._refusal = str(error)
                _log.info("a statement about keys was not recorded", reason=self._refusal)
        else:
            _log.info("keys recorded", seq=recorded.seq, statement=note.split("\n")[1])
            return True
        return False
