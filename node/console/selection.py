"""The statements that sort, filter and total a table's page. Values are parameters, and names are quoted."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Annotated, Literal

import msgspec

from node.api.edge.route import Call
from node.console.filters import (
    NAME,
    NUMBER,
    NUMBERS,
    NUMERIC_TYPES,
    Filter,
    FilterQuery,
    Text,
    like_pattern,
    read_filter,
)
from node.console.own_api import OwnApi
from node.console.similar_names import similar_name
from node.console.statements import Answer, ask
from node.console.unfit_values import Searched, check_values
from node.problems import Problem
from stele.client.queries.changes import quoted
from stele.query.syntax.tokens import PERMISSIVE
from stele.query.values.names import COMMITTED
from stele.rules.declaration import Enum
from stele.rules.initial_values import initial_values
from stele.rules.sql import NO_SQL, Sql
from stele.wire.ledgers import TableInfo

CONSOLE_SKIPPED_ROWS_MAX = 100_000
"""Rows that a page can skip. A sort keeps them in memory."""

CONSOLE_SAMPLED_DOCUMENTS = 200
"""Documents whose fields are suggested in place of an unknown field."""

NARROWING = (
    "Give a prefix of the keys, or filter by a declared field that has an index (a text in double quotes)"
)

_METADATA = {
    "_key": "r.metadata.id",
    "_written_at": "r.metadata.txTime",
    "_by": "r.metadata.principal",
    "_version": "r.metadata.version",
}
_METADATA_TYPES = {"_key": NAME, "_written_at": "TIMESTAMP", "_by": NAME, "_version": "INT"}
_NAMES_LISTED_MAX = 20
_UNORDERED_TEXTS = ("interval", "inet", "cidr")
"""Types whose stored texts do not have the order of their values."""


class TableQuery(FilterQuery, kw_only=True, frozen=True):
    prefix: str = ""
    after: str = ""
    as_of: str = ""
    """The date, time or block as of which to show the table. Default: the present."""
    block: str = ""
    """The number of the block as of which the table is shown, if `as_of` is empty. The API validates it."""
    clock: Literal["", "source"] = ""
    """With "source", a time in `as_of` is PostgreSQL's commit time."""
    sort: Text = ""
    order: Literal["", "descending"] = ""
    total: Text = ""
    skip: Annotated[int, msgspec.Meta(ge=0, le=CONSOLE_SKIPPED_ROWS_MAX)] = 0

    @property
    def selects(self) -> bool:
        """Whether the page needs a statement to find its rows."""
        return bool(self.field or self.value.strip() or self.sort or self.order)

    @property
    def is_pinned(self) -> bool:
        """Whether this is a later page of the present, which reads the block of its first page."""
        return bool(self.block and self.skip and not self.as_of)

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


@dataclass(frozen=True)
class Selection:
    """Queries the documents that match the filter on a table's page, as of block `seq`.

    For a table mirrored from PostgreSQL, `source_time` selects an earlier state by PostgreSQL's commit time.
    Statements have permissive rules, so each value that they would skip is looked for first.
    """

    query: TableQuery
    types: Mapping[str, str]
    filter: Filter | None
    seq: int
    source_time: str | None
    initials: Mapping[str, object]
    sql: Sql

    @classmethod
    async def checked(
        cls, call: Call, api: OwnApi, query: TableQuery, rules: TableInfo, seq: int, source_time: str | None
    ) -> Selection:
        """Read the form, and check its fields and their values in the table. Raises Refused, Problem."""
        declared = rules.declaration.fields if rules.declaration else ()
        types = {each.name: each.type for each in declared} | _METADATA_TYPES
        is_closed = bool(rules.declaration and rules.declaration.closed)
        whole = cls(query, types, None, seq, source_time, initial_values(rules.sql), rules.sql or NO_SQL)
        for name in dict.fromkeys([query.field, query.sort, query.total]):
            if name and name not in types:
                await whole._check_field(call, api, name, is_closed=is_closed)
        for name in (query.sort, query.field if query.comparison in ("at least", "at most") else ""):
            if (kind := whole.sql.column(name).type) in _UNORDERED_TEXTS:
                detail = f"{name} has the type {kind}, which only PostgreSQL's dialect can put in order."
                raise Problem("invalid-parameter", detail, field="field")
        read = read_filter(query, types.get(query.field), whole._labels(query.field))
        if read:
            searched = whole._searched(call, "a prefix of the keys")
            await check_values(call, api, searched, query.field, [whole._path(query.field)], read)
        return replace(whole, filter=read)

    @property
    def meaning(self) -> str:
        """A sentence that says which rows are selected, and in which order. Empty for all rows by key."""
        query = self.query
        conditions = [f"the key begins with “{query.prefix}”"] if query.prefix else []
        conditions += [self.filter.meaning] if self.filter else []
        sentence = f"Rows with this filter: {', and '.join(conditions)}" if conditions else "All rows"
        if not (query.sort or query.order):
            return f"{sentence}." if conditions else ""
        by_value = ", numbers by value and before other values" if self._sorts_texts else ""
        return f"{sentence}; sorted by {query.sort or '_key'}, {query.order or 'ascending'}{by_value}."

    @property
    def fixed(self) -> dict[str, str]:
        """The parameter with which later pages and the file keep the time that an age has meant."""
        return {"value": self.filter.fixed_value} if self.filter and self.filter.fixed_value else {}

    def revisions(self, table: str) -> tuple[str, list[object]]:
        """The FROM item that reads the table's revisions under the alias `r`, and its parameters."""
        if self.source_time is None:
            return f"{quoted(COMMITTED + table)} AS r", []
        return f"{quoted(COMMITTED + table)} AS OF SOURCE TIME ? AS r", [self.source_time]

    async def page(self, call: Call, api: OwnApi, count: int, skip: int) -> Answer[Selected]:
        """Up to `count` of the matching documents in their order, after `skip`. Raises Refused, Problem."""
        source, parameters = self._matching(call.names[1])
        field, direction = self.query.sort or "_key", "DESC" if self.query.order else "ASC"
        keys = [self._path(field)]
        if labels := self._labels(field):
            places = " ".join(f"WHEN {_literal(each)} THEN {place}" for place, each in enumerate(labels))
            keys = [f"CASE {self._path(field)} {places} END"]
        elif self._sorts_texts:
            number = NUMBER.format(self._path(field))
            keys = [number, f"CASE WHEN {number} IS NULL THEN {self._path(field)} END"]
        order = f"r.metadata.id {direction}"
        if field != "_key":
            order = f"{''.join(f'{each} {direction} NULLS LAST, ' for each in keys)}r.metadata.id"
        columns = "r.metadata.id, r.metadata.version"
        text = f"{PERMISSIVE}SELECT {columns} FROM {source} ORDER BY {order} LIMIT ? OFFSET ?"  # noqa: S608
        return await ask(call, api, Selected, text, [*parameters, count, skip], as_of_seq=self.seq)

    async def total(self, call: Call, api: OwnApi) -> Answer[Total]:
        """Count all matching documents, and sum their chosen field exactly. Raises Refused, Problem."""
        field = self.query.total
        if self.types.get(field) not in NUMERIC_TYPES:
            searched = self._searched(call, "a prefix of the keys or a filter")
            await check_values(call, api, searched, field, [self._path(field)], NUMBERS)
        source, parameters = self._matching(call.names[1])
        number = f"CAST({self._path(field)} AS DECIMAL)"
        sums = f"COUNT(*) AS matching, COUNT({number}) AS numbers, CAST(SUM({number}) AS STRING) AS amount"
        text = f"{PERMISSIVE}SELECT {sums} FROM {source}"  # noqa: S608
        return await ask(call, api, Total, text, parameters, as_of_seq=self.seq)

    @property
    def _sorts_texts(self) -> bool:
        """Whether the rows are sorted by a field that may hold numbers as texts."""
        field = self.query.sort or "_key"
        return (
            field not in _METADATA and self.types.get(field) in (None, "STRING") and not self._labels(field)
        )

    def _labels(self, field: str) -> tuple[str, ...]:
        """The values of a field's enum in their order; none for any other field."""
        kind = self.sql.column(field).type
        return kind.labels if isinstance(kind, Enum) and self.types[field] == "STRING" else ()

    async def _check_field(self, call: Call, api: OwnApi, name: str, *, is_closed: bool) -> None:
        """Raise Problem if there are documents, and none has the field."""
        source, parameters = self._matching(call.names[1])
        text = f"SELECT VALUE 1 FROM {source} AND {self._path(name)} IS NOT MISSING LIMIT 1"  # noqa: S608
        if not is_closed and (await ask(call, api, int, text, parameters, as_of_seq=self.seq)).rows:
            return
        sample = f"SELECT VALUE r.data FROM {source} LIMIT {CONSOLE_SAMPLED_DOCUMENTS}"  # noqa: S608
        text = f"SELECT DISTINCT VALUE n FROM ({sample}) AS d, UNPIVOT d AS v AT n LIMIT 1000"  # noqa: S608
        found = (await ask(call, api, str, text, parameters, as_of_seq=self.seq)).rows
        if not found and not is_closed:
            return
        names = [*dict.fromkeys([*found, *self.types])]
        similar = similar_name(name, names)
        listed = f". Its fields include {', '.join(names[:_NAMES_LISTED_MAX])}."
        advice = f"; did you mean {similar}?" if similar else listed
        among = " with this prefix" if self.query.prefix else ""
        detail = f"No document{among} in {call.names[1]} has the field “{name}”{advice}"
        raise Problem("invalid-parameter", detail, field="field")

    def _searched(self, call: Call, narrowing: str) -> Searched:
        return Searched(call.names[0], self.seq, *self._matching(call.names[1]), narrowing)

    def _matching(self, table: str) -> tuple[str, list[object]]:
        """FROM and WHERE for the matching documents that are not erased, with their parameters."""
        source, parameters = self.revisions(table)
        conditions, query = ["r.erased IS MISSING"], self.query
        if query.prefix:
            conditions.append("r.metadata.id LIKE ? ESCAPE '!'")
            parameters.append(f"{like_pattern(query.prefix)}%")
        if self.filter:
            condition, values = self.filter.where([self._path(query.field)])
            conditions.append(condition)
            parameters += values
        return f"{source} WHERE {' AND '.join(conditions)}", parameters

    def _path(self, field: str) -> str:
        """The expression for a field's value, or else for its initial value."""
        path = _METADATA.get(field) or f"r.data.{quoted(field)}"
        if field in _METADATA or field not in self.initials:
            return path
        initial = _literal(self.initials[field])
        if self.types[field] in ("DECIMAL", "DATE", "TIMESTAMP"):
            initial = f"CAST({initial} AS {self.types[field]})"
        return f"(CASE WHEN {path} IS MISSING THEN {initial} ELSE {path} END)"


def _literal(value: object) -> str:
    """A JSON value in PartiQL."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_literal(name)}: {_literal(each)}" for name, each in value.items()) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(_literal, value))}]"
    return (
        "'" + value.replace("'", "''") + "'"
        if isinstance(value, str)
        else msgspec.json.encode(value).decode()
    )
