"""Advisory locks, for the gateway."""

from __future__ import annotations

from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.parameters import LedgerQuery
from node.api.edge.route import Call, Routes
from node.ledger.advisory_locks import AdvisoryLocks
from node.ledger.sessions import Sessions
from stele.wire.locks import LOCKS_PER_HOLDER_MAX, WAIT_S, LockAnswer, LockRequest

ROUTES = Routes("transactions", "/v1/ledgers/{ledger}/locks")

_LOCK_SIZE_BYTES_MAX = 128


@ROUTES(
    "POST",
    "",
    "The state of the holder's locks.",
    permission="write",
    by_table=True,
    only_reads=True,
    body=LockRequest,
    body_size_bytes_max=LOCKS_PER_HOLDER_MAX * _LOCK_SIZE_BYTES_MAX,
    work_timeout_s=WAIT_S,
    problems=("query-too-large",),
)
async def lease_locks(
    call: Call, query: LedgerQuery, bodies: Bodies, locks: AdvisoryLocks, sessions: Sessions
) -> WholeAnswer[LockAnswer]:
    """Take, renew and release advisory locks.

    The locks end 8 seconds after their holder's last request. They block only other locks, and no write.
    """
    asked, _ = await bodies.parse(call, LockRequest)
    if asked.transaction is not None:
        sessions.keep(bytes.fromhex(asked.transaction), call.names[0], call.principal.name)
    state = await locks.request(call.names[0], query.wanted_ledger, call.principal.name, asked)
    return answer_struct(LockAnswer(state))
