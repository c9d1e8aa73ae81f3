"""The steps that stele cluster check lists after a recovery."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from stele.cli.cluster.checks import VOTERS_MIN, archive_age
from stele.cli.cluster.diagnostics import Diagnostics
from stele.cli.process.exits import complain
from stele.client import BlockingClient, NotFound, SteleError


class LastRecovery(NamedTuple):
    """`joining`: the nodes that it expects as voters. `is_open`: its last step, resuming expiry, is left."""

    joining: list[str]
    is_open: bool


def read_recovery(client: BlockingClient) -> LastRecovery | None:
    """The cluster's newest recovery; None if it had none, or if that cannot be read."""
    system = client.ledger("$system")
    try:
        newest = max(system.scan("recoveries"), key=lambda each: each.seq, default=None)
        if newest is None:
            return None
        pauses = [each.data for each in system.scan("expiry_pauses")]
    except NotFound:
        return None
    except SteleError as error:
        complain(f"note: cannot tell whether a recovery has left steps to do: {error}")
        return None
    return LastRecovery(newest.data.get("joining", []), {"cause": "recovery"} in pauses)


def steps_left(recovery: LastRecovery | None, found: Diagnostics) -> Iterator[str]:
    """What the operator has yet to do after a recovery, each step with its command."""
    if recovery is None:
        return
    status = found.status
    is_small = sum(each.voter for each in status.members) < VOTERS_MIN
    if is_small or recovery.is_open:
        absent = [each for each in recovery.joining if status.member(each) is None]
        for node in absent:
            yield f"unless {node} was removed, start it, and it joins: systemctl enable --now steled@{node}"
        if is_small and recovery.is_open and not recovery.joining:
            yield "add voters: stele cluster add ID --zone ZONE --raft HOST:7500 --http HOST:7400 --promote"
    if not recovery.is_open:
        return
    if not archive_age(found):
        yield "start an archiver: systemctl enable --now stele-archive, or stele backup follow PLACE"
    yield "once all voters have joined, give clients a new trust policy: stele policy make LEDGER -o FILE"
    yield (
        "place the lost holds again (docs/runbooks/recovery.md), and then resume expiry, which ends this "
        "list: stele retention resume"
    )
