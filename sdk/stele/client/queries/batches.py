"""Run a write that exceeds a transaction in batches, for schema files and for the gateway."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import accumulate, pairwise
from typing import cast

from stele.client.errors import Invalid, SteleError
from stele.query.postgres import syntax
from stele.query.postgres import tokens as postgres
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.scopes import STORED_KEY
from stele.query.postgres.statement import nodes_of, parse
from stele.query.postgres.write_parser import Update
from stele.query.syntax.schema import quoted
from stele.query.syntax.tokens import Token, tokenize
from stele.query.values.names import words

TOO_LARGE = ("query-too-large", "transaction-too-large", "body-too-large")
"""The problems of a write that a smaller write may avoid. Nothing was written."""

_AFTER_TABLE = words("BY SET REMOVE INSERT WHERE USING RETURNING")
_OF_JOURNAL = words("HISTORY CHANGES")


def not_in_batches(reason: str) -> Invalid:
    return Invalid(f"the statement is too large for one transaction, and cannot run in batches: {reason}")


def literal(text: str | None) -> str:
    return "NULL" if text is None else "'" + text.replace("'", "''") + "'"


class BatchSize:
    """The number of rows for the next batch. It halves after a refused batch, and then grows slowly."""

    def __init__(self, rows_max: int) -> None:
        self.rows = self._rows_max = rows_max

    @contextmanager
    def trying(self, rows: int) -> Iterator[None]:
        """Context manager for the commit of a batch. Suppresses an error that a smaller batch may avoid."""
        try:
            yield
        except SteleError as error:
            if rows == 1 or error.slug not in (*TOO_LARGE, "condition-failed"):
                raise
            self.rows = rows // 2
        else:
            self.rows = min(self.rows + 1 + self.rows // 8, self._rows_max)


def _reads_own_table(text: str) -> bool:
    """Whether an UPDATE or DELETE of PostgreSQL's dialect also has its table in a FROM or USING."""
    write = cast("Update", parse(text))
    names = [each.name.text for each in nodes_of(write) if isinstance(each, syntax.Table)]
    return names.count(write.table.name.text) > 1


def _mentions(table: Token, rest: Sequence[Token]) -> bool:
    """Whether the rest of a PartiQL statement has a name that may mean the table."""
    return any(
        each.kind in ("name", "quoted")
        and each.value.lower() == table.value.lower()
        and before.word != "."
        and following.word not in (".", "=")
        for before, each, following in zip([table, *rest], rest, rest[1:], strict=False)
    )


class KeyedWrite:
    """An UPDATE or DELETE of either dialect that can be restricted to some keys.

    The constructor raises Invalid unless the statement changes each row independently.
    """

    def __init__(self, text: str, *, is_postgres: bool) -> None:
        tokens = postgres.tokenize(text) if is_postgres else tokenize(text)
        verb = 0
        if is_postgres and tokens[0].word == "WITH":
            depths = accumulate((each.word == "(") - (each.word == ")") for each in tokens)
            outer = (at for at, depth in enumerate(depths) if not depth and tokens[at - 1].word == ")")
            verb = next((at for at in outer if tokens[at].word in ("UPDATE", "DELETE")), 0)
        self.command, self._with = tokens[verb].word, text[: tokens[verb].at]
        if self.command not in ("UPDATE", "DELETE"):
            raise not_in_batches(
                "it does not begin with UPDATE or DELETE, so split it into smaller statements"
            )
        name, *rest = tokens[verb + (1 if self.command == "UPDATE" else 2) :]
        if is_postgres and name.word == "ONLY":
            name, *rest = rest
        first = name.at
        if is_postgres and rest[0].word == ".":
            _, name, *rest = rest
        self.table, self._tokens = name.value, [*tokens[:verb], *rest]
        self.check_lacks((), _OF_JOURNAL)
        if _reads_own_table(text) if is_postgres else _mentions(name, rest):
            raise not_in_batches("it reads its own table, which earlier batches would change")
        depth, clauses = 0, dict[str, int]()
        for before, each in pairwise([name, *rest]):
            depth += (each.word == "(") - (each.word == ")")
            if not depth and before.word not in (".", "DISTINCT", "AS"):
                clauses.setdefault(each.word, each.at)
        if "LIMIT" in clauses:
            raise not_in_batches("LIMIT would apply to each batch")
        end = clauses.get("ORDER", clauses.get("RETURNING", len(text)))
        where = clauses.get("WHERE", end)
        self._head, self._condition = text[:where], text[where + len("WHERE") : end] or "TRUE"
        self._returning = text[clauses.get("RETURNING", len(text)) :] if is_postgres else ""

        behind = next(at for at, each in enumerate(rest) if each.word in _AFTER_TABLE or each.kind == "end")
        self._sources = text[first : rest[behind].at]
        if is_postgres:
            self._key = f"{quote_ident([name, *rest][behind].value)}.{quote_ident(STORED_KEY)}"
            if (word := "FROM" if self.command == "UPDATE" else "USING") in clauses:
                self._sources += "\n, " + text[clauses[word] + len(word) : where]
        elif rest[behind].word == "BY":
            self._key = quoted(rest[behind + 1].value)
        else:
            self._key, at = "stele_batch_key", rest[behind].at
            self._head = f"{self._head[:at]}\nBY {self._key} {self._head[at:]}"

    def check_lacks(self, keywords: Collection[str], functions: Collection[str]) -> None:
        """Raise Invalid if the statement uses any of these, whose values change over time."""
        for each, following in pairwise(self._tokens):
            if each.word in keywords or (each.word in functions and following.word == "("):
                raise not_in_batches(f"{each.value} would differ between batches, so write a constant")

    @property
    def query_of_keys(self) -> str:
        """The query for the keys of the rows to change. A join may repeat a key. Not for PartiQL."""
        return f"{self._with}SELECT {self._key} FROM {self._sources}\nWHERE {self._condition}"  # noqa: S608

    def restricted(self, keys: Iterable[str]) -> str:
        listed = ", ".join(map(literal, keys))
        return f"{self._head}\nWHERE {self._key} IN ({listed}) AND ({self._condition}\n) {self._returning}"
