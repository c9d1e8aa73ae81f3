"""Responses to statements in PostgreSQL's dialect, and the SQLSTATEs of problems."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from stele.wire.members import Count, Omitted, ReadSeq, Response

DIALECT: Final = "postgres"

DEFAULT_ZONE: Final = "UTC"
"""The default `time_zone`. Requests and receipts omit it, as older nodes and verifiers reject that field."""
DEFAULT_STYLE: Final = "postgres"
"""The default `interval_style`, which is omitted likewise."""

USER_HEADER: Final = "Stele-User"
"""The HTTP header with an unauthenticated client's percent-encoded `current_user`."""

NOW_HEADER: Final = "Stele-Now"
"""The header that fixes now() across several requests, in microseconds since 1970."""

WAITS_HEADER: Final = "Stele-Waits"
"""The header with which a gateway asks for locks on rows. Its value is the JSON of Waits."""

SERIALIZATION_FAILURE: Final = "40001"
"""Nothing was written, and running the transaction again may help."""

OUTCOME_UNKNOWN: Final = "08007"
"""The write may have been committed. Not 40003, because programs retry after the whole class 40."""

LOCK_NOT_AVAILABLE: Final = "55P03"
QUERY_CANCELED: Final = "57014"
PARTLY_COMMITTED: Final = "25000"
IN_TRANSACTION: Final = "25001"

PAGE_RULE: Final = "page"
"""The `rule` field of a query-too-large error if the query would succeed with streamed rows."""


class Column(Response, frozen=True):
    """A column of a result. `type` and `modifier` are as PostgreSQL's `typname` and `atttypmod`."""

    name: str
    type: str
    modifier: int = -1


class Description(Response, frozen=True):
    """What a statement takes and returns.

    `command` is its tag without numbers, such as SELECT or CREATE TABLE. `parameters` are names of types.
    """

    command: str
    parameters: tuple[str, ...]
    columns: tuple[Column, ...]


class LastNumbers(Response, frozen=True):
    """The latest numbers that a session has taken from counters, for currval and lastval.

    `current` maps `table.column` to a number. `last` is the key of the latest one.
    """

    current: dict[str, str]
    last: str


class Waits(Response, frozen=True):
    """`timeout_s` is lock_timeout. With `keeps_snapshot`, only writes and locks move a transaction."""

    timeout_s: float | None = None
    keeps_snapshot: bool = False


class TextRows(Response, frozen=True):
    """The rows of a statement in PostgreSQL's dialect, with values in PostgreSQL's text format.

    `tag` is PostgreSQL's command tag. `numbers` has the numbers that the statement has taken from counters;
    it is empty if they are unknown. The other members are as in QueryRows.
    """

    columns: tuple[Column, ...]
    rows: list[list[str | None]]
    tag: str
    read_seq: ReadSeq
    warnings: Omitted[tuple[str, ...]] = ()
    erased: Omitted[Count | None] = None
    numbers: Omitted[LastNumbers | None] = None


def dialect_members(
    parameter_types: Sequence[str | None], time_zone: str, interval_style: str
) -> dict[str, Any]:
    """The JSON fields that give a statement's dialect and its options in a request or receipt."""
    types = {"parameter_types": [*parameter_types]} if parameter_types else {}
    zone = {} if time_zone == DEFAULT_ZONE else {"time_zone": time_zone}
    style = {} if interval_style == DEFAULT_STYLE else {"interval_style": interval_style}
    return {"dialect": DIALECT, **types, **zone, **style}


def command_tag(command: str, rows: int) -> str:
    """PostgreSQL's tag for a command that has returned or changed so many rows."""
    if command == "INSERT":
        return f"INSERT 0 {rows}"
    return f"{command} {rows}" if command in ("SELECT", "UPDATE", "DELETE") else command


_SLUGS_OF_SQLSTATE = {
    OUTCOME_UNKNOWN: "outcome-unknown already-committed",
    "0A000": "unsupported upgrade-incomplete route-unknown",
    "22021": "invalid-utf8",
    "22023": "as-of-in-future block-unknown not-found invalid-field invalid-parameter",
    "23505": "unique-violation",
    "25006": "ledger-read-only system-ledger",
    "28P01": "unauthenticated",
    "3D000": "ledger-unknown ledger-replaced",
    SERIALIZATION_FAILURE: "condition-failed read-too-old version-mismatch session-unknown session-expired",
    "42501": "forbidden write-once approval-required signature-invalid held retained",
    "42601": "query-invalid",
    "42602": "invalid-name",
    "42704": "index-unknown",
    "42P01": "table-unknown table-dropped",
    "42P07": "table-exists index-exists",
    "53000": "overloaded rate-limited session-limit stream-limit",
    "53100": "disk-space-short quota-exceeded",
    "54000": "query-too-large transaction-too-large body-too-large index-value-too-large table-limit "
    "index-limit nesting-too-deep",
    "55000": "rule-refused index-building check-incomplete ledger-importing ledger-time-ahead "
    "cosigners-unknown",
    QUERY_CANCELED: "client-gone",
    "XX001": "replicas-disagree split-view",
}
_OF_SLUG = {slug: state for state, slugs in _SLUGS_OF_SQLSTATE.items() for slug in slugs.split()}
_OF_RULE = {
    "not-null": "23502",
    "references": "23503",
    "key": "23505",
    "primary-key": "23502",
    "type": "22000",
    "value": "22000",
    "closed": "42703",
}


def sqlstate_of_problem(slug: str, status: int, rule: str | None) -> str:
    """Map an API error to a SQLSTATE. The fallback for errors that carry no specific SQLSTATE."""
    if slug == "constraint-violation":
        return _OF_RULE.get(rule or "", "23514")  # Other rules are the names of checks.
    if slug == "query-invalid" and rule is not None and rule in _OF_RULE:
        return _OF_RULE[rule]
    return _OF_SLUG.get(slug) or ("57P03" if status in (502, 503, 504) else "XX000")
