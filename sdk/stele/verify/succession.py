"""Update an old trust policy to the present keys of its cluster.

The ledger $system has the signed statements that set and retire keys of the log and of replicas
(`stele.verify.key_history`), and its checkpoints are cosigned like any other. If a policy's own quorum has
cosigned a checkpoint of $system, the policy can adopt the keys valid at that size, and continue from there.
The log's key alone can never change the required cosigners.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

import msgspec

from stele.verify import shape
from stele.verify.chain import Chain
from stele.verify.checkpoint import parse_checkpoint, parse_checkpoint_text
from stele.verify.errors import Incomplete, Mismatch, Unsigned, VerificationError
from stele.verify.key_history import KeyHistory
from stele.verify.limits import KEY_BLOCKS_MAX
from stele.verify.note import COSIGNATURE_V1, ED25519, ML_DSA_44, VerifierKey, open_note, split_note
from stele.verify.policy import Group, TrustPolicy, Witness

KEY_LEDGER: Final = "$system"

_Signed = dict[str, list[str]]
"""Texts of checkpoints, with their signature lines."""

_block_decoder = msgspec.json.Decoder(shape.Block)


class _Checkpoint(msgspec.Struct):
    checkpoint: str


class _Recovery(msgspec.Struct):
    lost: list[str]


@dataclass(frozen=True, slots=True)
class Standing:
    """A cluster's keys at the point where `$system` had this `size` and `root` hash.

    `logs` are the log's keys since its last reset, oldest first. `replicas` has the keys of each replica, by
    node id. `known` has every key that a replica ever had.
    """

    size: int
    root: bytes
    logs: tuple[VerifierKey, ...]
    replicas: Mapping[str, tuple[VerifierKey, ...]]
    known: frozenset[VerifierKey]

    def key_of(self, node_id: str, algorithm: int) -> VerifierKey | None:
        """A replica's key of this type, if it has one."""
        return next((key for key in self.replicas.get(node_id, ()) if key.algorithm == algorithm), None)


@dataclass(frozen=True, slots=True)
class Succession:
    """A trust policy updated to newer keys, with the size and root of `$system`, which records those keys.

    `logs` are all checkpoint signing keys from the last key reset up to that size, even keys older than the
    original policy: the checkpoints that they signed remain valid.
    """

    policy: TrustPolicy
    logs: tuple[VerifierKey, ...]
    size: int
    root: bytes


class KeyReplay:
    """Verifies `$system`, the ledger that records the cluster's key changes, from its first block.

    `standings` has the valid keys after each seal block. `notes` has the earlier checkpoints of `$system`
    that are stored in it as documents, with their original cosignatures.
    """

    def __init__(self, ledger_id: str) -> None:
        self._chain = Chain(ledger_id, KEY_LEDGER)
        self._history = KeyHistory()
        self.standings: dict[int, Standing] = {}
        self.notes: list[str] = []
        self.lost: dict[str, str] = {}
        """By node id, the time at which a disaster recovery removed the node from the cluster."""
        self.statements = self._history.recorded
        self.times: dict[int, str] = {}
        """The commit time of each block that records a key change, by block number."""

    def feed(self, line: bytes) -> None:
        """Check the next block, JSON text as served. Raises VerificationError."""
        if self._chain.next_seq >= KEY_BLOCKS_MAX:
            raise Incomplete(f"blocks of {KEY_LEDGER}", expected=f"<= {KEY_BLOCKS_MAX}")
        self._chain.append(line)
        block = shape.decode(_block_decoder, line, "block")
        for revision in block.revisions:
            document = bytes(revision.data) if isinstance(revision.data, msgspec.Raw) else None
            self._take(block.header, revision.leaf, document)
            if revision.leaf.table.startswith("checkpoints@") and document is not None:
                self._take_checkpoint(document)
            if revision.leaf.table.startswith("recoveries@") and document is not None:
                with suppress(msgspec.DecodeError):  # The record only explains a failure.
                    lost = msgspec.json.decode(document, type=_Recovery).lost
                    self.lost |= dict.fromkeys(lost, block.header.at)
        # Statements take effect once a seal covers them, because checkpoints are made only of seals.
        if block.header.kind == "seal":
            self._note_standing()

    def is_own_succession(self, policy: TrustPolicy, outside: Iterable[VerifierKey] = ()) -> bool:
        """Whether a quorum of the policy's replicas are still members and signed their key changes.

        Use this only to distinguish key rotation from forgery. Do not trust the new keys because of it: the
        members may have changed. The keys of `outside` witnesses also count towards the quorum, provided that
        at least one replica counts.
        """
        present = {key for keys in self._history.replicas.values() for key in keys}
        cosigners = [each.key for each in policy.witnesses.values()]
        own = [key for key in cosigners if self._latest(key) in present]
        try:
            policy.check_quorum([*own, *outside] if own else [])
        except Unsigned:
            return False
        return True

    def recovery_without(self, policy: TrustPolicy) -> str | None:
        """The unverified time of a recovery that left too few replicas for the policy's quorum, or None."""
        clusters = {key.name.rpartition("/")[0] for key in policy.logs}
        lost = {f"{cluster}/{node_id}": at for cluster in clusters for node_id, at in self.lost.items()}
        cosigners = [each.key for each in policy.witnesses.values()]
        try:
            policy.check_quorum([key for key in cosigners if key.name not in lost])
        except Unsigned:
            return max((lost[key.name] for key in cosigners if key.name in lost), default=None)
        return None

    def _latest(self, key: VerifierKey) -> VerifierKey:
        while key in self._history.successors:  # Ends, because no key can be set again.
            key = self._history.successors[key]
        return key

    def _take(self, header: shape.Header, leaf: shape.Leaf, document: bytes | None) -> None:
        try:
            if self._history.replay(header.seq, leaf.table, leaf.op, document) is not None:
                self.times[header.seq] = header.at
        except Incomplete:
            raise
        except VerificationError:
            return  # An invalid statement has no effect.

    def _take_checkpoint(self, data: bytes) -> None:
        if len(self.notes) >= KEY_BLOCKS_MAX:
            raise Incomplete(f"checkpoints in {KEY_LEDGER}", expected=f"<= {KEY_BLOCKS_MAX}")
        try:
            self.notes.append(msgspec.json.decode(data, type=_Checkpoint).checkpoint)
        except msgspec.DecodeError:
            return  # Checkpoints are only a help; `carry_over` verifies those that it uses.

    def _note_standing(self) -> None:
        history = self._history
        if history.log is None:
            return
        present = [key for keys in history.replicas.values() for key in keys]
        former = [key for keys in history.former.values() for key in keys]
        self.standings[self._chain.next_seq] = Standing(
            self._chain.next_seq,
            self._chain.tree.root(),
            history.linked_logs,
            dict(sorted(history.replicas.items())),
            frozenset([*present, *former, *(key for _, key in history.retired)]),
        )


def carry_over(
    policy: TrustPolicy,
    standings: Mapping[int, Standing],
    notes: Iterable[str],
    since: Succession | None = None,
) -> Succession | None:
    """Update `policy` to newer keys, following the signed checkpoints (`notes`) of the ledger `$system`.

    Returns None if no checkpoint justifies an update. `since` is an earlier result. Raises Mismatch when a
    trusted quorum has signed another history of `$system` than the one replayed.
    """
    found = since
    if since is not None:
        known = standings.get(since.size)
        if known is None or known.root != since.root:
            raise Mismatch(
                f"root of {KEY_LEDGER} at size {since.size}",
                expected=since.root,
                found=None if known is None else known.root,
            )
    by_size = _by_size(notes)
    while True:
        following = _next(policy, standings, by_size, found)
        if following is None:
            return None if found is since else found
        found = following


def _next(
    given: TrustPolicy,
    standings: Mapping[int, Standing],
    notes: Mapping[int, _Signed],
    found: Succession | None,
) -> Succession | None:
    """Advance a policy to the keys at the newest checkpoint that its quorum has signed.

    Taking the newest keeps the steps few. Returns None if no checkpoint after `found` allows an update.
    """
    policy = given if found is None else found.policy
    for size in sorted(notes, reverse=True):
        if found is not None and size <= found.size:
            return None
        standing = standings.get(size)
        following = None if standing is None else successor(policy, standing, given)
        if standing is None or following is None:
            continue
        if any(_is_signed(text, lines, policy, standing) for text, lines in notes[size].items()):
            return Succession(following, standing.logs, size, standing.root)
    return None


def _by_size(notes: Iterable[str]) -> dict[int, _Signed]:
    """Checkpoints by size, without malformed ones.

    Signatures of the same text are joined: a replica that was down has signed later than the others.
    """
    found: dict[int, _Signed] = {}
    for note in notes:
        try:
            text, lines = split_note(note)
            size = parse_checkpoint_text(text).size
        except VerificationError:
            continue
        found.setdefault(size, {}).setdefault(text, []).extend(lines)
    return found


def _is_signed(text: str, lines: Iterable[str], policy: TrustPolicy, standing: Standing) -> bool:
    """Whether a checkpoint is signed by the policy's quorum, and by its log key or a later log key."""
    trust = replace(policy, logs=_logs_from(policy, standing), log_urls={})
    valid: dict[VerifierKey, str] = {}
    for line in dict.fromkeys(lines):  # One by one, so that a forged signature does not spoil the others.
        with suppress(VerificationError):
            valid[open_note(f"{text}\n{line}\n", trust.keys).signatures[0].key] = line
    note = "\n".join([text, *valid.values(), ""])
    try:
        checkpoint = parse_checkpoint(note, trust, standing.logs[-1].name)
    except VerificationError:
        return False
    if checkpoint.root != standing.root:
        raise Mismatch(
            f"root of {KEY_LEDGER} at size {standing.size}", expected=checkpoint.root, found=standing.root
        )
    return True


def _logs_from(policy: TrustPolicy, standing: Standing) -> tuple[VerifierKey, ...]:
    """The tail of `standing.logs` from the newest key that the policy trusts; empty if it trusts none.

    Each key has signed its successor.
    """
    cluster = _cluster_of(standing)
    trusted = {key.public_key for key in policy.logs if key.name.rpartition("/")[0] == cluster}
    named = [index for index, key in enumerate(standing.logs) if key.public_key in trusted]
    return standing.logs[named[-1] :] if named else ()


def _cluster_of(standing: Standing) -> str:
    return standing.logs[-1].name.rpartition("/")[0]


def successor(policy: TrustPolicy, standing: Standing, given: TrustPolicy) -> TrustPolicy | None:
    """Return the policy, updated to the log key and the replica keys in `standing`.

    A single rule "k of these replicas" becomes "k of all current replicas", with k as in the original policy
    `given`, but at least a majority. Other replicas in the policy just get their current keys. Outside
    witnesses are kept. An ML-DSA key is replaced only by another one. Returns None if no chain of signed key
    changes links the policy's log key to the new one, or if there are fewer than k replicas.
    """
    if not _logs_from(policy, standing):
        return None
    cluster = _cluster_of(standing)
    logs: dict[bytes, VerifierKey] = {}
    for key in policy.logs:
        of_cluster = key.name.rpartition("/")[0] == cluster
        public_key = standing.logs[-1].public_key if of_cluster else key.public_key
        logs.setdefault(public_key, VerifierKey(key.name, ED25519, public_key))
    groups = [
        name
        for name, group in policy.groups.items()
        if all(
            member in policy.witnesses and policy.witnesses[member].key in standing.known
            for member in group.members
        )
    ]
    witnesses = _with_present_keys(policy.witnesses, standing)
    replaced = replace(policy, logs=tuple(logs.values()), witnesses=witnesses, log_urls={})
    return replaced if len(groups) != 1 else _with_replicas(replaced, groups[0], standing, given)


def _with_present_keys(witnesses: Mapping[str, Witness], standing: Standing) -> dict[str, Witness]:
    """Copy a policy's cosigners, updating each replica to its current key. Removed replicas keep theirs."""
    taken = {each.key for each in witnesses.values()}
    found = dict(witnesses)
    for label, each in witnesses.items():
        present = standing.key_of(_node_of(each.key), each.key.algorithm)
        if each.key not in standing.known or present is None or present in taken:
            continue  # No replica any more, or one that the policy names twice.
        taken.add(present)
        found[label] = replace(each, key=present)
    return found


def _node_of(key: VerifierKey) -> str:
    return key.name.rpartition("/")[2]


def _with_replicas(
    policy: TrustPolicy, name: str, standing: Standing, given: TrustPolicy
) -> TrustPolicy | None:
    group = policy.groups[name]
    others = {label: each for label, each in policy.witnesses.items() if label not in group.members}
    taken = others.keys() | policy.groups.keys() | {"none"}
    # A policy that names ML-DSA keys must not fall back to weaker ones.
    keys = [policy.witnesses[label].key for label in group.members]
    algorithms = {_node_of(key): key.algorithm for key in keys}
    of_others = ML_DSA_44 if set(algorithms.values()) == {ML_DSA_44} else COSIGNATURE_V1
    present = {each: standing.key_of(each, algorithms.get(each, of_others)) for each in standing.replicas}
    labels = {
        node_id if node_id not in taken else f"replica/{node_id}": key
        for node_id, key in present.items()
        if key is not None and key not in {each.key for each in others.values()}
    }
    required = max(given.groups[name].required, len(labels) // 2 + 1)
    if required > len(labels):
        return None
    witnesses = {**others, **{label: Witness(key) for label, key in labels.items()}}
    return replace(
        policy, witnesses=witnesses, groups={**policy.groups, name: Group(required, tuple(labels))}
    )
