"""Follow a cluster's key changes from a trust policy to the present keys."""

from __future__ import annotations

from contextlib import aclosing
from dataclasses import replace

from stele.client.errors import ClientOutdated, ServerFailed, SteleError, Unavailable, VerificationFailed
from stele.client.journal.export import ExportHead, export_lines
from stele.client.limits import KEY_CHECKPOINTS_MAX
from stele.client.transport.http import Request, Transport, routed_to
from stele.client.transport.response import following_page
from stele.client.trust.key_periods import former_keys
from stele.client.trust.memory import CarriedPolicy, CheckpointMemory
from stele.verify.errors import NewerFormat, UnknownForm, Unsigned, VerificationError
from stele.verify.note import VerifierKey
from stele.verify.origin import Origin
from stele.verify.policy import FormerKeys, TrustPolicy
from stele.verify.succession import KEY_LEDGER, KeyReplay, Succession, carry_over
from stele.wire.journal import CheckpointPage

_PATH = f"/v1/ledgers/{KEY_LEDGER}"
COSIGNERS_UNKNOWN = "cosigners-unknown"
NOT_COSIGNED = "not-cosigned"


def lacks_signatures(error: SteleError) -> bool:
    """Whether signatures demanded by the policy are missing.

    That does not prove a fault: keys change.
    """
    if isinstance(error, VerificationFailed):
        return isinstance(error.__cause__, Unsigned)
    return error.slug in (COSIGNERS_UNKNOWN, NOT_COSIGNED)


def names_unknown_cosigners(error: SteleError) -> bool:
    """Whether the server refused a request because it does not know some of the required cosigners' keys."""
    return error.slug == COSIGNERS_UNKNOWN


async def follow_keys(
    transport: Transport, policy: TrustPolicy, memory: CheckpointMemory, *, usable: bool = False
) -> TrustPolicy:
    """Apply to a trust policy those key changes of the cluster that the policy's own quorum has cosigned.

    The result is saved in `memory`. Raises VerificationFailed if the quorum signed another key history than
    the server shows. With `usable`, it also raises that error if there is no change to apply, and a disaster
    recovery left too few of the policy's replicas.
    """
    policy = replace(policy, former=())
    text = str(policy)
    known = memory.carried(text)
    since = None if known is None else _succession(known)
    replay, notes = await _history(transport, policy, 0 if since is None else since.size)
    try:
        found = carry_over(policy, replay.standings, notes, since)
    except VerificationError as error:
        raise VerificationFailed(f"the server shows another history of the keys: {error}") from error
    if found is None:
        last = policy if since is None else since.policy
        if usable and (at := replay.recovery_without(last)) is not None:
            raise VerificationFailed(
                f"the cluster reports a recovery at {at}, which has left too few of the policy's replicas. "
                "Ask the operators whether they ran `steled recover`, because an impostor could say so. "
                "Then write a new policy with `stele policy make`, and keep this one for earlier proofs"
            )
        return last
    # Labels in a policy may be arbitrary bytes; the memory stores text.
    present = str(found.policy).encode("utf-8", "backslashreplace").decode()
    memory.carry(text, CarriedPolicy(present, list(map(str, found.logs)), found.size, found.root.hex()))
    return found.policy


async def proved_former_keys(transport: Transport, policy: TrustPolicy) -> tuple[FormerKeys, ...]:
    """Return the keys that the cluster used before those in `policy`, from its verified key history.

    Raises Unavailable until the policy's quorum has cosigned the last key change, and VerificationFailed.
    """
    replay, notes = await _history(transport, policy, 0)
    former = former_keys(policy, replay)
    if not former:
        return ()
    try:
        found = carry_over(policy, replay.standings, notes)
    except VerificationError as error:
        raise VerificationFailed(f"the server shows another history of the keys: {error}") from error
    if found is None or found.size <= replay.statements[-1].seq:
        raise Unavailable("the policy's cosigners have not cosigned the last change of keys")
    # An earlier part of the history is cosigned too, but may end before a stolen key was retired.
    standing = replay.standings[found.size]
    replicas = policy.of_replicas(standing.logs[-1].name).witnesses.values()
    logs = {key.public_key for key in standing.logs}
    if any(each.key not in standing.known for each in replicas) or policy.logs[0].public_key not in logs:
        raise Unavailable("the server's history of keys ends before the policy's keys")
    return former


async def why_not_followed(transport: Transport, policy: TrustPolicy) -> str | None:
    """Explain missing cosignatures by an outdated policy or by outside witnesses that do not cosign.

    Returns None if neither is the cause; the server may then be an impostor. Raises SteleError.
    """
    replay, _ = await _history(transport, policy, 0)
    if replay.is_own_succession(policy):
        return (
            "the policy is too old: its replicas have signed their new keys, but too few of them have "
            "confirmed the changes together, as when one is down while keys change twice. Start the replicas "
            "that are down; if they are lost, write a new policy with stele policy make, and compare its "
            "keys with those that the operators publish"
        )
    clusters = {key.name.rpartition("/")[0] for key in policy.logs}
    outside = [
        each.key for each in policy.witnesses.values() if each.key.name.rpartition("/")[0] not in clusters
    ]
    if replay.is_own_succession(policy, outside):
        return (
            f"the policy needs outside witnesses, and too few of {', '.join(key.name for key in outside)} "
            "cosign this ledger. The operators can name them in witnesses_file"
        )
    return None


def ledger_of(policy: TrustPolicy) -> str | None:
    """The ledger for which a policy was made."""
    return Origin.parse(policy.logs[0].name).ledger if policy.logs else None


def _succession(carried: CarriedPolicy) -> Succession:
    logs = tuple(map(VerifierKey.parse, carried.logs))
    return Succession(TrustPolicy.parse(carried.policy), logs, carried.size, bytes.fromhex(carried.root))


async def _history(transport: Transport, policy: TrustPolicy, from_size: int) -> tuple[KeyReplay, list[str]]:
    """Download and replay the system ledger that records the cluster's key changes.

    Returns the replayed state, and that ledger's signed checkpoints from `from_size` on.
    """
    headers = routed_to(ledger_of(policy))
    notes: list[str] = []
    replay: KeyReplay | None = None
    async with aclosing(export_lines(transport, _PATH, 0, None, headers=headers)) as lines:
        async for line in lines:
            if replay is None:
                head = ExportHead.parse(line)
                replay = KeyReplay(head.ledger)
                notes += [] if head.checkpoint is None else [head.checkpoint]
                continue
            try:
                replay.feed(line)
            except UnknownForm as error:  # No trusted key is left to tell a newer record from a forged one.
                raise ClientOutdated(str(NewerFormat(f"{KEY_LEDGER}: {error}"))) from error
            except VerificationError as error:
                raise VerificationFailed(f"the ledger of keys does not hold: {error}") from error
    if replay is None:
        raise ServerFailed(f"the export of {KEY_LEDGER} is empty")
    start: int | None = from_size
    while start is not None and len(notes) < KEY_CHECKPOINTS_MAX:
        answer = await transport.call(
            Request("GET", f"{_PATH}/checkpoints", {"from_size": str(start)}, headers=headers)
        )
        page = answer.decode(CheckpointPage)
        notes += [each.note for each in page.checkpoints]
        start = following_page(start, page.next)
    return replay, notes + replay.notes
