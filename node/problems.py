"""The typed errors that clients get (RFC 9457).

Each slug in the catalogue has one status, one title, and says whether a retry can help.
"""

from __future__ import annotations

from typing import Annotated, Any, NamedTuple, TypedDict, Unpack

import msgspec
from msgspec import UNSET, Meta, UnsetType

from stele.wire.postgres import sqlstate_of_problem

TYPE_PREFIX = "urn:stele:problem:"


class Kind(NamedTuple):
    status: int
    title: str
    retryable: bool = False


CATALOGUE: dict[str, Kind] = {
    "bad-request": Kind(400, "The request is not valid HTTP"),
    "invalid-json": Kind(400, "The body is not valid JSON"),
    "duplicate-member": Kind(400, "A JSON object has the same member twice"),
    "invalid-number": Kind(400, "A number that cannot be stored exactly"),
    "invalid-utf8": Kind(400, "The body is not valid UTF-8"),
    "nesting-too-deep": Kind(400, "The JSON is nested too deeply"),
    "not-an-object": Kind(400, "A JSON object was expected"),
    "incomplete-body": Kind(400, "The body ended before it was complete"),
    "client-gone": Kind(400, "The client closed the connection before the request was executed", True),
    "invalid-name": Kind(400, "A name that is not allowed"),
    "invalid-parameter": Kind(400, "A query parameter with a wrong value"),
    "unknown-parameter": Kind(400, "A query parameter that does not exist"),
    "invalid-header": Kind(400, "A header with a wrong value"),
    "as-of-in-future": Kind(400, "The requested time is in the future"),
    "bad-precondition": Kind(400, "A precondition that is malformed or not supported here"),
    "unauthenticated": Kind(401, "The request needs valid credentials"),
    "forbidden": Kind(403, "A permission is missing"),
    "cross-origin": Kind(403, "A web page of another site may not use this API"),
    "route-unknown": Kind(404, "There is no such route"),
    "ledger-unknown": Kind(404, "There is no such ledger"),
    "session-unknown": Kind(404, "The principal has no such open transaction"),
    "table-unknown": Kind(404, "There is no such table"),
    "not-found": Kind(404, "There is no such document or revision"),
    "upload-unknown": Kind(404, "The principal has no such upload"),
    "block-unknown": Kind(404, "There is no such block"),
    "checkpoint-unknown": Kind(404, "There is no such checkpoint"),
    "token-unknown": Kind(404, "There is no such token"),
    "grant-unknown": Kind(404, "There is no such grant"),
    "member-unknown": Kind(404, "There is no such member of the cluster"),
    "member-removed": Kind(404, "The member was removed from the cluster"),
    "index-unknown": Kind(404, "There is no such index"),
    "tile-unknown": Kind(404, "There is no such tile"),
    "method-not-allowed": Kind(405, "The route does not support this method"),
    "deletion-protected": Kind(409, "The ledger is protected against deletion"),
    "condition-failed": Kind(409, "A condition failed, or what the transaction read has changed"),
    "unique-violation": Kind(409, "Another document has the values of a unique index"),
    "write-once": Kind(409, "The table is write-once"),
    "index-exists": Kind(409, "The table has another index of this name"),
    "index-building": Kind(409, "The index is still being built"),
    "index-not-provable": Kind(409, "The index is an ordinary one, or its build has failed"),
    "index-limit": Kind(409, "The table has the maximum number of indexes"),
    "read-too-old": Kind(409, "Too much has changed since the transaction's reads to check them"),
    "ledger-replaced": Kind(409, "Another ledger has this name now"),
    "position-lost": Kind(409, "The cluster was recovered without the last change that was received"),
    "key-statement-refused": Kind(409, "The statement about keys is not allowed"),
    "erasure-not-allowed": Kind(403, "This cluster does not allow erasure"),
    "system-ledger": Kind(403, "This ledger belongs to the cluster"),
    "ledger-time-ahead": Kind(409, "A wrong clock has put the ledger's time ahead"),
    "time-not-ahead": Kind(409, "The ledger's time needs no correction"),
    "time-corrections-limit": Kind(409, "The ledger's time has had the maximum number of corrections"),
    "import-refused": Kind(409, "The blocks do not continue the ledger, or are invalid"),
    "ledger-importing": Kind(409, "The ledger is being imported"),
    "ledger-read-only": Kind(409, "The ledger has moved to another cluster"),
    "move-refused": Kind(409, "The move of the ledger cannot take this step"),
    "already-committed": Kind(409, "An earlier request has committed the statement; its rows are not kept"),
    "upload-incomplete": Kind(409, "The upload lacks chunks"),
    "upload-committed": Kind(409, "Another request has committed the upload"),
    "attachment-limit": Kind(409, "The document has the maximum number of files"),
    "already-erased": Kind(409, "Everything requested is already erased"),
    "retained": Kind(409, "The contents are kept until their retention is over"),
    "held": Kind(409, "The contents are on hold"),
    "hold-unknown": Kind(404, "There is no such hold"),
    "rule-refused": Kind(409, "The rule is not allowed, or lacks signatures"),
    "approval-unknown": Kind(404, "No such request waits for approvals"),
    "approval-limit": Kind(409, "Too many requests wait for approvals"),
    "approval-not-needed": Kind(409, "No rule requires approvals for this"),
    "approval-not-yours": Kind(
        403, "Only its sender or an administrator can withdraw a request for approvals"
    ),
    "approval-required": Kind(409, "The table's rules require signatures of approvers"),
    "signature-invalid": Kind(409, "A signature is not for this write, or is no longer valid"),
    "quota-exceeded": Kind(409, "The write would exceed the ledger's quota"),
    "ledger-limit": Kind(409, "The cluster has the maximum number of ledgers"),
    "table-limit": Kind(409, "The ledger has the maximum number of tables"),
    "access-refused": Kind(409, "The change of access is not allowed"),
    "member-exists": Kind(409, "Another member has this id"),
    "member-retired": Kind(409, "The id belonged to a member that was removed, and is never used again"),
    "member-is-standby": Kind(409, "The member is a standby, which never votes or leads"),
    "address-in-use": Kind(409, "Another member has this address"),
    "other-cluster": Kind(409, "The node has the data of another cluster"),
    "too-many-members": Kind(409, "The cluster has the maximum number of members"),
    "last-voter": Kind(409, "The last voter of a cluster cannot be removed"),
    "member-not-caught-up": Kind(409, "A member has not caught up yet"),
    "quorum-at-risk": Kind(409, "Too few reachable voters would be left"),
    "cosigners-unknown": Kind(409, "Some of the requested cosigners no longer sign here"),
    "replicas-disagree": Kind(409, "Replicas give different answers to the query"),
    "archiver-refused": Kind(409, "Another destination is registered, or the registration was ended"),
    "archiver-unknown": Kind(409, "No archiver is registered with this chain"),
    "archive-gap": Kind(409, "The log lacks the end of the archive"),
    "upgrade-incomplete": Kind(409, "Some nodes have a version that does not support the request"),
    "change-in-progress": Kind(409, "Another membership change is in progress", True),
    "gone": Kind(410, "The document was deleted; its history stays readable"),
    "erased": Kind(410, "The content was erased"),
    "session-expired": Kind(410, "The transaction was idle for too long; nothing was written"),
    "table-dropped": Kind(410, "The table was dropped; its history stays readable"),
    "version-mismatch": Kind(412, "The document is at another version"),
    "body-too-large": Kind(413, "The body is larger than allowed"),
    "unsupported-encoding": Kind(415, "The encoding of the body is not supported"),
    "invalid-field": Kind(422, "A member of the body with a wrong value"),
    "constraint-violation": Kind(422, "A document does not obey the declaration of its table"),
    "index-value-too-large": Kind(422, "A document's values are too large for an index"),
    "attachment-too-large": Kind(422, "The file is larger than allowed"),
    "upload-mismatch": Kind(422, "The chunks are not those of the announced file"),
    "erasure-too-large": Kind(422, "The erasure is larger than allowed"),
    "query-invalid": Kind(422, "The query is invalid, or does not fit the data"),
    "query-too-large": Kind(422, "The query exceeds a limit of the node"),
    "transaction-too-large": Kind(422, "The transaction reads or writes too much"),
    "unsupported": Kind(422, "This server does not support the request"),
    "idempotency-key-reused": Kind(422, "The Idempotency-Key belongs to another request"),
    "idempotency-key-expired": Kind(422, "The Idempotency-Key has expired"),
    "rate-limited": Kind(429, "The principal sends too many requests", True),
    "internal-error": Kind(500, "The server failed"),
    "not-a-member": Kind(503, "This node is not a member of a cluster", True),
    "not-counted": Kind(503, "This node does not count towards the majority yet", True),
    "no-margin": Kind(503, "Stopping another voter would cost the cluster its majority", True),
    "leader-not-ready": Kind(503, "The leader was elected a moment ago and is not ready yet", True),
    "transfer-failed": Kind(503, "The leadership could not be transferred", True),
    "no-leader": Kind(503, "The cluster has no leader right now", True),
    "stream-gap": Kind(503, "Earlier lines of the stream were not committed", True),
    "clock-off": Kind(503, "The leader's clock cannot be trusted", True),
    "outcome-unknown": Kind(503, "It is not known whether this was committed", True),
    "overloaded": Kind(503, "The server is overloaded", True),
    "session-limit": Kind(503, "Too many transactions are open", True),
    "stream-limit": Kind(503, "This node serves too many streams", True),
    "not-caught-up": Kind(503, "This node has not applied the block yet", True),
    "check-incomplete": Kind(503, "The contents are still being checked", True),
    "not-sealed": Kind(503, "No seal covers this yet, so it cannot be proved", True),
    "not-cosigned": Kind(503, "Not enough cosigners have signed yet", True),
    "backup-running": Kind(503, "Another backup of this node is running", True),
    "read-log-failed": Kind(503, "The read must be logged, and the log cannot be written", True),
    "disk-space-short": Kind(503, "Too little disk space is free", True),
    "log-key-missing": Kind(503, "This node lacks the log's current signing key", True),
    "provider-unreachable": Kind(503, "This node cannot reach the sign-in provider", True),
    "split-view": Kind(503, "A replica has cosigned another history than this node's", True),
    "starting": Kind(503, "The node is starting", True),
    "shutting-down": Kind(503, "The server is shutting down", True),
}


class ProblemDocument(msgspec.Struct, kw_only=True, omit_defaults=True, rename={"kind": "type"}):
    """The body of every error (RFC 9457, section 3.1, with additional members)."""

    kind: Annotated[str, Meta(pattern="^urn:stele:problem:[a-z0-9-]+$")]
    title: str
    status: Annotated[int, Meta(ge=400, le=599)]
    detail: str
    retryable: bool
    request_id: str | UnsetType = UNSET
    field: str | UnsetType = UNSET
    limit: int | UnsetType = UNSET
    leader: str | UnsetType = UNSET
    tx: str | UnsetType = UNSET
    current_version: int | UnsetType = UNSET
    condition: int | UnsetType = UNSET
    proof: Annotated[msgspec.Raw | UnsetType, Meta(extra_json_schema={"type": "object"})] = UNSET
    erasure: int | UnsetType = UNSET
    read_seq: int | UnsetType = UNSET
    server_time: str | UnsetType = UNSET
    permission: str | UnsetType = UNSET
    kept_seq: int | UnsetType = UNSET
    rule: str | UnsetType = UNSET
    may_have_happened: bool | UnsetType = UNSET
    sqlstate: str | UnsetType = UNSET
    position: int | UnsetType = UNSET
    table: str | UnsetType = UNSET
    constraint: str | UnsetType = UNSET
    duplicate: str | UnsetType = UNSET


class Members(TypedDict, total=False):
    """The additional members that some problems have."""

    field: str | UnsetType
    limit: int | UnsetType
    leader: str | UnsetType
    tx: str | UnsetType
    current_version: int | UnsetType
    condition: int | UnsetType
    erasure: int | UnsetType
    server_time: str | UnsetType
    permission: str | UnsetType
    kept_seq: int | UnsetType
    rule: str | UnsetType
    may_have_happened: bool | UnsetType
    sqlstate: str | UnsetType
    position: int | UnsetType
    table: str | UnsetType
    constraint: str | UnsetType
    duplicate: str | UnsetType


_CAVEATS = {
    "ledger-importing": ". Delete it only if you still have the export or the original. If it is the copy of "
    "a move, `stele ledger move --abort` must succeed first; otherwise repeat the move"
}
"""Advice to append to the state machine's error messages, by error type. The messages themselves must stay
the same in all releases of a format.
"""


class Problem(Exception):
    """An error answer. `slug` is a key of CATALOGUE."""

    def __init__(
        self, slug: str, detail: str, *, headers: dict[str, str] | None = None, **members: Unpack[Members]
    ) -> None:
        super().__init__(f"{slug}: {detail}")
        self.slug = slug
        self.kind = CATALOGUE[slug]
        self.detail = detail
        self.members: dict[str, Any] = dict(members)
        self.headers = headers or {}

    def with_proof(self, proof: bytes) -> Problem:
        """Add the proof that the document does not exist."""
        self.members["proof"] = msgspec.Raw(proof)
        return self

    def add_sqlstate(self) -> None:
        """Give the problem of a statement in PostgreSQL's dialect a SQLSTATE, unless it has one."""
        if not self.members.get("sqlstate"):
            self.members["sqlstate"] = sqlstate_of_problem(
                self.slug, self.status, self.members.get("rule") or None
            )

    @property
    def status(self) -> int:
        return self.kind.status

    def document(self, request_id: str | UnsetType = UNSET) -> ProblemDocument:
        return ProblemDocument(
            kind=TYPE_PREFIX + self.slug,
            title=self.kind.title,
            status=self.kind.status,
            # A name in the message may contain a lone surrogate, which JSON cannot represent.
            detail=self.detail.encode("utf-8", "backslashreplace").decode() + _CAVEATS.get(self.slug, ""),
            retryable=self.kind.retryable,
            request_id=request_id,
            **self.members,
        )

    def encoded(self, request_id: str = "") -> bytes:
        """Encode the error as JSON. Omit `request_id` for an error inside a streamed response."""
        return msgspec.json.encode(self.document(request_id or UNSET))


def idempotency_key_refused(what: str) -> Problem:
    """The error for an Idempotency-Key that would not prevent a second execution."""
    detail = (
        f"{what} does not support an Idempotency-Key, and nothing was done: send the request without it, and "
        "if the answer is lost, look at what exists before you repeat it"
    )
    return Problem("invalid-header", detail, field="Idempotency-Key")
