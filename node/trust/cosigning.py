"""Exchanges cosignatures between replicas, and detects contradictions.

A replica cosigns only trees that it has applied and recomputed itself, never two roots for one size, and only
ever larger trees (https://c2sp.org/tlog-cosignature). Cosignatures of others are verified before they are
stored. Writes never wait for any of this.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial

import structlog

from node import limits
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.notices import (
    Cosigned,
    KeysAsked,
    KeysHeld,
    NodeNotice,
    Stated,
    Wanted,
    decode_notice,
    encode_notice,
)
from node.trust.checkpoints import Checkpoints, LogKeyMissing, Tree
from node.trust.contradictions import Contradictions
from node.trust.disputes import Disputes
from node.trust.hardware import sign_with
from node.trust.keys.key_journal import KeyJournal
from node.trust.keys.key_vetting import KeyVetting
from node.trust.keys.own_keys import ReplicaKeys
from stele.format.cosignature import Cosigner
from stele.format.names import OWN_LEDGERS
from stele.format.note import checkpoint_text
from stele.hardware import HardwareKeyError
from stele.verify.errors import Unsigned, VerificationError
from stele.verify.note import VerifierKey, open_note
from storage.journal.checkpoints import Cosignature
from storage.rows import Sealed
from storage.store import LedgerInfo, Store

NOTICES_WAITING_MAX = 256
"""The most unprocessed messages queued for each peer. Beyond this, the oldest is dropped."""

COSIGNATURES_PER_ANSWER_MAX = 64

_log = structlog.get_logger("node.cosigning")

NOTICES_PER_ROUND_MAX = 32
"""The most messages per peer handled in one `Cosigning.round`. Verifying a signature takes about 0.15 ms."""

EARLY_COSIGNATURES_MAX = 256
"""The most cosignatures to buffer for checkpoints whose blocks this node has not applied yet."""

WANTED_CHECKPOINTS_MAX = 64
"""The most checkpoints that readers wait for, and that are cosigned although a later seal has followed."""

INCOMPLETE_CHECKPOINTS_MAX = 2_048
"""The most checkpoints for which this node keeps requesting missing cosignatures."""


@dataclass(slots=True)
class _Wait:
    """A tree with missing cosignatures, and when to request them again.

    `asked` counts the requests.
    """

    ledger: str
    ask_at_s: float
    asked: int = 0


class Cosigning:
    """Cosigns this node's checkpoints, and collects the cosignatures of other replicas.

    `take` queues a peer's message at any time. Call `round` regularly to process the queue and to cosign.
    `notify(peer_id or None for all, body)` sends a message. `monotonic_s` and `time_s` are clocks.
    `sign` is like `Checkpoints.sign`.
    """

    def __init__(
        self,
        node_id: str,
        store: Store,
        checkpoints: Checkpoints,
        keys: KeyJournal,
        own: ReplicaKeys,
        *,
        sign: Callable[[Sequence[Tree]], Awaitable[None]],
        notify: Callable[[str | None, bytes], object],
        monotonic_s: Callable[[], float],
        time_s: Callable[[], float],
        on_statement: Callable[[str], None],
        voters: Callable[[], Collection[str]],
    ) -> None:
        self.contradictions = Contradictions(store, checkpoints, keys, own.name, voters)
        self._vetting = KeyVetting(node_id, own.name, store, keys, notify, monotonic_s)
        self.disputes = Disputes(store, self.contradictions, monotonic_s)
        self._node_id = node_id
        self._store = store
        self._checkpoints = checkpoints
        self._keys = keys
        self._own = own
        self._sign = sign
        self._notify = notify
        self._monotonic_s = monotonic_s
        self._time_s = time_s
        self._on_statement = on_statement
        self._inbox: dict[str, deque[NodeNotice]] = {}
        self._early: OrderedDict[tuple[bytes, int, str], Cosigned] = OrderedDict()
        self._waiting: OrderedDict[tuple[bytes, int], _Wait] = OrderedDict()
        self._signed: dict[bytes, tuple[int, tuple[str, ...]]] = {}
        self._first_sizes: dict[bytes, int] = {}
        self._touched: set[str] = set()
        self._ledgers: dict[bytes, LedgerInfo] = {}
        self._cosigned_with: tuple[str, ...] | None = None
        self._last_wanted: Wanted | None = None
        self._wanted: deque[Wanted] = deque(maxlen=WANTED_CHECKPOINTS_MAX)
        self._on_change: list[Callable[[], None]] = []
        self.notices_dropped = 0

    # Input.

    def take(self, peer_id: str, body: bytes) -> bool:
        """Queue a peer's message for the next call of `round`. A full queue drops its oldest message.

        Returns whether the peer waits for cosignatures. Never raises.
        """
        notice = decode_notice(peer_id, body)
        if notice is None:
            self.notices_dropped += 1
            return False
        inbox = self._inbox.setdefault(peer_id, deque())
        if len(inbox) >= NOTICES_WAITING_MAX:
            inbox.popleft()
            self.notices_dropped += 1
        inbox.append(notice)
        if isinstance(notice, Wanted):
            self._note_wanted(notice)
        return isinstance(notice, Wanted)

    def _note_wanted(self, wanted: Wanted) -> None:
        if wanted.size > self._signed.get(wanted.ledger, (0, ()))[0]:
            self._wanted.append(wanted)

    def applied(self) -> bool:
        """Note the ledgers to cosign, and any mismatch with the leader, after a Raft entry is applied.

        Returns whether `round` has work to do.
        """
        machine = self._store.machine
        needs_round = bool(machine.disputes)
        for state in machine.changed:
            signed_size, _ = self._signed.get(state.row.id, (0, ()))
            sealed_size = 0 if state.sealed is None else state.sealed.size
            # New ledgers, imports and the cluster's own ledgers have no first size.
            if sealed_size != signed_size or state.row.id not in self._first_sizes:
                self._touched.add(state.name)
                needs_round = True
        for dispute in machine.disputes:
            self.disputes.noticed(dispute)
        return needs_round

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call `callback()` after each round that has stored a cosignature."""
        self._on_change.append(callback)

    @property
    def idle(self) -> bool:
        """Whether all messages from peers have been processed."""
        return not any(self._inbox.values())

    @property
    def is_complete(self) -> bool:
        """Whether no signing, missing cosignature or mismatch with the leader's journal is pending."""
        return not (self._touched or self._waiting or self.disputes.alarms())

    def gathered(self, info: LedgerInfo) -> int:
        """The number of cosignatures that this node has of the ledger's newest checkpoint."""
        sealed = self._store.sealed(info.name)
        return 0 if sealed is None else len(self._store.checkpoints.cosignatures(info.number, sealed.size))

    # Rounds.

    async def round(self) -> None:
        """Handle peers' queued messages, cosign new checkpoints, and request missing cosignatures.

        Yields to the event loop only while an HSM signs or a slow disk syncs. Raises JournalOutvoted when a
        majority has another journal, and StorageError.
        """
        self._ledgers = {info.id: info for info in self._store.ledgers()}
        kept = await self._take_notices()
        kept += await self._cosign()
        self.disputes.settle(self._ledgers)
        self._ask_again()
        if kept:
            for callback in self._on_change:
                callback()

    def _exists(self, info: LedgerInfo) -> bool:
        """Whether the ledger still exists.

        It may have been deleted since the round began, while an HSM signed.
        """
        found = self._store.ledger(info.name)
        return found is not None and found.id == info.id

    async def _take_notices(self) -> int:
        """Handle queued messages, with a cap per peer for fairness; count the cosignatures stored."""
        kept = 0
        for peer_id, inbox in list(self._inbox.items()):
            for _ in range(min(len(inbox), NOTICES_PER_ROUND_MAX)):
                match inbox.popleft():
                    case Cosigned() as cosigned:
                        kept += await self._take_cosigned(cosigned)
                    case Wanted() as wanted:
                        self._answer(peer_id, wanted)
                    case Stated(note):
                        self._on_statement(note)
                    case KeysAsked():
                        self._notify(peer_id, encode_notice(KeysHeld(tuple(self._own.keys.verifier_keys))))
                    case KeysHeld() as held:
                        self._vetting.told(peer_id, held)
        return kept

    async def _take_cosigned(self, cosigned: Cosigned) -> int:
        """Verify and store a cosignature; return how many were stored."""
        info = self._ledgers.get(cosigned.ledger)
        if info is None or not self._exists(info):
            return 0
        try:
            key = self._verified(info, cosigned)
        except VerificationError as error:
            _log.warning("invalid cosignature", ledger=info.name, reason=str(error))
            return 0
        if key is None or self._store.checkpoints.has_cosignature(
            info.number, cosigned.size, key.key_id, key.name
        ):
            return 0
        if cosigned.size > info.size:
            self._keep_for_later(cosigned, key)
            return 0
        return await self._compare(info, cosigned, key)

    def _verified(self, info: LedgerInfo, cosigned: Cosigned) -> VerifierKey | None:
        """Verify a cosignature, and return the replica key that made it; None if the key is unknown.

        Raises VerificationError if the cosignature names a known key but is invalid.
        """
        if cosigned.line.find("\n") != len(cosigned.line) - 1:
            return None  # It must be exactly one line, because it is stored and served unchanged.
        history = self._keys.history()
        named = [key for held in (history.replicas, history.former) for keys in held.values() for key in keys]
        text = checkpoint_text(self._checkpoints.origin(info), cosigned.size, cosigned.root)
        try:
            return open_note(f"{text}\n{cosigned.line}", named).signatures[0].key
        except Unsigned:
            return None  # The replica may have rotated its key in a block that this node lacks.

    async def _compare(self, info: LedgerInfo, cosigned: Cosigned, key: VerifierKey) -> int:
        tree = self._checkpoints.tree(info, cosigned.size)
        if cosigned.root != tree.root:
            self.contradictions.found(info, cosigned, key)
            return 0
        sealed = self._store.seal_at_or_after(info.name, cosigned.size)
        if sealed is None or sealed.size != cosigned.size:
            return 0  # Correct, but there is no checkpoint of this size.
        is_held = str(key) in [each.verifier_key() for each in self._own.held]
        if info.name == SYSTEM_LEDGER and key.name == self._own.name and not is_held:
            # A leader can record a former key for this node. It must not seem to have confirmed these keys.
            return 0
        try:
            await self._sign([tree])
        except LogKeyMissing:
            return 0  # It will be requested again.
        if not self._exists(info):
            return 0
        line = Cosignature(info.number, cosigned.size, key.key_id, key.name, cosigned.line)
        self._store.checkpoints.keep_cosignatures([line])
        if (info.id, cosigned.size) not in self._waiting:
            self._wait_for_others(tree)  # This node may have applied later seals before it could cosign.
        return 1

    def _keep_for_later(self, cosigned: Cosigned, key: VerifierKey) -> None:
        """Keep a cosignature until this node has caught up.

        The oldest are evicted; they will be requested again.
        """
        self._early[cosigned.ledger, cosigned.size, f"{key.name}+{key.key_id.hex()}"] = cosigned
        while len(self._early) > EARLY_COSIGNATURES_MAX:
            self._early.popitem(last=False)

    # Own cosignatures.

    async def _cosign(self) -> int:
        """Cosign each ledger's newest checkpoint, unless the current keys have already signed it.

        Returns the number of cosignatures stored.
        """
        # Read again: entries may have been applied while a token signed.
        self._ledgers = {info.id: info for info in self._store.ledgers()}
        present = self._present_keys()
        trees = self._uncosigned(present)
        touched, self._touched = self._touched, set()
        try:
            # Sync the checkpoints before any cosignature leaves this node.
            await self._sign(trees)
        except LogKeyMissing:
            self._touched |= touched
            return 0  # /readyz reports it, and the trees stay uncosigned.
        self._cosigned_with = present
        # `KeyVetting.skipped` has checked the smaller trees of $system.
        keys_size = max((tree.size for tree in trees if tree.info.name == SYSTEM_LEDGER), default=0)
        kept = 0
        for tree in trees:
            if not self._exists(tree.info):
                continue
            if tree.info.name == SYSTEM_LEDGER and present and not self._vetting.may_cosign(keys_size):
                self._touched.add(tree.info.name)  # Retry in the next round.
                if (tree.info.id, tree.size) not in self._waiting:
                    # Cosignatures of others can confirm the keys of replicas that are down.
                    self._wait_for_others(tree)
                kept += await self._take_early(tree.info)
                continue
            if present and not self.contradictions.forbid_cosigning(tree.info):
                try:
                    kept += await self._cosign_tree(tree)
                except HardwareKeyError:
                    self._touched.add(tree.info.name)  # An alarm has the reason. Retry in the next round.
                    continue
            self._signed[tree.info.id] = tree.size, present
            self._wait_for_others(tree)
            kept += await self._take_early(tree.info)
        return kept

    def _present_keys(self) -> tuple[str, ...]:
        """This node's public cosigning keys; empty until they are recorded in the ledger $system."""
        return tuple(each.verifier_key() for each in self._signers())

    def _signers(self) -> list[Cosigner]:
        return self._own.signers(self._node_id, self._keys.history())

    def _uncosigned(self, present: tuple[str, ...]) -> list[Tree]:
        """The trees to cosign: the newest of each changed ledger, or of every ledger after a key change.

        For the ledger $system, also the tree after each earlier key change that this node has not cosigned.
        For the others, also those that readers wait for.
        """
        for gone in self._signed.keys() - self._ledgers.keys():
            del self._signed[gone]
        for gone in self._first_sizes.keys() - self._ledgers.keys():
            del self._first_sizes[gone]
        trees: list[Tree] = []
        for info in self._ledgers.values():
            if (info.name in self._touched or present != self._cosigned_with) and self._exists(info):
                sealed = self._seal_to_cosign(info)
                if sealed is not None and self._signed.get(info.id) != (sealed.size, present):
                    skipped = self._vetting.skipped() if info.name == SYSTEM_LEDGER else self._awaited(info)
                    sizes = [*(size for size in skipped if size < sealed.size), sealed.size]
                    trees += [self._checkpoints.tree(info, size) for size in sizes]
        return trees

    def _awaited(self, info: LedgerInfo) -> list[int]:
        """The sizes of the seals that readers wait for, after the last one that this process has cosigned.

        While each entry has a seal, the replicas would otherwise seldom cosign the same one.
        """
        signed_size, _ = self._signed.get(info.id, (info.size, ()))
        sizes = {each.size for each in self._wanted if each.ledger == info.id and each.size > signed_size}
        seals = (self._store.seal_at_or_after(info.name, size) for size in sizes if size < info.size)
        return sorted({each.size for each in seals if each is not None})

    def _seal_to_cosign(self, info: LedgerInfo) -> Sealed | None:
        """The ledger's newest seal (a block that records the state's root), if it is safe to cosign.

        None during an import, and until a seal covers all blocks that the ledger had when this process first
        saw it outside an import. A cosignature tells clients that this node has the contents and enforces the
        rules, but imported blocks are checked less. A compromised leader could make any new ledger an import,
        and forge any record of where the import ended.
        """
        if info.importing:
            return None
        sealed = self._store.sealed(info.name)
        first_size = 0 if info.name in OWN_LEDGERS else self._first_sizes.setdefault(info.id, info.size)
        return sealed if sealed is not None and sealed.size >= first_size else None

    async def _cosign_tree(self, tree: Tree) -> int:
        """Cosign a tree, broadcast the cosignatures, and return their number. Raises HardwareKeyError."""
        rows = self._store.checkpoints
        signers = [
            each
            for each in self._signers()
            if not self.contradictions.has_by(tree.info, each.name, each.key_id)
            and not rows.has_cosignature(tree.info.number, tree.size, each.key_id, each.name)
        ]
        cosign = partial(_cosignatures, signers, tree, int(self._time_s()))
        made = await sign_with(signers, cosign)
        if not self._exists(tree.info):
            return 0
        rows.keep_cosignatures(made)
        for each in made:
            self._notify(None, encode_notice(Cosigned(tree.info.id, tree.size, tree.root, each.line)))
        return len(made)

    async def _take_early(self, info: LedgerInfo) -> int:
        """Handle cosignatures that arrived before this node had their blocks; count those stored."""
        reached = [key for key in self._early if key[0] == info.id and key[1] <= info.size]
        return sum([await self._take_cosigned(self._early.pop(key)) for key in reached])

    # Requests for cosignatures.

    def ask_now(self, ledger_id: bytes, size: int) -> bool:
        """Tell the peers that a reader waits for cosignatures; False if they were just told."""
        wanted = Wanted(ledger_id, size)
        if wanted == self._last_wanted:
            return False
        self._last_wanted = wanted
        self._note_wanted(wanted)
        self._notify(None, encode_notice(wanted))
        return True

    def _wait_for_others(self, tree: Tree) -> None:
        wait = _Wait(tree.info.name, self._monotonic_s() + limits.ASK_AGAIN_S_MIN)
        self._waiting[tree.info.id, tree.size] = wait
        while len(self._waiting) > INCOMPLETE_CHECKPOINTS_MAX:
            self._waiting.popitem(last=False)

    def _ask_again(self) -> None:
        now_s = self._monotonic_s()
        for (ledger_id, size), wait in list(self._waiting.items()):
            if wait.ask_at_s > now_s:
                continue
            info = self._store.ledger(wait.ledger)
            often = wait.asked >= limits.ASK_AGAIN_TIMES_MAX
            same = info is not None and info.id == ledger_id
            missing = self._missing(info, size, with_former=not often) if info is not None and same else ()
            newest = self._signed.get(ledger_id, (0, ()))[0]
            if info is None or not missing or (size < newest and often):
                del self._waiting[ledger_id, size]
                continue
            for node_id in missing:
                self._notify(node_id, encode_notice(Wanted(ledger_id, size)))
            wait.asked += 1
            delay_s = limits.ASK_AGAIN_S_MIN * 2 ** min(wait.asked, 16)
            wait.ask_at_s = now_s + min(delay_s, limits.ASK_AGAIN_S_MAX)

    def _missing(self, info: LedgerInfo, size: int, *, with_former: bool) -> list[str]:
        """The other replicas that have not cosigned the checkpoint of `size` with all their current keys.

        `with_former` also requires cosignatures by their replaced keys. Those keys may have been destroyed,
        so callers set it only for a limited time.
        """
        rows, history = self._store.checkpoints, self._keys.history()
        return [
            node_id
            for node_id, keys in history.replicas.items()
            if node_id != self._node_id
            and not all(
                rows.has_cosignature(info.number, size, key.key_id, key.name)
                for key in (*keys, *(history.former.get(node_id, ()) if with_former else ()))
            )
        ]

    def _answer(self, peer_id: str, wanted: Wanted) -> None:
        """Send all cosignatures of a tree that this node has, including those of others."""
        info = self._ledgers.get(wanted.ledger)
        if info is None or wanted.size > info.size or not self._exists(info):
            return
        for size in self._sizes_to_show(info, wanted.size):
            found = self._store.checkpoints.cosignatures(info.number, size)
            root = self._store.journal(info.name).root(size) if found else b""
            for each in found[-COSIGNATURES_PER_ANSWER_MAX:]:
                self._notify(peer_id, encode_notice(Cosigned(info.id, size, root, each.line)))

    def _sizes_to_show(self, info: LedgerInfo, wanted_size: int) -> set[int]:
        """Choose the checkpoints, by size, whose cosignatures to send to a peer.

        These are `wanted_size` and, if a replica has signed a conflicting root hash, the first checkpoint at
        or after the earliest conflict. That checkpoint shows a diverged replica that the majority disagrees
        with it. The replica would never ask for it, because its own checkpoints have other sizes.
        """
        sizes = [each.size for each in self.contradictions.open_of(info)]
        following = self._store.checkpoints.listed(info.number, min(sizes), 1) if sizes else []
        return {wanted_size, *(size for size, _ in following)}


def _cosignatures(signers: Sequence[Cosigner], tree: Tree, now_s: int) -> list[Cosignature]:
    return [
        Cosignature(
            tree.info.number,
            tree.size,
            each.key_id,
            each.name,
            each.cosign(tree.origin, tree.size, tree.root, now_s),
        )
        for each in signers
    ]
