"""Select the former keys that a policy file still trusts, from a cluster's verified key history.

A key qualifies only if it was replaced routinely, not because it may be stolen. A replica's key rotation is
always routine. A log key change or a replica's retirement needs the mark ROUTINE, absent up to release 0.3.0.
"""

from __future__ import annotations

from dataclasses import replace

from stele.verify.note import VerifierKey
from stele.verify.policy import FormerKeys, TrustPolicy
from stele.verify.succession import KeyReplay

_Keys = frozenset[VerifierKey]


def former_keys(policy: TrustPolicy, replay: KeyReplay) -> tuple[FormerKeys, ...]:
    """The sets of former keys that can meet a policy, newest first."""
    periods, replaced_at, distrusted = _periods(replay)
    usable: dict[FormerKeys, int] = {}
    for log, replicas in reversed(periods):
        algorithm = policy.replica_algorithm(log.name)
        kept = sorted((key for key in replicas - distrusted if key.algorithm == algorithm), key=str)
        times = [replaced_at[key] for key in (log, *kept) if key in replaced_at]
        if log in distrusted or not times:
            continue
        keys = FormerKeys(f"{min(times)[:19]}Z", log, tuple(kept))
        if (former := policy.with_keys(keys)) is None:
            continue
        required = former.of_replicas(log.name).least_signers()
        # Leaving out a stolen key must not turn a minority of that time into a quorum.
        if not replicas & distrusted or 2 * required > len({key.name for key in replicas}):
            usable[keys] = required
    return tuple(keys for keys in usable if not _is_covered(keys, usable))


def _is_covered(keys: FormerKeys, required: dict[FormerKeys, int]) -> bool:
    """Whether `keys` is redundant: another key set adds replicas, and requires no more cosignatures.

    `required` maps each key set to its quorum. Redundant sets arise as replicas join a new cluster.
    """
    return any(
        set(keys.replicas) < set(other.replicas)
        and replace(other, replicas=keys.replicas) == keys
        and count <= required[keys]
        for other, count in required.items()
    )


def _periods(replay: KeyReplay) -> tuple[list[tuple[VerifierKey, _Keys]], dict[VerifierKey, str], _Keys]:
    """Summarize a cluster's key history.

    Returns the log key and replica keys after each change, the time at which each key was replaced, and the
    keys that were lost or stolen. The loss of a key also ends the trust in its holder's earlier keys, which
    may have been stored beside it.
    """
    periods: list[tuple[VerifierKey, _Keys]] = []
    replaced_at: dict[VerifierKey, str] = {}
    distrusted: set[VerifierKey] = set()
    present: dict[str | None, tuple[VerifierKey, ...]] = {}
    ever: dict[str | None, set[VerifierKey]] = {}
    for recorded in replay.statements:
        holder, action = recorded.statement.node_id, recorded.statement.action
        keys = () if action == "retire" else recorded.statement.keys
        replaced_at |= {key: replay.times[recorded.seq] for key in present.get(holder, ()) if key not in keys}
        is_routine = recorded.is_marked_routine or (action == "set" and holder is not None)
        # After a recovery, the leader retires the lost nodes like removed members.
        if not is_routine or action == "reset" or (action == "retire" and holder in replay.lost):
            distrusted |= ever.get(holder, set())
        present[holder] = keys
        ever.setdefault(holder, set()).update(keys)
        replicas = frozenset(key for node_id, held in present.items() if node_id is not None for key in held)
        periods.append((present[None][0], replicas))
    return periods, replaced_at, frozenset(distrusted)
