"""The route that resumes expiry (automatic erasure), which a restore, recovery or import pauses."""

from __future__ import annotations

from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.route import Call, Routes
from node.ledger.reads import Reads
from node.upkeep.expiry_pause import ExpiryPause
from stele.wire.retention import ExpiryResumed

ROUTES = Routes("retention", "/v1/cluster")


@ROUTES("POST", "/expiry/resume", "Expiry runs.", permission="define")
async def resume_expiry(call: Call, reads: Reads, pause: ExpiryPause) -> WholeAnswer[ExpiryResumed]:
    """Resume expiry in all ledgers, after a restore, recovery or import has paused it.

    If any holds were lost, place them again before you resume: expired contents are erased within minutes.
    The ledger $system records the sender. The pause of an unfinished import stays. Without a pause, nothing
    changes.
    """
    await reads.strong()
    return answer_struct(ExpiryResumed(ledgers=await pause.resume(call.principal.name)))
