"""Decide whether an UPDATE or DELETE of a schema file can run in batches, across interruptions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

from stele.client.models import Document
from stele.client.queries.batches import KeyedWrite, not_in_batches
from stele.client.queries.script import Step
from stele.client.schema.effects import Tables, table_called
from stele.query.postgres import tokens as postgres
from stele.query.postgres.statement import parse
from stele.query.postgres.write_parser import Update
from stele.query.values.names import words
from stele.wire.ledgers import TableInfo

_CHANGING_CALLS = words("NOW UTCNOW TXID TRANSACTION_TIMESTAMP UNIX_TIMESTAMP")
_CLOCKS = words("CURRENT_DATE CURRENT_TIMESTAMP LOCALTIMESTAMP")


def _has_clock_default(table: TableInfo) -> bool:
    fields = table.declaration.fields if table.declaration else ()
    used = {token.word for each in fields for token in postgres.tokenize(each.default or "")}
    return bool(used & (_CLOCKS | _CHANGING_CALLS))


class Fill:
    """An UPDATE or DELETE that can run in batches, such as a backfill. The constructor raises Invalid."""

    def __init__(self, step: Step, tables: Tables) -> None:
        self._step, self._write = step, KeyedWrite(step.text, is_postgres=step.is_postgres)
        if (table := table_called(tables, self._write.table)) is None:
            raise not_in_batches(f"there is no table {self._write.table!r}")
        self.table = table
        clocks = _CLOCKS | ({"DEFAULT"} if _has_clock_default(table) else set())
        self._write.check_lacks(clocks, _CHANGING_CALLS)
        if step.is_postgres and table.declaration is not None:
            assignments = cast("Update", parse(step.text)).assignments
            if any(column.text in table.declaration.primary_key for column, _ in assignments):
                raise not_in_batches("it changes the primary key, which would move rows into later batches")

    def restricted(self, documents: Sequence[Document]) -> Step:
        text = self._write.restricted([each.key for each in documents])
        return Step(text, self._step.line, self._step.is_postgres)
