"""Trust policies, and the check that admits checkpoints.

A signature proves who made a checkpoint. A consistency proof (RFC 6962 section 2.1.2) between the newest
checkpoint remembered and the present one proves that the log is append-only.
"""

from __future__ import annotations

import shlex
from collections.abc import Awaitable, Callable
from copy import copy
from dataclasses import dataclass, field, replace
from typing import Final

from stele.client.errors import NotFound, NotTrusted, Rollback, ServerFailed, SplitView, VerificationFailed
from stele.client.trust.extensions import Extensions, fitting, keep
from stele.client.trust.majority import AWAITED_MAJORITY
from stele.client.trust.memory import CheckpointMemory, Remembered
from stele.common.text import NotText, restored
from stele.local import is_folders_cluster
from stele.verify.approvals import RequiredSigners
from stele.verify.checkpoint import Checkpoint, parse_checkpoint
from stele.verify.errors import VerificationError
from stele.verify.merkle import verify_consistency
from stele.verify.note import ED25519, VerifierKey
from stele.verify.origin import Origin
from stele.verify.policy import TrustPolicy as Policy
from stele.verify.proof import ProofVerifier
from stele.wire.journal import Consistency, Departure


class TrustPolicy:
    """The keys whose signatures are accepted.

    `verifier_keys` are the texts an operator publishes: "<cluster>/<ledger>+<id>+<base64>". A cluster
    signs all its ledgers with one log key, so the key of one ledger covers the cluster's others. `parse`
    reads a policy file, which may also demand cosignatures of k of n replicas and of outside witnesses.

    Trust on first use must be chosen explicitly, with TrustPolicy.on_first_use(): it accepts the key that the
    server shows first, remembers it, and refuses any other. It proves nothing about the first connection.
    """

    choices: tuple[TrustPolicy, ...] = ()
    """One policy per cluster, if this policy was made by `any_of`; otherwise empty."""

    def __init__(self, *verifier_keys: str) -> None:
        """Trust these verifier keys. Raises NotTrusted if a key is malformed or none is given."""
        if not verifier_keys:
            raise NotTrusted("a trust policy needs a verifier key")
        self._logs = tuple(parse_key(text) for text in verifier_keys)
        self._policy: Policy | None = None
        self.first_use = False
        self.signers: tuple[RequiredSigners, ...] = ()

    @classmethod
    def parse(cls, text: str | bytes) -> TrustPolicy:
        """Read a policy file (https://c2sp.org/tlog-policy), also one saved on Windows.

        Raises NotTrusted.
        """
        try:
            policy = Policy.parse(restored(text))
        except (NotText, VerificationError) as error:
            raise NotTrusted(f"not a trust policy: {error}") from error
        return cls.of(policy)

    @classmethod
    def of(cls, policy: TrustPolicy | Policy) -> TrustPolicy:
        """Convert a `stele.verify` Policy to a TrustPolicy, if needed. Raises TypeError, NotTrusted."""
        if isinstance(policy, TrustPolicy):
            return policy
        if not isinstance(policy, Policy):
            raise TypeError(
                f"trust must be a TrustPolicy, not {type(policy).__name__}: pass TrustPolicy(verifier_key), "
                "or TrustPolicy.parse(text) for a policy file"
            )
        if not policy.logs:
            raise NotTrusted("the trust policy names no log")
        trust = cls(*map(str, policy.logs))
        trust._policy = policy
        return trust

    @classmethod
    def on_first_use(cls) -> TrustPolicy:
        trust = cls.__new__(cls)
        trust._logs = ()
        trust._policy = None
        trust.first_use = True
        trust.signers = ()
        return trust

    @classmethod
    def any_of(cls, *policies: TrustPolicy | Policy) -> TrustPolicy:
        """The policies of several clusters behind one proxy, each of which may sign for any ledger.

        After a move, a ledger must extend the checkpoint remembered from its former cluster. Raises
        NotTrusted unless each policy is of one cluster with a name of its own.
        """
        choices = tuple([cls.of(cls.of(each).offline()) for each in policies])
        names = [name for each in choices for name in each._clusters()]
        if not len(set(names)) == len(names) == len(choices):
            raise NotTrusted("give one policy for each cluster; their names must differ")
        trust = cls(*(str(key) for each in choices for key in each._logs))
        trust.choices = choices
        return trust

    def _clusters(self) -> set[str]:
        return {cluster_of(key.name) for key in self._logs}

    def chosen(self, shown: str) -> TrustPolicy:
        """Select the policy for the cluster that the verifier key `shown` names. Raises NotTrusted."""
        for each in self.choices:
            if cluster_of(shown) in each._clusters():
                return each
        raise NotTrusted(f"no policy is of cluster {cluster_of(shown)!r}, which has answered")

    def requiring(self, *signers: RequiredSigners) -> TrustPolicy:
        """The same policy, which additionally refuses revisions without these signatures."""
        trust = copy(self)
        trust.signers = (*self.signers, *signers)
        return trust

    def offline(self) -> Policy:
        """Convert to a policy for offline verification with stele.verify.

        Raises NotTrusted if this policy trusts on first use, requires signers, or covers several clusters.
        """
        if self.first_use or self.signers or self.choices:
            raise NotTrusted("pass the policy of one cluster, without first use and required signers")
        return self._policy or Policy(self._logs)

    def key_of(self, ledger: str, shown: str | None = None) -> str | None:
        """The verifier key for a ledger; None to accept it on first use.

        If no trusted key names the ledger, the public key of another ledger of the cluster is used. Only the
        key's name is then taken from `shown`, the server's untrusted key: that name differs if a deleted
        ledger had the same name (see Origin). Raises NotTrusted when the policy's keys are of several
        clusters and none names the ledger.
        """
        if self.first_use:
            return None
        for key in self._logs:
            if Origin.parse(key.name).ledger == ledger:
                return str(key)
        clusters = {(key.name.rpartition("/")[0], key.public_key) for key in self._logs}
        if len(clusters) != 1:
            raise NotTrusted(f"no trusted key names ledger {ledger!r}, and the keys are of several clusters")
        ((cluster, public),) = clusters
        name = None if shown is None else parse_key(shown).name
        if name is None or Origin.parse(name)[:2] != (cluster, ledger):
            name = f"{cluster}/{ledger}"
        return str(VerifierKey(name, ED25519, public))

    def policy_of(self, verifier_key: str) -> Policy:
        """The signatures that a checkpoint of the ledger with this key must have."""
        if self.choices:
            return self.chosen(verifier_key).policy_of(verifier_key)
        key = parse_key(verifier_key)
        return Policy((key,)) if self._policy is None else self._policy.for_log(key)


def parse_key(text: str) -> VerifierKey:
    """The key in a verifier key text. Raises NotTrusted."""
    try:
        return VerifierKey.parse(text)
    except VerificationError as error:
        raise NotTrusted(f"not a verifier key: {error}") from error


def forget_hint(ledger: str, verifier_key: str | None, memory: CheckpointMemory | None = None) -> str:
    """Return advice on clearing the remembered checkpoint after an intended deletion, restore or recovery.

    With `verifier_key`, the suggested `stele checkpoint forget` command needs no other option.
    """
    if advice := getattr(memory, "_reset_advice", None):
        return f"If that was meant, as after a restore or steled recover, {advice}"
    command = ["stele", "checkpoint", "forget", ledger]
    command += [] if verifier_key is None else ["--verifier-key", verifier_key]
    return (
        "If that was meant, as after a restore or steled recover, forget the old one "
        f"(`{shlex.join(command)}`, or forget() of the client's memory)"
    )


def name_of(verifier_key: str) -> str:
    """The key's name, which is the checkpoint's origin."""
    return verifier_key.partition("+")[0]


def cluster_of(verifier_key: str) -> str:
    """The name of the cluster in a verifier key or an origin."""
    return name_of(verifier_key).rpartition("/")[0]


def is_key_of(ledger: str, verifier_key: str) -> bool:
    """Whether a verifier key is of the log of the ledger with this name."""
    return Origin.parse(name_of(verifier_key)).ledger == ledger


@dataclass(frozen=True, slots=True)
class SignedCheckpoint:
    """A checkpoint and its signed note.

    `verified` says whether a trusted key signed it.
    """

    note: str = field(repr=False)
    origin: str
    size: int
    root: bytes
    verified: bool


def open_checkpoint(note: str, policy: Policy, origin: str, known: Remembered | None = None) -> Checkpoint:
    """Parse a signed checkpoint, and verify that its signatures satisfy `policy`.

    Raises VerificationFailed. `known`, the last verified checkpoint, is only attached to that error.
    """
    try:
        return parse_checkpoint(note, policy, origin)
    except VerificationError as error:
        remembered = None if known is None else known.note
        raise VerificationFailed(
            f"the checkpoint is not signed as trusted: {error}", remembered=remembered, seen=note
        ) from error


FetchConsistency = Callable[[int, int], Awaitable[Consistency]]


class Guard:
    """Checks that one ledger is append-only.

    It admits only checkpoints that extend those seen before.
    """

    def __init__(
        self,
        trust: TrustPolicy,
        verifier_key: str,
        ledger_id: str,
        memory: CheckpointMemory,
        fetch: FetchConsistency,
        ledger: str,
        departure: Departure | None = None,
    ) -> None:
        """Set up checkpoint verification for the ledger named `ledger`.

        Raises NotTrusted for a malformed ledger id.
        """
        self.verifier_key = verifier_key
        self.ledger_id = ledger_id
        self.id_is_proved = False
        """Whether a block of the journal has confirmed the ledger id that the server reported."""
        self.given = trust.policy_of(verifier_key)
        """The policy as given, before it was updated to the cluster's present keys."""
        carried = memory.carried(str(self.given))
        self.policy = self.given if carried is None else Policy.parse(carried.policy)
        self.origin: Final = name_of(verifier_key)
        self.signers = [each for each in trust.signers if each.ledger in (None, ledger)]
        try:
            self.verifier = ProofVerifier(self.policy, ledger_id, origin=self.origin, signers=self.signers)
        except VerificationError as error:
            raise NotTrusted(f"the server states no usable id of the ledger: {error}") from error
        self._cosigners = self.policy.cosigners()
        spoke = [VerifierKey.parse(text).public_key for text in memory.log_keys(verifier_key)]
        keys = [VerifierKey(self.origin, ED25519, public) for public in spoke]
        self.log: Final = Policy(tuple(dict.fromkeys([*self.given.logs, *keys])))
        """All known keys of the log, without cosigners. Sufficient for checkpoints of the past."""
        self._opened: dict[str, Checkpoint] = {}
        """The last remembered notes, whose signatures need no second check."""
        self._extensions = Extensions()
        self._memory = memory
        self._fetch = fetch
        self._departure = departure
        """The journal's size and root when the ledger moved to another cluster, as last reported."""
        self.former: list[Guard] = []
        """Checkpoint verifiers of the clusters that had the ledger before it moved here.

        They are kept until a checkpoint of this cluster is proved to extend their last checkpoints.
        """

    def newest(self) -> Remembered | None:
        """Return the ledger's newest verified checkpoint, if any.

        Call this before a request. When verifying the response, pass the result as `floor`, the lower bound.
        """
        return self._memory.newest(self.verifier_key)

    def open(self, note: str) -> Checkpoint:
        """The checkpoint in a note that fulfils the policy. Raises VerificationFailed."""
        self.check_origin(note)
        return open_checkpoint(note, self.policy, self.origin, self.newest())

    def check_origin(self, note: str) -> None:
        """Raise VerificationFailed for a checkpoint of another ledger with this name."""
        shown = note.partition("\n")[0]
        if shown == self.origin:
            return
        found = Origin.parse(shown)
        clusters = {cluster_of(shown), cluster_of(self.origin)}
        if len(clusters) == 2 and all(map(is_folders_cluster, clusters)):
            raise VerificationFailed(
                f"the checkpoint is of {shown}, and this client trusts {self.origin}: it is of another "
                "folder, or the folder was deleted and created again. "
                f"{forget_hint(found.ledger, self.verifier_key, self._memory)}, and make its policy again",
                remembered=None if (newest := self.newest()) is None else newest.note,
                seen=note,
            )
        if not found.has_name_of(Origin.parse(self.origin)):
            return
        known = self.newest()
        # Without a remembered id, `ledger_id` is what the server has stated: that of the new ledger.
        trusted = self.origin if self.ledger_id == found.ledger_id else f"{self.origin}, id {self.ledger_id}"
        raise VerificationFailed(
            f"ledger {found.ledger!r} was deleted and created again: the server shows {shown}, id "
            f"{found.ledger_id or 'not stated'}, and this client trusts {trusted}. "
            f"{forget_hint(found.ledger, self.verifier_key, self._memory)}, and trust the key that "
            f"`stele ledger show {found.ledger} --unverified` prints. "
            "If not, the server hides the ledger that you know: keep the checkpoints as evidence.",
            remembered=None if known is None else known.note,
            seen=note,
        )

    def query(self) -> dict[str, str]:
        """Query parameters that ask for a proof with enough cosignatures."""
        return {"proof": "true"} | self.wait_query()

    def wait_query(self) -> dict[str, str]:
        """Query parameters that make the server wait for the cosignatures that the trust policy requires.

        If the policy requires none and a receipt is being built, they ask for a majority of the voters.
        """
        return {"cosigners": self._cosigners} if self._cosigners else dict(AWAITED_MAJORITY.get() or {})

    def size_of(self, remembered: Remembered) -> int:
        """The size of a remembered checkpoint."""
        return self._open(remembered).size

    async def admit(
        self, note: str, seen: Checkpoint, floor: Remembered | None, extends: Consistency | None = None
    ) -> None:
        """Check and remember a checkpoint whose signature was verified.

        `floor` is the checkpoint remembered when the request was sent; None for an answer that may be stale.
        Answers can arrive out of order, so only a checkpoint older than the floor is a rollback.
        `extends` is the answer's consistency proof, which saves a request if it has the right sizes.
        Raises Rollback or SplitView with both notes, and SteleError if the server does not answer.
        """
        if floor is not None and cluster_of(floor.note.partition("\n")[0]) != cluster_of(self.origin):
            floor = None  # The ledger has moved during the call, so `former` has that checkpoint.
        if floor is not None and seen.size < self._open(floor).size:
            raise Rollback(
                "the server answers from before a checkpoint it has already shown. "
                + forget_hint(Origin.parse(self.origin).ledger, self.verifier_key, self._memory),
                remembered=floor.note,
                seen=note,
            )
        for other in self.former:
            if (known := other.newest()) is not None:
                await other._check_continued(known, note, seen)
        self.former = []
        known = self.newest()
        if known is None or self._extensions.needs_no_request(self._open(known), seen, extends):
            return await self._remember(known, note, seen, extends)
        async with self._extensions.turn():
            await self._remember(self.newest(), note, seen, extends)

    async def _remember(
        self, known: Remembered | None, note: str, seen: Checkpoint, extends: Consistency | None
    ) -> None:
        while known is None or not await self._covered(known, self._open(known), note, seen, extends):
            ledger_id = self.ledger_id if self.id_is_proved else ""
            new = Remembered(note, ledger_id, await self._departure_of(note, seen, known))
            if self._memory.replace(self.verifier_key, known, new):
                keep(self._opened, note, seen)
                return
            known = self.newest()

    async def _departure_of(self, note: str, seen: Checkpoint, known: Remembered | None) -> Departure | None:
        """Return the journal's size and root when the ledger left this cluster, as the server reports them.

        Verifies that `seen` extends that root. The report is unsigned, so it is ignored (None) if it would
        let the new cluster omit blocks that the remembered checkpoint, `known`, requires.
        """
        stated = self._departure
        if stated is None or not 0 < stated.size < seen.size:
            return None
        if known is None or known.departure != stated:
            if known is not None and stated.size < self._shared(known).size:
                return None
            new = Remembered(note, "", stated)
            await self._covered(new, self._shared(new), note, seen)
        return stated

    def _shared(self, remembered: Remembered) -> Checkpoint:
        """Return the checkpoint that a moved ledger's new cluster must extend.

        That is the journal's size and root at the move if they are known, else the remembered checkpoint.
        """
        whole, departure = self._open(remembered), remembered.departure
        if departure is None:
            return whole
        try:
            return replace(whole, size=departure.size, root=bytes.fromhex(departure.root))
        except ValueError as error:
            raise ServerFailed("the root with which the ledger has moved is not hex") from error

    async def _check_continued(self, known: Remembered, note: str, seen: Checkpoint) -> None:
        """Check that another cluster's checkpoint, `seen`, extends `known`. Raises Rollback and SplitView."""
        shared = self._shared(known)
        if seen.size >= shared.size:
            try:
                await self._covered(known, shared, note, seen)
                return
            except SplitView:
                if not await self._has_left_before(shared.size):
                    raise
        detail = "another cluster has shown a later checkpoint of this ledger: correct the route"
        raise Rollback(detail, remembered=known.note, seen=note)

    async def _has_left_before(self, size: int) -> bool:
        """Whether the server says that the ledger moved to another cluster before it had `size` blocks."""
        try:
            departure = (await self._fetch(1, 1)).departure
        except NotFound:  # The caller of a read would take the document for absent.
            return False
        return departure is not None and departure.size < size

    def open_past(self, note: str) -> Checkpoint:
        """The checkpoint in a note that the log has signed, now or in the past. Cosignatures are not checked.

        Raises VerificationFailed.
        """
        self.check_origin(note)
        return open_checkpoint(note, self.log, self.origin, self.newest())

    def _open(self, remembered: Remembered) -> Checkpoint:
        note = remembered.note
        return self._opened.get(note) or keep(
            self._opened, note, open_checkpoint(note, self.log, self.origin)
        )

    def _split_advice(self) -> str:
        """Advice for a SplitView error.

        A recovery that lost blocks looks like a rewritten journal once the ledger has grown again.
        """
        return (
            "This may be an attack that rewrote the journal: keep both checkpoints as evidence. "
            "A recovery that lost acknowledged blocks has the same effect: ask the operators whether they "
            "ran `steled recover`. "
            + forget_hint(Origin.parse(self.origin).ledger, self.verifier_key, self._memory)
        )

    async def _covered(
        self,
        remembered: Remembered,
        known: Checkpoint,
        note: str,
        seen: Checkpoint,
        extends: Consistency | None = None,
    ) -> bool:
        """Whether checkpoint `known` is at least as new as `seen`. Raises SplitView if they diverge."""
        if known.size == seen.size:
            if known.root != seen.root:
                raise SplitView(
                    f"two checkpoints of the same size have different roots. {self._split_advice()}",
                    remembered=remembered.note,
                    seen=note,
                )
            return True
        older, newer = (known, seen) if known.size < seen.size else (seen, known)
        if (older, newer) in self._extensions.proved:
            return newer is known
        try:
            proof = fitting(extends, older, newer) or await self._fetch(older.size, newer.size)
            path = [bytes.fromhex(text) for text in proof.path]
            verify_consistency(older.size, newer.size, path, older.root, newer.root)
        except ServerFailed as error:  # No evidence of a split view: the server has not answered.
            error.args = (f"cannot check that the journal was only extended: {error}",)
            raise
        except (VerificationError, ValueError, NotFound) as error:
            # For the caller of a read, NotFound would mean that the document is absent.
            raise SplitView(
                f"no proof that one checkpoint extends the other: {error}. {self._split_advice()}",
                remembered=remembered.note,
                seen=note,
            ) from error
        self._departure = proof.departure
        keep(self._extensions.proved, (older, newer), None)
        return newer is known
