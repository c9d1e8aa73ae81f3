"""HTTP problem documents, and the exceptions that the client and receipt verification share."""

from __future__ import annotations

from typing import Any

from stele.wire.results import HidesProof

PROBLEM_PREFIX = "urn:stele:problem:"


class Problem(HidesProof, frozen=True, omit_defaults=True):
    """A problem+json body (RFC 9457) as the server sends it."""

    type: str
    title: str = ""
    status: int = 0
    detail: str = ""
    retryable: bool = False
    request_id: str = ""
    field: str | None = None
    limit: int | float | None = None
    leader: str | None = None
    tx: str | None = None
    current_version: int | None = None
    condition: int | None = None
    proof: dict[str, Any] | None = None
    erasure: int | None = None
    read_seq: int | None = None
    server_time: str | None = None
    permission: str | None = None
    kept_seq: int | None = None
    rule: str | None = None
    may_have_happened: bool = False
    sqlstate: str | None = None
    position: int | None = None
    table: str | None = None
    constraint: str | None = None
    duplicate: str | None = None

    @property
    def slug(self) -> str:
        """The last part of the type, for example "version-mismatch"."""
        return self.type.removeprefix(PROBLEM_PREFIX)


class SteleError(Exception):
    """Base of all errors that this package raises.

    `problem` is the server's problem document, or None for an error found by the client.
    `idempotency_key` is the key the write was sent with. If it is not None, repeating the call with this key
    settles an unknown outcome without writing twice. `ledger_id` is the id of the ledger that the answer was
    about. `may_have_happened`: the call has written something, or may have, although it failed.
    """

    def __init__(self, message: str, *, problem: Problem | None = None) -> None:
        super().__init__(message)
        self.problem = problem
        self.idempotency_key: str | None = None
        self.ledger_id: str | None = None
        self.may_have_happened = problem is not None and problem.may_have_happened

    @property
    def slug(self) -> str | None:
        """The slug of the server's problem, if there is one."""
        return None if self.problem is None else self.problem.slug

    @property
    def retryable(self) -> bool:
        """Whether the same request may succeed later."""
        return self.problem is not None and self.problem.retryable


class Invalid(SteleError):
    """A malformed name, document or parameter, or a size over its limit. Do not retry."""


class NotProvable(Invalid):
    """The answer to a query cannot be proved complete.

    `code` is "index-missing", "index-building", "fields-undeclared", "past", "too-large" or "unsupported".
    `missing_index` is the CREATE PROVABLE INDEX statement that the query needs, if any.
    """

    def __init__(self, message: str, *, code: str = "unsupported", missing_index: str | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.missing_index = missing_index


class FolderUnusable(SteleError):
    """The folder of a local ledger cannot be opened, or was deleted."""

    code = "folder-unusable"


class ServerFailed(SteleError):
    """The server reported an internal error, or sent a malformed answer."""
