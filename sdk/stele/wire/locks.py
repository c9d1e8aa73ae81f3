"""Advisory locks, which the leader leases to the connections of gateways."""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

from stele.wire.members import Response

LEASE_S: Final = 8.0
"""How long the leader keeps a holder's locks after its last request.

It outlasts an election, and is less than the 10 seconds that Prisma waits for its lock.
"""

WAIT_S: Final = 1.0
"""How long the leader delays the response to a request that waits for a lock."""

ATTEMPT_S: Final = 2.5
"""How long a request waits for one node. It leaves time to find the next leader within the lease."""

LOCKS_PER_HOLDER_MAX: Final = 1_000

LockState = Literal["granted", "taken", "waiting", "deadlock", "lost"]


class Lock(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An advisory lock. Two locks with one `key` exclude each other, unless both are `shared`."""

    key: Annotated[str, Meta(min_length=1, max_length=32)]
    shared: bool = False


class LockRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """All locks of a holder, and perhaps a further one. Locks that are left out are released.

    `holder` is a random id. `step` grows with each request, so that a delayed one changes nothing. With
    `queues`, the holder waits in line for `wanted` until it sends a request without it. The request also
    keeps the holder's open `transaction` from expiring.
    """

    holder: Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]
    step: Annotated[int, Meta(ge=0, lt=1 << 53)]
    held: Annotated[tuple[Lock, ...], Meta(max_length=LOCKS_PER_HOLDER_MAX)]
    wanted: Lock | None = None
    queues: bool = False
    transaction: Annotated[str, Meta(pattern="^[0-9a-f]{32}$")] | None = None


class LockAnswer(Response, frozen=True):
    """`granted`: the holder has all the locks. `lost`: it no longer has those in `held`.

    Otherwise it lacks `wanted`, which is `taken` by others or would cause a `deadlock`. After `waiting`, it
    sends the request again.
    """

    state: LockState
