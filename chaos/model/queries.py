"""A model of PartiQL: a few kinds of statements, each with its meaning in Python."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from fractions import Fraction
from typing import Any

from chaos.model.exchange import Wrong
from chaos.model.ledgers import Case, Ledger, Table, same
from chaos.model.sessions import ModelInSteps

Documents = Mapping[str, Any]
"""Documents by key."""

_table = re.compile(r"(?<=FROM |INTO )[A-Za-z]\w*|(?<=UPDATE )[A-Za-z]\w*")


def _number(data: Any) -> Any:
    """The member `n` of a document if it is a number, else None."""
    found = data.get("n")
    return found if type(found) in (int, float) else None


def _where(holds: Callable[[Any, Any], bool]) -> Callable[[Documents, Any], list[Any]]:
    """Selects the documents whose number has the given relation to the parameter."""

    def rows(documents: Documents, value: Any) -> list[Any]:
        numbers = {key: _number(data) for key, data in documents.items()}
        return [{"id": key} for key, each in numbers.items() if each is not None and holds(each, value)]

    return rows


READS: Mapping[str, Callable[[Documents, Any], list[Any]]] = {
    "SELECT id, d AS data FROM {} AS d BY id WHERE ? IS NOT NULL": lambda documents, _: [
        {"id": key, "data": data} for key, data in documents.items()
    ],
    "SELECT id FROM {} AS d BY id WHERE d.n = ?": _where(lambda one, other: bool(one == other)),
    "SELECT id FROM {} AS d BY id WHERE d.n >= ?": _where(lambda one, other: bool(one >= other)),
    "SELECT COUNT(*) AS id FROM {} WHERE ? IS NOT NULL": lambda documents, _: [{"id": len(documents)}],
}
"""The rows of queries with a number as their parameter; {} stands for the table."""

WRITES: Mapping[str, Callable[[Documents, Any], dict[str, Any]]] = {
    "UPDATE {} AS d SET n = ? WHERE d.n IS NOT MISSING": lambda documents, value: {
        key: {**data, "n": value} for key, data in documents.items() if "n" in data
    },
    "DELETE FROM {} AS d WHERE d.n = ?": lambda documents, value: {
        key: None for key, data in documents.items() if _number(data) == value
    },
}
"""The documents that a statement changes; None deletes one."""

COMPARES = frozenset(each for each in (*READS, *WRITES) if each.endswith(("d.n = ?", "d.n >= ?")))
"""These statements are refused if a document has another value than a number in `n`."""

TOTALS = "SELECT COUNT(*) AS n, SUM(d.amount) AS total FROM {} AS d WHERE d.amount >= ?"
"""A provable index answers it from its summaries. The model knows its result only for a declared amount."""

_NO_TABLE = {"table-unknown", "table-dropped"}


class ModelWithQueries(ModelInSteps):
    """The model, extended with statements."""

    def check(self, request: Any, answer: Any) -> None:
        """Checks a response. Raises Wrong when it is not allowed."""
        case = Case(request, answer)
        match (request.method, *case.names):
            case "POST", name, "query":
                self._query(case, name)
            case _:
                super().check(request, answer)

    def _query(self, case: Case, name: str) -> None:
        ledger = self._ledger(case, name)
        body = case.body()
        found = _table.search(body["statement"])
        if found is None:
            raise ValueError(f"the model does not know {body['statement']}")
        statement = body["statement"][: found.start()] + "{}" + body["statement"][found.end() :]
        (value,) = body["parameters"]
        if statement in (*READS, TOTALS):
            seq = self._view(case, ledger, "as_of_seq", "as_of")
            table = self._named(case, ledger, found[0], seq)
            if table and statement in COMPARES and _has_other_types(_live(table, seq)):
                case.problems |= {"query-invalid"}
            sums_undeclared = table and statement == TOTALS and not table.declared.has_fields
            if table and sums_undeclared and _has_other_types(_live(table, seq), "amount"):
                case.problems |= {"query-invalid"}
            if case.refused() or table is None:
                return
            if statement in READS:
                _same_rows(READS[statement](_live(table, seq), value), case.answer.json["rows"])
            elif table.declared.has_fields:
                _check_totals(_live(table, seq), Fraction(str(value)), case.answer.body)
            return
        case.parameters()
        table = self._named(case, ledger, found[0])
        changes = WRITES[statement](_live(table, ledger.last), value) if ledger and table else {}
        if table:
            if statement in COMPARES and _has_other_types(_live(table, ledger.last) if ledger else {}):
                case.problems |= {"query-invalid"}
            case.problems |= table.forbids(changes)
        if not case.refused() and ledger and table:
            self._written(case, ledger, table, changes)

    def _named(self, case: Case, ledger: Ledger | None, name: str, seq: int | None = None) -> Table | None:
        """The table that a statement names; if it does not exist, the statement is invalid."""
        table = self._table(case, ledger, name, seq)
        if case.problems & _NO_TABLE:
            case.problems = case.problems - _NO_TABLE | {"query-invalid"}
        return table

    def _written(self, case: Case, ledger: Ledger, table: Table, changes: dict[str, Any]) -> None:
        _same_rows([{"documentId": key} for key in changes], case.answer.json["rows"])
        if changes:
            seq = case.answer.json["read_seq"]
            ledger.block(seq)
            for key, data in changes.items():
                ledger.write(table, key, data, seq)


def _live(table: Table, seq: int) -> dict[str, Any]:
    found = {key: table.live(key, seq) for key in table.documents}
    return {key: each.data for key, each in found.items() if each and each.erased is None}


def _check_totals(documents: Documents, least: Fraction, body: bytes) -> None:
    """Compares the response to TOTALS exactly. Raises Wrong."""
    amounts = [Fraction(data["amount"]) for data in documents.values() if data.get("amount") is not None]
    amounts = [each for each in amounts if each >= least]
    (row,) = json.loads(body, parse_float=Fraction)["rows"]
    total = None if row["total"] is None else Fraction(row["total"])
    if (row["n"], total) != (len(amounts), sum(amounts) if amounts else None):
        raise Wrong(f"expected {len(amounts)} amounts with the sum {sum(amounts)}")


def _has_other_types(documents: Documents, field: str = "n") -> bool:
    return any(type(data.get(field)) not in (int, float, type(None)) for data in documents.values())


def _same_rows(expected: list[Any], found: list[Any]) -> None:
    """Compares rows in any order. Raises Wrong."""
    one, other = (sorted(each, key=lambda row: str(next(iter(row.values())))) for each in (expected, found))
    if not same(one, other):
        raise Wrong(f"expected the rows {expected!r:.600}")
