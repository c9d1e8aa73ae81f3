"""Query strings, decoded strictly into the Struct that a route declares.

Unknown and repeated parameters are refused: with a misspelt `as_of_seq`, the answer would show the present.
"""

from __future__ import annotations

import re
from functools import cache
from typing import Annotated, Any, Literal, TypeVar
from urllib.parse import parse_qsl

import msgspec
from msgspec import UNSET, Meta, UnsetType

from node import limits
from node.problems import Problem
from stele.format.names import table_name
from stele.wire.query_time import TIMEOUT_S_MAX
from storage.errors import TableUnknown

QUERY_PARAMETERS_MAX = 16
COSIGNERS_LENGTH_MAX = 4096
"""Characters of the parameter `cosigners`: the 256 keys that a policy may have, with their groups."""

NUMBER_MAX = (1 << 53) - 1
"""The largest integer that every JSON reader keeps exactly (RFC 8259, section 6)."""

Seq = Annotated[int, Meta(ge=0, le=NUMBER_MAX, description="Number of a block, from 0.")]
Size = Annotated[int, Meta(ge=0, le=NUMBER_MAX, description="A number of blocks.")]
Version = Annotated[int, Meta(ge=0, le=NUMBER_MAX, description="Version of a document, from 0.")]
Consistency = Annotated[
    Literal["strong", "snapshot"],
    Meta(
        description=(
            "strong: the latest state, confirmed by the leader. snapshot: what this node has applied."
        )
    ),
]
Limit = Annotated[int, Meta(ge=1, le=limits.PAGE_LIMIT_MAX, description="Rows in a page.")]
Proof = Annotated[bool, Meta(description="Add a proof against a signed checkpoint.")]
Since = Annotated[int, Meta(ge=0, le=NUMBER_MAX, description="Add `extends`, a proof from this tree size.")]
Cosignatures = Annotated[
    int,
    Meta(
        ge=0,
        le=limits.VOTERS_MAX,
        description="Wait a few seconds until this many replicas have cosigned the checkpoint.",
    ),
]
Cosigners = Annotated[
    str,
    Meta(
        max_length=COSIGNERS_LENGTH_MAX,
        description="Wait for the cosignatures of certain keys, of replicas or of outside witnesses that the "
        "nodes ask: the id of a key, or `2(ID,ID,ID)` for any two of three, which may be nested.",
    ),
]
Timeout = Annotated[
    float,
    Meta(
        ge=0,
        le=TIMEOUT_S_MAX,
        description="Seconds that the statement may take in all, instead of 30. Only a query can have "
        "more, up to the node's setting `query_timeout_max_s`. 0 asks for as much as the node allows.",
    ),
]
TableId = Annotated[str, Meta(pattern="^[A-Za-z0-9_][A-Za-z0-9_-]{0,127}@(0|[1-9][0-9]{0,15})$")]
"""A table's name with the block that created it."""

AnyTableId = Annotated[
    TableId,
    Meta(
        description="The id of the table (`cars@1`). It also reaches a dropped table whose name another one "
        "has taken."
    ),
]

Time = Annotated[
    str,
    Meta(
        description="RFC 3339 time, for example 2026-11-23T13:35:31.123456Z.",
        extra_json_schema={"format": "date-time"},
    ),
]


class Query(msgspec.Struct, kw_only=True, forbid_unknown_fields=True, frozen=True):
    """No query parameters; the base of all query Structs."""


class RawQuery(Query, kw_only=True, frozen=True):
    """The query string as text, for a route with repeated parameters."""

    text: str = ""


class LedgerQuery(Query, kw_only=True, frozen=True):
    """Parameters of routes on a ledger.

    A ledger's name may be reused, so clients can also give its id.
    """

    ledger_id: (
        Annotated[
            str,
            Meta(
                pattern="^[0-9a-f]{32}$",
                description="The id that the ledger must have. If another ledger has the name now, the "
                "answer is 409 ledger-replaced. Every answer has the id in `Stele-Ledger-Id`.",
            ),
        ]
        | UnsetType
    ) = UNSET

    @property
    def wanted_ledger(self) -> bytes:
        """The id that the ledger must have; empty for any."""
        return b"" if self.ledger_id is UNSET else bytes.fromhex(self.ledger_id)


class WriteQuery(LedgerQuery, kw_only=True, frozen=True):
    proof: Proof = False
    since: Since = 0
    cosignatures: Cosignatures = 0
    cosigners: Cosigners = ""


class ReadQuery(LedgerQuery, kw_only=True, frozen=True):
    consistency: Consistency = "strong"
    min_seq: (
        Annotated[
            int,
            Meta(
                ge=0,
                le=NUMBER_MAX,
                description="Wait until the node has applied this block. A proof covers it, too.",
            ),
        ]
        | UnsetType
    ) = UNSET


class ViewQuery(ReadQuery, kw_only=True, frozen=True):
    as_of_seq: (
        Annotated[int, Meta(ge=0, le=NUMBER_MAX, description="Show the state after this block.")] | UnsetType
    ) = UNSET
    as_of: Time | UnsetType = UNSET

    @property
    def as_of_time(self) -> str | None:
        # An unescaped plus sign in a query string is decoded as a space (WHATWG URL, section 5.1).
        return None if self.as_of is UNSET else _OFFSET.sub(r"\1+\2", self.as_of)


class TimedQuery(ViewQuery, kw_only=True, frozen=True):
    timeout_s: Timeout | UnsetType = UNSET

    @property
    def asked_timeout_s(self) -> float | None:
        return None if self.timeout_s is UNSET else self.timeout_s


class TableQuery(LedgerQuery, kw_only=True, frozen=True):
    table_id: (
        Annotated[
            TableId,
            Meta(
                description="The id that the table must have (`cars@1`). If another table has the name now, "
                "the answer is 410 table-dropped. Required if the name is another table's label.",
            ),
        ]
        | UnsetType
    ) = UNSET


def table_of(name: str, table_id: str | UnsetType) -> str:
    """Return `table_id` if the request has one, otherwise `name`.

    Raises TableUnknown if the id belongs to a table of another name, on which the sender may have no role.
    """
    if isinstance(table_id, UnsetType):
        return name
    if table_name(table_id) != name:
        raise TableUnknown(table_id)
    return table_id


QueryType = TypeVar("QueryType", bound=Query)

_INTEGER = re.compile(r"-?(?:0|[1-9][0-9]{0,18})")
_FIELD = re.compile(r" - at `\$\.([^`]*)`$")
_UNKNOWN = re.compile(r"unknown field `(.*)`", re.DOTALL)
_MISSING = re.compile(r"missing required field `([^`]*)`")
_OFFSET = re.compile(r"(:[0-9]{2}(?:\.[0-9]+)?) ([0-9]{2}:[0-9]{2})\Z")
_BOUND = re.compile(r"Expected `int` (?:>=|<=) (-?[0-9]+)")
_LENGTH = re.compile(r"of length (?:>=|<=) ([0-9]+)")


def parse_query(kind: type[QueryType], text: str) -> QueryType:
    """Decode a query string. Raises Problem (unknown-parameter, invalid-parameter)."""
    if issubclass(kind, RawQuery):
        return kind(text=text)
    pairs: list[tuple[str, str]] = []
    try:
        if text:
            pairs = parse_qsl(
                text,
                keep_blank_values=True,
                strict_parsing=True,
                errors="strict",
                max_num_fields=QUERY_PARAMETERS_MAX,
            )
    except ValueError as error:
        raise Problem("invalid-parameter", f"the query string cannot be read: {error}") from error
    values = dict(pairs)
    if len(values) != len(pairs):
        names = [name for name, _ in pairs]
        twice = next(name for name in names if names.count(name) > 1)
        raise Problem("invalid-parameter", f"{twice!r} is given twice", field=twice)
    for name, plain in _plain_types(kind).items():
        if name in values:
            _check_text(name, plain, values[name])
    try:
        return msgspec.convert(values, kind, strict=False)
    except msgspec.ValidationError as error:
        raise parameter_problem(error, kind) from error


@cache
def _plain_types(kind: type[Query]) -> dict[str, Any]:
    """Map each field of a query Struct to its plain type, such as int.

    Cached, because msgspec evaluates the annotations at each call.
    """
    return {field.name: _plain_type(field.type) for field in msgspec.structs.fields(kind)}


def _check_text(name: str, kind: Any, text: str) -> None:
    # msgspec's lax mode also accepts 1e2, 5.0 and TRUE.
    if kind is int and not _INTEGER.fullmatch(text):
        raise Problem("invalid-parameter", f"{name!r} must be a whole number", field=name)
    if kind is bool and text not in ("true", "false"):
        raise Problem("invalid-parameter", f"{name!r} must be true or false", field=name)


def _plain_type(kind: Any) -> Any:
    """`Annotated[int, …] | UnsetType` → int."""
    for member in getattr(kind, "__args__", ()):
        if member is not UnsetType:
            return _plain_type(member)
    return kind


def parameter_problem(error: msgspec.ValidationError, kind: type[Query]) -> Problem:
    text = str(error)
    unknown = _UNKNOWN.search(text)
    if unknown:
        known = ", ".join(field.encode_name for field in msgspec.structs.fields(kind)) or "none"
        name = unknown.group(1)
        return Problem("unknown-parameter", f"unknown parameter {name!r} (known: {known})", field=name)
    return _value_problem("invalid-parameter", text)


def field_problem(error: msgspec.ValidationError) -> Problem:
    """The 422 answer for a JSON body without the expected structure."""
    return _value_problem("invalid-field", str(error))


def _value_problem(slug: str, text: str) -> Problem:
    at = _FIELD.search(text)
    what = text if at is None else text[: at.start()]
    named = _UNKNOWN.search(what) or _MISSING.search(what)
    field: str | UnsetType = at.group(1) if at else UNSET
    if named:
        field = f"{field}.{named.group(1)}" if at else named.group(1)
    bound = _BOUND.search(text) or _LENGTH.search(text)
    limit = int(bound.group(1)) if bound else UNSET
    if at and what.startswith("Expected `str` of length <="):
        text = f"`{field}` is too long: it may have at most {limit} characters"
    return Problem(slug, text.replace("`$.", "`"), field=field, limit=limit)
