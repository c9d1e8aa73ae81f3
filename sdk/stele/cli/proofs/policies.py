"""`stele policy`: create and update trust policies, the files that name the keys a client trusts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from time import monotonic, sleep

from cyclopts import App

from stele.cli.options.connection import CONNECTION, Connection, File, Flag, read_policy
from stele.cli.process.exits import UsageError, complain
from stele.client import Client
from stele.client.bridge import blocking
from stele.client.errors import Invalid, Unavailable
from stele.client.limits import FOLLOW_KEYS_PAUSE_S, FOLLOW_KEYS_TIMEOUT_S
from stele.client.trust.key_changes import ledger_of
from stele.client.trust.making import add_former_keys
from stele.client.trust.policy import parse_key
from stele.common.outputs import output_file
from stele.verify.errors import Unsigned
from stele.verify.origin import Origin
from stele.verify.policy import FormerKeys, TrustPolicy
from stele.wire.cluster import ClusterKeys

policy_app = App(name="policy", help="Trust policies: the signatures that a checkpoint must have.")
policy_app.command("stele.cli.erasures.retention:explain_retention", name="explain")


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
    with connection.open() as client:
        found = client.ledger(ledger)
        try:
            policy = found.make_policy(required=required, ml_dsa=ml_dsa, warn=_warn)
        except Invalid as error:
            if error.problem is not None:
                raise
            raise UsageError(str(error)) from error
    _write(policy, file)
    complain("the cluster stated these keys itself; compare them with those that its operators publish")


@policy_app.command(name="update")
def update_policy(old: Path, /, *, file: File = None, connection: Connection = CONNECTION) -> None:
    """Update a trust policy to the cluster's present keys.

    The new keys are verified with the keys in the old policy, so nothing has to be compared by hand again.
    Ends with exit code 5 when replicas that have to sign are down, and with 6 when the old keys have not
    confirmed the new keys. Keys replaced by routine changes stay in the file, for earlier receipts.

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
    with connection.open() as client:
        _write(blocking(_with_former_keys, stepwise=True)(client, present, policy.former), file)
    if len(present.witnesses) < len(policy.witnesses):
        complain(
            f"the policy now needs {present.demand()}. It leaves out replicas that were removed, and in a "
            "policy of ML-DSA keys those without one"
        )


def _warn(text: str) -> None:
    complain(f"warning: {text}")


def _write(policy: TrustPolicy, file: File) -> None:
    with output_file(file, "a trust policy") as out:
        out.write(str(policy).encode())


async def _with_former_keys(
    client: Client, policy: TrustPolicy, earlier: Sequence[FormerKeys]
) -> TrustPolicy:
    return await add_former_keys(policy, client.former_keys, _warn, earlier)


def _check_met(connection: Connection, policy: TrustPolicy) -> None:
    """Fetch and verify a checkpoint, so that any error tells an outage from invalid signatures."""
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
