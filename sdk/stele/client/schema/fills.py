"""Restrict an UPDATE or DELETE to a batch of documents."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate
from typing import cast

from stele.client.errors import Invalid
from stele.client.models import Document
from stele.client.queries.script import Step
from stele.client.schema.effects import Tables, table_called
from stele.query.postgres import tokens as postgres
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.statement import parse
from stele.query.postgres.write_parser import Update
from stele.query.syntax.schema import quoted
from stele.query.syntax.tokens import tokenize
from stele.query.values.names import words
from stele.wire.ledgers import TableInfo

_CHANGING_CALLS = words("NOW UTCNOW TXID TRANSACTION_TIMESTAMP UNIX_TIMESTAMP HISTORY CHANGES")
_CLOCKS = words("CURRENT_DATE CURRENT_TIMESTAMP LOCALTIMESTAMP")
_AFTER_TABLE = words("BY SET REMOVE INSERT WHERE USING RETURNING")


def _refusal(reason: str) -> Invalid:
    return Invalid(f"the statement is too large for one transaction, and cannot run in batches: {reason}")


def _has_clock_default(table: TableInfo) -> bool:
    fields = table.declaration.fields if table.declaration else ()
    used = {token.word for each in fields for token in postgres.tokenize(each.default or "")}
    return bool(used & (_CLOCKS | _CHANGING_CALLS))


class Fill:
    """An UPDATE or DELETE that can run in batches, such as a backfill.

    The constructor raises Invalid unless the statement changes each row independently.
    """

    def __init__(self, step: Step, tables: Tables) -> None:
        self._step = step
        tokens = postgres.tokenize(step.text) if step.is_postgres else tokenize(step.text)
        if tokens[0].word not in ("UPDATE", "DELETE"):
            raise _refusal("it does not begin with UPDATE or DELETE, so split it into smaller statements")
        name, *rest = tokens[1 if tokens[0].word == "UPDATE" else 2 :]
        if step.is_postgres and rest[0].word == ".":
            _, name, *rest = rest
        if (table := table_called(tables, name.value)) is None:
            raise _refusal(f"there is no table {name.value!r}")
        self.table = table
        clocks = _CLOCKS | ({"DEFAULT"} if _has_clock_default(table) else set())
        for before, each, following in zip([name, *rest], rest, rest[1:], strict=False):
            is_table = each.kind in ("name", "quoted") and each.value.lower() == name.value.lower()
            is_field = before.word == "." and not step.is_postgres  # PostgreSQL has public.t.
            if is_table and not is_field and following.word not in (".", "="):
                raise _refusal("it reads its own table, which earlier batches would change")
            if each.word in clocks or (each.word in _CHANGING_CALLS and following.word == "("):
                raise _refusal(f"{each.value} would differ between batches, so write a constant")

        depths = accumulate((each.word == "(") - (each.word == ")") for each in rest)
        triples = zip([name, *rest], rest, depths, strict=False)
        clauses = {each.word: each.at for before, each, depth in triples if not depth and before.word != "."}
        if "LIMIT" in clauses:
            raise _refusal("LIMIT would apply to each batch")
        end = clauses.get("ORDER", clauses.get("RETURNING", len(step.text)))
        where = clauses.get("WHERE", end)
        self._head = step.text[:where]
        self._condition = step.text[where + len("WHERE") : end] or "TRUE"

        behind = next(at for at, each in enumerate(rest) if each.word in _AFTER_TABLE or each.kind == "end")
        self._column = ""
        if step.is_postgres:
            key = table.declaration.primary_key if table.declaration else ()
            assignments = cast("Update", parse(step.text)).assignments
            if len(key) != 1 or any(column.text in key for column, _ in assignments):
                raise _refusal("this dialect needs an unchanged primary key of one column, so use PartiQL")
            self._column = key[0]
            self._key = f"{quote_ident([name, *rest][behind].value)}.{quote_ident(self._column)}"
        elif rest[behind].word == "BY":
            self._key = quoted(rest[behind + 1].value)
        else:
            self._key, at = "stele_batch_key", rest[behind].at
            self._head = f"{self._head[:at]}\nBY {self._key} {self._head[at:]}"

    def restricted(self, documents: Sequence[Document]) -> Step:
        keys = [str(each.data[self._column]) if self._column else each.key for each in documents]
        listed = ", ".join("'" + each.replace("'", "''") + "'" for each in keys)
        text = f"{self._head}\nWHERE {self._key} IN ({listed}) AND ({self._condition}\n)"
        return Step(text, self._step.line, self._step.is_postgres)
