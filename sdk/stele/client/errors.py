"""The client's exceptions. All of them derive from SteleError.

An error reported by the server carries its problem document (RFC 9457). `error_of` chooses the class
from the problem's type, or from the HTTP status for a type that this version does not know.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from stele.wire.errors import PROBLEM_PREFIX as PROBLEM_PREFIX
from stele.wire.errors import FolderUnusable as FolderUnusable
from stele.wire.errors import Invalid as Invalid
from stele.wire.errors import NotProvable as NotProvable
from stele.wire.errors import Problem as Problem
from stele.wire.errors import ServerFailed as ServerFailed
from stele.wire.errors import SteleError as SteleError

if TYPE_CHECKING:
    from stele.wire.transactions import Committed, Written

FOREIGN_SLUG_PREFIX = "http-"
"""Prefix of the error code (slug) for HTTP errors that are not in Stele's format, as in `http-502`."""


class ConstraintViolation(Invalid):
    """A document does not obey the declaration of its table. Nothing was written.

    `field` is a path such as `legs[1].amount`. `rule` is "type", "not-null", "closed" or the name of a check.
    """

    def __init__(self, message: str, *, problem: Problem | None = None) -> None:
        super().__init__(message, problem=problem)
        self.field = None if problem is None else problem.field
        self.rule = None if problem is None else problem.rule


class UncheckedReadWarning(Invalid, UserWarning):
    """A write names reads that it depends on, and no condition checks them. Nothing was written.

    Despite its name, it is always raised.
    """

    code = "unchecked-read"

    def __init__(
        self, message: str = "no condition checks the reads", *, problem: Problem | None = None
    ) -> None:
        super().__init__(message, problem=problem)


class WritesFailed(SteleError):
    """Some transactions of `write_many` have failed. The others are committed, so do not repeat the call.

    `outcomes` has, in order, each transaction's Committed, or the error that `write` would raise, with its
    `idempotency_key`.
    """

    code = "writes-failed"
    outcomes: list[Committed | SteleError]


class Unauthenticated(SteleError):
    """The cluster has access control, and the client sent no valid API token."""

    awaits_renewal = False
    """Whether the token has expired, and came from a function or file that may give a new one later."""


class Forbidden(SteleError):
    """The principal lacks a permission, which problem.permission names."""


class NotFound(SteleError):
    """No such ledger, table, document, version, block or transaction.

    `read_seq` is the block as of which it was missing, or None. A transaction can rely on the absence: see
    Ledger.write.
    """

    def __init__(self, message: str, *, problem: Problem | None = None) -> None:
        super().__init__(message, problem=problem)
        self.read_seq = None if problem is None else problem.read_seq


class Gone(NotFound):
    """The document or table existed and was deleted, erased or dropped."""


class Conflict(SteleError):
    """The request conflicts with the state of the ledger."""


class VersionMismatch(Conflict):
    """if_version or if_absent did not hold.

    `problem.current_version` is the present version, or None if there is no document.
    """


class ConditionFailed(Conflict):
    """A condition of a transaction did not hold, or its reads are too old to check.

    `problem.condition` is the condition's index. Read again and repeat the transaction.
    """


class UniqueViolation(Conflict):
    """Another document has the same values in a unique index."""


class WriteOnceViolation(Conflict):
    """A write-once table's documents cannot be changed or deleted, and that rule cannot be removed."""


class TransactionEnded(Conflict):
    """The transaction expired, or its leader was replaced. Nothing was written.

    Start it again, as Ledger.transact does.
    """


class IdempotencyKeyReused(Conflict):
    """The same Idempotency-Key was used earlier for a different request."""


class CommittedEarlier(IdempotencyKeyReused):
    """`transact` has committed with this key before, and the function did not reproduce that result.

    Nothing was written again. `committed` has the block and the revisions of the first commit.
    """

    committed: Committed


class IdempotencyKeyExpired(Conflict):
    """The Idempotency-Key has expired. An earlier request with it may have been carried out.

    Check whether it was. If not, send the request with a new key. If the key is new, correct the client's
    clock; if the nodes' clocks were ahead, give an `idempotency_key` that does not expire.
    """


class AlreadyCommitted(Conflict):
    """An earlier attempt has committed this statement, and its rows of RETURNING are not kept.

    Read the documents instead of repeating it. `problem.tx` is the transaction's id.
    """


class TransactionCommitted(Conflict):
    """A transaction was used after its commit. Do not repeat it.

    `committed` has the block and the revisions, or is None if the transaction had no writes.
    """

    code = "transaction-committed"
    committed: Committed | None = None


class OwnWriteConflict(Conflict):
    """The function of `transact` wrote outside its transaction, and must not do so again.

    The outside write stays, and the transaction was not committed. Do not repeat the call.
    """

    code = "own-write-conflict"


class WitnessAhead(Conflict):
    """A witness has already cosigned a larger checkpoint of the log."""


class LedgerReplaced(Conflict):
    """The ledger was deleted, and another one has its name now.

    Client.ledger(name) opens the new one.
    """


class LedgerReadOnly(Conflict):
    """The ledger has moved to another cluster. Repeat the write there, with the same `idempotency_key`."""


class PositionLost(Conflict):
    """The cluster was recovered without the last change that the consumer received.

    Undo what you did because of changes after block `kept_seq`, then begin with `from_seq=kept_seq + 1`.
    """

    def __init__(self, message: str, *, problem: Problem | None = None) -> None:
        super().__init__(message, problem=problem)
        self.kept_seq = -1 if problem is None or problem.kept_seq is None else problem.kept_seq


class DeletionProtected(Conflict):
    """The ledger cannot be deleted until its deletion protection is switched off."""


class Unavailable(SteleError):
    """No node could serve the request in time.

    Nothing was written, except as a subclass states.
    """

    @property
    def retryable(self) -> bool:
        return True


class OutcomeUnknown(Unavailable):
    """The write may or may not have been committed.

    If `idempotency_key` is not None, repeat the call with that key. Otherwise a repeat could write twice:
    get the outcome from Ledger.transaction(tx), or read the ledger. `tx` is the transaction's id, if known.
    """

    def __init__(self, message: str, *, problem: Problem | None = None, retryable: bool = True) -> None:
        super().__init__(message, problem=problem)
        self.tx = None if problem is None else problem.tx
        self.may_have_happened = True
        self._retryable = retryable

    @property
    def retryable(self) -> bool:
        """False if a repeat would fail in the same way, or could write twice."""
        return self._retryable

    @retryable.setter
    def retryable(self, value: bool) -> None:
        self._retryable = value


class WriteUnverified(SteleError):
    """A write with `verify=True` was committed, but its proof could not be had or checked.

    `written` is the unverified result, and `__cause__` the reason. The same call with the error's
    `idempotency_key` verifies the write, and does not write twice.
    """

    code = "write-unverified"
    written: Written | Committed | None = None


class VerificationFailed(SteleError):
    """The answer does not follow from a trusted checkpoint. Do not use it.

    `remembered` and `seen` are the two signed notes that contradict each other, if there are two.
    Keep them: together they are evidence. The message says how they differ.

    After a write with `verify=True`, `written` is what the server has acknowledged. Do not repeat the write.
    """

    written: Written | Committed | None = None

    def __init__(self, message: str, *, remembered: str | None = None, seen: str | None = None) -> None:
        if remembered is not None and seen is not None:
            message += f" ({_differences(remembered, seen)})"
        super().__init__(message)
        self.remembered = remembered
        self.seen = seen


def _differences(remembered: str, seen: str) -> str:
    """The lines of two checkpoints' texts that are not the same."""
    pairs = zip(("origin", "size", "root"), remembered.split("\n"), seen.split("\n"), strict=False)
    different = [f"{name} {old[:128]}, now {new[:128]}" for name, old, new in pairs if old != new]
    return f"remembered: {'; '.join(different)}" if different else "the same tree with other signatures"


class SplitView(VerificationFailed):
    """Two signed checkpoints that cannot belong to one append-only journal."""


class Rollback(VerificationFailed):
    """The server answered from an older state than it has signed and shown before."""


class ClientOutdated(SteleError):
    """The journal has a record of a newer version. Nothing was verified: upgrade the client."""

    code = "client-outdated"


class NotTrusted(VerificationFailed):
    """The ledger has no trusted key, or the server shows another key than before."""


class MemoryDamaged(SteleError):
    """The file of remembered checkpoints cannot be read.

    It is never overwritten automatically.
    """


_CLASS_OF_SLUG: dict[str, type[SteleError]] = {
    "erasure-not-allowed": Conflict,
    "version-mismatch": VersionMismatch,
    "condition-failed": ConditionFailed,
    "constraint-violation": ConstraintViolation,
    "unique-violation": UniqueViolation,
    "write-once": WriteOnceViolation,
    "read-too-old": ConditionFailed,
    "session-unknown": TransactionEnded,
    "session-expired": TransactionEnded,
    "idempotency-key-reused": IdempotencyKeyReused,
    "idempotency-key-expired": IdempotencyKeyExpired,
    "already-committed": AlreadyCommitted,
    "deletion-protected": DeletionProtected,
    "ledger-replaced": LedgerReplaced,
    "ledger-read-only": LedgerReadOnly,
    "position-lost": PositionLost,
    "forbidden": Forbidden,
    "outcome-unknown": OutcomeUnknown,
    "no-leader": Unavailable,
    "transfer-failed": Unavailable,
    # These say nothing of the ledger: a proxy's page, or a node of another version.
    "route-unknown": ServerFailed,
    **{f"{FOREIGN_SLUG_PREFIX}{status}": ServerFailed for status in (404, 409, 410, 412)},
}

_CLASS_OF_STATUS: dict[int, type[SteleError]] = {
    401: Unauthenticated,
    404: NotFound,
    410: Gone,
    409: Conflict,
    412: VersionMismatch,
    429: Unavailable,
    502: Unavailable,
    503: Unavailable,
    504: Unavailable,
}


def error_of(problem: Problem) -> SteleError:
    """The typed error for a problem the server sent."""
    kind = _CLASS_OF_SLUG.get(problem.slug) or _CLASS_OF_STATUS.get(problem.status)
    if kind is None:
        kind = Invalid if 400 <= problem.status < 500 else ServerFailed
    message = problem.detail or problem.title or problem.slug
    if _may_be_too_old(problem):
        message += "; the node may be too old for this client: upgrade all nodes first"
    return kind(message, problem=problem)


def _may_be_too_old(problem: Problem) -> bool:
    """Whether the node does not know a route, a query parameter or a member of the request's body."""
    if problem.slug == "invalid-field":  # Only the text tells an unknown member from a wrong value.
        return "contains unknown field" in problem.detail
    return problem.slug in ("route-unknown", "unknown-parameter")


def parse_problem(status: int, body: bytes, request_id: str) -> Problem:
    """Parse the problem in an error response.

    For any other body, make one from the status. Proxies answer with pages of their own.
    """
    try:
        problem = msgspec.json.decode(body, type=Problem)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        problem = Problem("")
    if problem.type.startswith(PROBLEM_PREFIX):
        return problem
    return Problem(
        type=f"{PROBLEM_PREFIX}{FOREIGN_SLUG_PREFIX}{status}",
        status=status,
        detail=problem.detail or f"the server answered with HTTP status {status} and no problem document",
        retryable=status in {429, 502, 503, 504},
        request_id=request_id,
    )


def counted(number: int, noun: str) -> str:
    """A number and its noun for a message: "1 document", "2 documents"."""
    return f"{number} {noun}{'' if number == 1 else 's'}"
