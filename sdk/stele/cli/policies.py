"""stele policy …"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import accumulate
from pathlib import Path
from time import monotonic, sleep

from cyclopts import App

from stele.cli.connection import CONNECTION, Connection, File, Flag, read_policy
from stele.cli.exits import UsageError, complain
from stele.client.errors import SteleError, Unavailable
from stele.client.limits import FOLLOW_KEYS_PAUSE_S, FOLLOW_KEYS_TIMEOUT_S
from stele.client.trust.key_changes import ledger_of
from stele.client.trust.policy import parse_key
from stele.common.files import destination
from stele.verify.errors import Unsigned
from stele.verify.limits import POLICY_SIZE_BYTES_MAX
from stele.verify.origin import Origin
from stele.verify.policy import FormerKeys, Group, TrustPolicy, Witness
from stele.wire.cluster import ClusterKeys

policy_app = App(name="policy", help="Trust policies: the signatures that a checkpoint must have.")
policy_app.command("stele.cli.retention:explain_retention", name="explain")


@policy_app.command(name="make")
def make_policy(
    ledger: str,
    /,
    *,
    required: int | None = None,
    ml_dsa: Flag = False,
    file: File = None,
    connection: Connection = CONNECTION,
) -> None:
    """Write a trust policy (C2SP tlog-policy) with the keys of the present voters.

    The keys are what the servers state: compare them with those that the operators of the replicas publish.
    Waits a few seconds for a voter that has just been added, and has no key yet. The file also has the keys
    that routine changes have replaced, for earlier receipts.

    Parameters
    ----------
    required
        How many replicas must have cosigned; by default a majority.
    ml_dsa
        Name the replicas' ML-DSA-44 keys instead of their Ed25519 ones.
    """
    late_s = monotonic() + FOLLOW_KEYS_TIMEOUT_S
    with connection.open() as client:
        log = parse_key(client.ledger(ledger).info().verifier_key)
        while True:
            voters = [
                each.id for each in client.cluster(consistency="strong", of=ledger).members if each.voter
            ]
            active = {each.node: each for each in client.keys(of=ledger).replicas if each.state == "active"}
            missing = [each for each in voters if each not in active]
            if not missing:
                break
            if monotonic() > late_s:
                raise Unavailable(
                    f"{', '.join(missing)}: no key is recorded for this voter; start it, or see its alarms "
                    "with stele top"
                )
            sleep(FOLLOW_KEYS_PAUSE_S)
    # A replica has one vote. Its first key is the Ed25519 one.
    place = int(ml_dsa)
    if missing := [each for each in voters if len(active[each].verifier_keys) <= place]:
        raise UsageError(
            f"{', '.join(missing)}: no ML-DSA key; run steled keys rotate-replica --ml-dsa there"
        )
    witnesses = {each: Witness(parse_key(active[each].verifier_keys[place])) for each in voters}
    votes = len(voters) // 2 + 1 if required is None else required
    if not 1 <= votes <= len(voters):
        raise UsageError(f"--required must be between 1 and {len(voters)}, the number of voters")
    group = Group(votes, tuple(witnesses))
    policy = TrustPolicy((log,), witnesses, {"replicas": group}, "replicas")
    _write(policy, file, connection)
    complain("the cluster stated these keys itself; compare them with those that its operators publish")


@policy_app.command(name="update")
def update_policy(old: Path, /, *, file: File = None, connection: Connection = CONNECTION) -> None:
    """Update a trust policy to the cluster's present keys.

    These are proved by the keys in it. Nothing has to be compared by hand again. Ends with exit code 5 when
    replicas that have to sign are down, and with 6 when the present keys are not those that the policy's have
    confirmed. The keys that routine changes have replaced stay in the file, for earlier receipts.

    Parameters
    ----------
    old
        The policy file to update. It is not changed.
    """
    policy = read_policy(old)
    late_s = monotonic() + FOLLOW_KEYS_TIMEOUT_S
    with connection.open() as client:
        while not _is_met(
            present := client.follow_policy(policy, usable=True), client.keys(of=ledger_of(policy))
        ):
            if monotonic() > late_s:
                _check_met(replace(connection, policy=old, verifier_key=None), policy)
                raise Unavailable(
                    f"the replicas have not cosigned their present keys yet: update {old} later"
                )
            # Changed keys are cosigned within a moment.
            sleep(FOLLOW_KEYS_PAUSE_S)
    _write(present, file, connection, earlier=policy.former)
    if len(present.witnesses) < len(policy.witnesses):
        complain(
            f"the policy now needs {present.demand()}. It leaves out replicas that were removed, and in a "
            "policy of ML-DSA keys those without one"
        )


def _write(
    policy: TrustPolicy, file: File, connection: Connection, earlier: Sequence[FormerKeys] = ()
) -> None:
    """Write a policy with the former keys that the cluster's history proves, and that fit into the file."""
    former = _former_keys(policy, connection, are_required=bool(earlier))
    if dropped := {each.replaced_at for each in earlier} - {each.replaced_at for each in former}:
        complain(
            f"warning: keys that were replaced up to {max(dropped)} are left out as lost or stolen: "
            "receipts that need them no longer verify"
        )
    room_bytes = POLICY_SIZE_BYTES_MAX - len(str(policy).encode())
    fitting = sum(size <= room_bytes for size in accumulate(len(f"{each}\n".encode()) for each in former))
    if fitting < len(former):
        complain(
            f"warning: the keys that were replaced up to {former[fitting].replaced_at} do not fit into the "
            "file: keep an earlier policy for their receipts"
        )
    with destination(file) as out:
        out.write(str(replace(policy, former=former[:fitting])).encode())


def _former_keys(
    policy: TrustPolicy, connection: Connection, *, are_required: bool
) -> tuple[FormerKeys, ...]:
    """Fetch the cluster's proved former keys, retrying while they are unavailable.

    A failure only warns, because live reads do not need them. With `are_required` it raises, because the new
    policy file may replace one that has former keys.
    """
    late_s = monotonic() + FOLLOW_KEYS_TIMEOUT_S
    with connection.open() as client:
        while True:
            try:
                return client.former_keys(policy)
            except SteleError as error:
                if not isinstance(error, Unavailable) or monotonic() > late_s:
                    if are_required:
                        raise
                    complain(f"warning: the policy has no former keys; update it later to add them: {error}")
                    return ()
            sleep(FOLLOW_KEYS_PAUSE_S)


def _check_met(connection: Connection, policy: TrustPolicy) -> None:
    """Read a verified checkpoint, so that its error distinguishes an outage from an impostor."""
    with connection.open() as client:
        client.ledger(Origin.parse(policy.logs[0].name).ledger).checkpoint()


def _is_met(policy: TrustPolicy, keys: ClusterKeys) -> bool:
    """Whether the log and the replicas can fulfil a policy with their present keys.

    A cosigner that is not a replica is an outside witness, whose state the cluster does not know.
    """
    states = {key: each.state for each in keys.replicas for key in each.verifier_keys}
    cosigners = [each.key for each in policy.witnesses.values()]
    try:
        policy.check_quorum([key for key in cosigners if states.get(str(key), "active") == "active"])
    except Unsigned:
        return False
    return keys.log is None or parse_key(keys.log).public_key in {log.public_key for log in policy.logs}
