"""Make a trust policy from the keys that a cluster states."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import accumulate
from time import monotonic

from stele.client.errors import Invalid, SteleError, Unavailable
from stele.client.limits import FOLLOW_KEYS_PAUSE_S, FOLLOW_KEYS_TIMEOUT_S, STATUS_TIMEOUT_S
from stele.client.session import LedgerSession
from stele.client.transport.http import Request, routed_to
from stele.client.trust.key_changes import proved_former_keys
from stele.client.trust.policy import parse_key
from stele.common.observer import Warn, log_warning
from stele.verify.limits import POLICY_SIZE_BYTES_MAX
from stele.verify.policy import FormerKeys, Group, TrustPolicy, Witness
from stele.wire.cluster import ClusterKeys, ClusterStatus

FetchFormer = Callable[[TrustPolicy], Awaitable[tuple[FormerKeys, ...]]]


class Policies:
    """Making trust policies."""

    def __init__(self, session: LedgerSession) -> None:
        self._session = session

    async def make_policy(
        self, *, required: int | None = None, ml_dsa: bool = False, warn: Warn = log_warning
    ) -> TrustPolicy:
        """The trust policy with which others verify receipts. `str(policy)` is the text of its file.

        As with `stele policy make`, the keys are what the nodes state, even if this client has a policy:
        compare them with those that the operators publish. `required`: how many replicas must have cosigned;
        by default a majority. `ml_dsa`: name their ML-DSA-44 keys. `warn` is called if former keys are left
        out. Raises Invalid, and Unavailable if a voter has no key.
        """
        log = parse_key((await self._session.info()).verifier_key)
        voters = await self._keys_of_voters()
        # A replica has one vote. Its first key is the Ed25519 one.
        place = int(ml_dsa)
        if missing := [name for name, keys in voters.items() if len(keys) <= place]:
            raise Invalid(
                f"{', '.join(missing)}: no ML-DSA key; run steled keys rotate-replica --ml-dsa there"
            )
        witnesses = {name: Witness(parse_key(keys[place])) for name, keys in voters.items()}
        votes = len(voters) // 2 + 1 if required is None else required
        if not 1 <= votes <= len(voters):
            raise Invalid(f"required must be between 1 and {len(voters)}, the number of voters")
        policy = TrustPolicy((log,), witnesses, {"replicas": Group(votes, tuple(witnesses))}, "replicas")
        return await add_former_keys(policy, partial(proved_former_keys, self._session.transport), warn)

    async def _keys_of_voters(self) -> dict[str, Sequence[str]]:
        """The keys of each voter. Waits a few seconds for those of a new voter."""
        late_s = monotonic() + FOLLOW_KEYS_TIMEOUT_S
        call, headers = self._session.transport.call, routed_to(self._session.name)
        query = {"consistency": "strong"}
        while True:
            status = Request("GET", "/v1/cluster", query, headers=headers, attempt_timeout_s=STATUS_TIMEOUT_S)
            voters = [each.id for each in (await call(status)).decode(ClusterStatus).members if each.voter]
            keys = (await call(Request("GET", "/v1/cluster/keys", headers=headers))).decode(ClusterKeys)
            active = {each.node: each.verifier_keys for each in keys.replicas if each.state == "active"}
            missing = [each for each in voters if each not in active]
            if not missing:
                return {each: active[each] for each in voters}
            if monotonic() > late_s:
                raise Unavailable(
                    f"{', '.join(missing)}: no key is recorded for this voter; start it, or see its alarms "
                    "with stele top"
                )
            await asyncio.sleep(FOLLOW_KEYS_PAUSE_S)


async def add_former_keys(
    policy: TrustPolicy, fetch: FetchFormer, warn: Warn, earlier: Sequence[FormerKeys] = ()
) -> TrustPolicy:
    """Return `policy` with the cluster's verified former keys, up to the size limit of a policy file."""
    former = await _former_keys(policy, fetch, warn, are_required=bool(earlier))
    if dropped := {each.replaced_at for each in earlier} - {each.replaced_at for each in former}:
        warn(
            f"keys that were replaced up to {max(dropped)} are left out as lost or stolen: "
            "receipts that need them no longer verify"
        )
    room_bytes = POLICY_SIZE_BYTES_MAX - len(str(policy).encode())
    fitting = sum(size <= room_bytes for size in accumulate(len(f"{each}\n".encode()) for each in former))
    if fitting < len(former):
        warn(
            f"the keys that were replaced up to {former[fitting].replaced_at} do not fit into the "
            "file: keep an earlier policy for their receipts"
        )
    return replace(policy, former=former[:fitting])


async def _former_keys(
    policy: TrustPolicy, fetch: FetchFormer, warn: Warn, *, are_required: bool
) -> tuple[FormerKeys, ...]:
    """Fetch the cluster's proved former keys, retrying while they are unavailable.

    A failure only warns, because live reads do not need them. With `are_required` it raises, because the new
    policy file may replace one that has former keys.
    """
    late_s = monotonic() + FOLLOW_KEYS_TIMEOUT_S
    while True:
        try:
            return await fetch(policy)
        except SteleError as error:
            if not isinstance(error, Unavailable) or monotonic() > late_s:
                if are_required:
                    raise
                warn(f"the policy has no former keys; update it later to add them: {error}")
                return ()
        await asyncio.sleep(FOLLOW_KEYS_PAUSE_S)
