"""The statements that sort, filter and total a table's page. Values are parameters, and names are quoted."""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated, ClassVar, Literal, NamedTuple

import msgspec

from node import limits
from node.api.edge.parameters import Query
from node.api.edge.route import Call
from node.console.own_api import OwnApi
from node.console.statements import Answer, ask
from node.problems import Problem
from stele.client.queries.changes import quoted
from stele.query.syntax.tokens import PERMISSIVE
from stele.query.values.names import COMMITTED

CONSOLE_SKIPPED_ROWS_MAX = 100_000
"""Rows that a page can skip. A sort keeps them in memory."""

COMPARISONS = {"is": "=", "is not": "<>", "at least": ">=", "at most": "<=", "contains": "LIKE"}

_METADATA = {"_key": "r.metadata.id", "_written_at": "r.metadata.txTime", "_by": "r.metadata.principal"}
_is_number = re.compile(r"-?[0-9]+(\.[0-9]+)?").fullmatch
_Text = Annotated[str, msgspec.Meta(max_length=512)]


class FilterQuery(Query, kw_only=True, frozen=True):
    comparisons: ClassVar = COMPARISONS
    field: _Text = ""
    comparison: Literal["is", "is not", "at least", "at most", "contains"] = "is"
    value: _Text = ""


class TableQuery(FilterQuery, kw_only=True, frozen=True):
    prefix: str = ""
    after: str = ""
    as_of: str = ""
    """The date, time or block as of which to show the table. Default: the present."""
    block: str = ""
    """The number of the block as of which the table is shown, if `as_of` is empty. The API validates it."""
    clock: Literal["", "source"] = ""
    """With "source", a time in `as_of` is PostgreSQL's commit time."""
    sort: _Text = ""
    order: Literal["", "descending"] = ""
    total: _Text = ""
    skip: Annotated[int, msgspec.Meta(ge=0, le=CONSOLE_SKIPPED_ROWS_MAX)] = 0

    @property
    def selects(self) -> bool:
        """Whether the page needs a statement to find its rows."""
        return bool(self.field or self.sort or self.order)

    @property
    def kept(self) -> dict[str, str]:
        """The filter, sort and total parameters to preserve in pagination links."""
        names = ["prefix", "clock", "sort", "order", "total"]
        names += ["field", "comparison", "value"] if self.field else []
        return {name: getattr(self, name) for name in names}


class Total(msgspec.Struct):
    """The total of a field: how many rows match the filter, how many of them have a number, and the sum."""

    matching: int
    numbers: int
    amount: Decimal | None


class Selected(msgspec.Struct):
    id: str
    version: int


class Selection(NamedTuple):
    """Queries the documents that match the filter on a table's page, as of block `seq`.

    For a table mirrored from PostgreSQL, `source_time` selects an earlier state by PostgreSQL's commit time.
    """

    query: TableQuery
    types: Mapping[str, str]
    seq: int
    source_time: str | None

    def revisions(self, table: str) -> tuple[str, list[object]]:
        """The FROM item that reads the table's revisions under the alias `r`, and its parameters."""
        if self.source_time is None:
            return f"{quoted(COMMITTED + table)} AS r", []
        return f"{quoted(COMMITTED + table)} AS OF SOURCE TIME ? AS r", [self.source_time]

    async def page(self, call: Call, api: OwnApi) -> Answer[Selected]:
        """The documents of a page, and one more if another page follows. Raises Refused, Problem."""
        source, parameters = self._matching(call.names[1])
        field, direction = self.query.sort or "_key", "DESC" if self.query.order else "ASC"
        order, hint = f"{_path(field)} {direction}", ""
        if field != "_key":
            order += " NULLS LAST, r.metadata.id"
        if field not in self.types and field not in _METADATA:
            # Numbers come first, by value, also if they are stored as texts. Other values follow.
            order, hint = f"CAST({_path(field)} AS DECIMAL) {direction} NULLS LAST, {order}", PERMISSIVE
            if self.query.field:  # The hint would also let the filter skip values of a wrong type.
                counted = f"SELECT VALUE COUNT(*) FROM {source}"  # noqa: S608
                await ask(call, api, int, counted, parameters, as_of_seq=self.seq)
        text = (
            f"{hint}SELECT r.metadata.id, r.metadata.version FROM {source} ORDER BY {order} LIMIT ? OFFSET ?"  # noqa: S608
        )
        parameters += [limits.CONSOLE_PAGE_ROWS + 1, self.query.skip]
        return await ask(call, api, Selected, text, parameters, as_of_seq=self.seq)

    async def total(self, call: Call, api: OwnApi) -> Total:
        """Count all matching documents, and sum their chosen field exactly. Raises Refused, Problem."""
        source, parameters = self._matching(call.names[1])
        number = f"CAST({_path(self.query.total)} AS DECIMAL)"
        sums = f"COUNT(*) AS matching, COUNT({number}) AS numbers, CAST(SUM({number}) AS STRING) AS amount"
        text = f"SELECT {sums} FROM {source}"  # noqa: S608
        return (await ask(call, api, Total, text, parameters, as_of_seq=self.seq)).rows[0]

    def _matching(self, table: str) -> tuple[str, list[object]]:
        """FROM and WHERE for the matching documents that are not erased, with their parameters."""
        source, parameters = self.revisions(table)
        conditions, query = ["r.erased IS MISSING"], self.query
        if query.prefix:
            conditions.append("r.metadata.id LIKE ? ESCAPE '!'")
            parameters.append(f"{_escaped(query.prefix)}%")
        if query.field:
            kinds = {**self.types, "_key": "STRING", "_written_at": "TIMESTAMP", "_by": "STRING"}
            condition, value = condition_of(query, kinds.get(query.field))
            conditions.append(condition.format(_path(query.field)))
            parameters += [value] * condition.count("?")
        return f"{source} WHERE {' AND '.join(conditions)}", parameters


def _path(field: str) -> str:
    return _METADATA.get(field) or f"r.data.{quoted(field)}"


def condition_of(query: FilterQuery, kind: str | None) -> tuple[str, str]:
    """Translate a filter to (WHERE condition with {0} for the field, value for every `?`). Raises Problem."""
    operator, value = COMPARISONS[query.comparison], query.value
    if operator == "LIKE":
        return "LOWER(CAST({0} AS STRING)) LIKE LOWER(?) ESCAPE '!'", f"%{_escaped(value)}%"
    cast = "DECIMAL" if _is_number(value) else "BOOL" if value in ("true", "false") else None
    if kind is None and operator in ("=", "<>"):
        # An undeclared field may have the value as a text, too. Values of other types differ from it.
        readings = ["?", f"CAST(? AS {cast})"] if cast else ["?"]
        is_equal = " OR ".join(f"{{0}} IS NOT DISTINCT FROM {each}" for each in readings)
        return f"({is_equal})" if operator == "=" else f"({{0}} IS NOT NULL AND NOT ({is_equal}))", value
    if kind is None and cast:
        return f"CAST({{0}} AS {cast}) {operator} CAST(? AS {cast})", value
    if kind in (None, "STRING"):
        return f"{{0}} {operator} ?", value
    try:
        return f"{{0}} {operator} CAST(? AS {'DECIMAL' if kind == 'INT' else kind})", _typed(value, kind)
    except (ValueError, OverflowError) as error:
        detail = f"“{value}” cannot be compared with {query.field}, which has the type {kind}."
        raise Problem("invalid-parameter", detail, field="value") from error


def _typed(text: str, kind: str | None) -> str:
    """Validate and normalize a filter's value for a CAST to the type `kind`.

    Raises ValueError for an invalid value, so that the message can name the form's field.
    """
    text = text.strip()
    if kind == "DATE":
        return date.fromisoformat(text).isoformat()
    if kind == "TIMESTAMP":
        moment = datetime.fromisoformat(text)
        return moment.replace(tzinfo=moment.tzinfo or UTC).isoformat()
    is_figure = kind in ("INT", "DECIMAL", "FLOAT") and _is_number(text)
    if is_figure or (kind == "BOOL" and text in ("true", "false")):
        return text
    raise ValueError(text)


def _escaped(text: str) -> str:
    return re.sub("[!%_]", r"!\g<0>", text)
