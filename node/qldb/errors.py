"""Errors in the format of Amazon QLDB. Their name tells drivers whether to retry."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from node.api.edge.answers import WholeAnswer
from node.problems import Problem

STATUSES: Mapping[str, int] = {
    "BadRequestException": 400,
    "InvalidSessionException": 400,
    "OccConflictException": 400,
    "CapacityExceededException": 503,
    "LimitExceededException": 503,
    "RateExceededException": 503,
    "AccessDeniedException": 403,
    "UnrecognizedClientException": 403,
    "InvalidSignatureException": 403,
    "InvalidParameterException": 400,
    "ResourceNotFoundException": 404,
    "ResourceAlreadyExistsException": 409,
    "ResourceInUseException": 409,
    "ResourcePreconditionNotMetException": 412,
}

DENIALS = frozenset(name for name, status in STATUSES.items() if status == 403)

_OF_PROBLEMS = {
    "condition-failed": "OccConflictException",
    "version-mismatch": "OccConflictException",
    "read-too-old": "OccConflictException",
    "session-unknown": "InvalidSessionException",
    "session-limit": "LimitExceededException",
    "rate-limited": "RateExceededException",
    "unauthenticated": "UnrecognizedClientException",
    "forbidden": "AccessDeniedException",
}
"""Maps Stele's error types to QLDB's exception names. Other errors become CapacityExceededException if they
are retryable, else BadRequestException.
"""

OCC_MESSAGE = "Optimistic concurrency control (OCC) failure encountered while committing the transaction"


class QldbError(Exception):
    """An error of QLDB's API. `members` are extra fields of its JSON body, such as ResourceName."""

    def __init__(self, name: str, message: str, **members: str) -> None:
        super().__init__(message)
        self.name = name
        self.message = message
        self.members = members
        self.status = STATUSES[name]

    def answer(self, media_type: str) -> WholeAnswer[Any]:
        # SDKs read the name from the body for the session, and from the header for the control plane.
        body = msgspec.json.encode({"__type": self.name, "Message": self.message, **self.members})
        headers = {"Content-Type": media_type, "x-amzn-ErrorType": self.name}
        return WholeAnswer(body, self.status, headers)


class QuotaReached(QldbError):
    """LimitExceededException for QLDB's control plane: HTTP status 400, whereas the session API uses 503."""

    def __init__(self, message: str) -> None:
        super().__init__("LimitExceededException", message)
        self.status = 400


def error_of(problem: Problem) -> QldbError:
    """Convert a problem of Stele's API to QLDB's error."""
    name = _OF_PROBLEMS.get(problem.slug)
    if name is None:
        name = "CapacityExceededException" if problem.kind.retryable else "BadRequestException"
    message = f"{OCC_MESSAGE}: {problem.detail}" if name == "OccConflictException" else problem.detail
    return QldbError(name, message)
