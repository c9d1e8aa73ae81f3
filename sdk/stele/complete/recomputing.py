"""Recompute the rows of a statement's receipt from its proved ranges.

As a program, it reads a `Case` and writes an `Outcome` in JSON. An untrusted statement may use unbounded time
and memory, so it runs in a child process that can be killed.
"""

from __future__ import annotations

import sys
from typing import Any

import msgspec

from stele.common.system import limit_memory
from stele.complete.parts import Part
from stele.complete.statement import outline_of, statement_of
from stele.complete.trial import Proved, Trial
from stele.format.errors import CanonicalError
from stele.query.errors import QueryError
from stele.query.repeatable import changing_function
from stele.query.values.answers import json_of, types_of
from stele.query.values.decimals import is_numeric
from stele.query.values.parameters import exact_request, values_of
from stele.rules.table import TableEntry
from stele.verify.limits import RECEIPT_SIZE_BYTES_MAX
from stele.wire.errors import Invalid, NotProvable

MEMORY_SIZE_BYTES_MAX = 2 << 30

_UNCHECKED = "the answer is that of version 0.2.0; today's query would read ranges that the receipt lacks"
_PERMISSIVE = "the rows follow permissive rules, and an ordinary query fails"
_CORRECTED = "version 0.2.0 answered this statement wrongly, and has probably made the receipt"


class Case(msgspec.Struct):
    """A statement to recompute, with its verified table entries and index ranges.

    `parameters` is a JSON object with `parameters` and `types`. `version` is the receipt's: version 1 has
    rows as Stele 0.2.0 computes them, so that 0.2.0 can verify the receipt.
    """

    statement: str
    parameters: bytes
    entries: dict[str, TableEntry]
    parts: list[Part]
    version: int = 1


class Outcome(msgspec.Struct):
    """The result of rerunning a receipt's query on its proved data: (JSON, types) per row, or an error."""

    rows: list[tuple[bytes, Any]] = []
    warnings: list[str] = []
    refusal: str | None = None
    has_gaps: bool = False
    is_ordered: bool = False
    has_inner_field: bool = False
    """Whether a subquery's documents shadow an outer query's field. Version 0.3.0 gave wrong rows then."""


def check_repeatable(statement: str) -> None:
    """Check that the statement's result can be recomputed from a receipt alone.

    Raises NotProvable for ambiguous names and volatile functions, and QueryError for an invalid statement.
    """
    if outline_of(statement).may_be_ambiguous:
        raise NotProvable(
            "a name in the statement could be a field or a table, and a receipt does not list the tables: "
            "give fields a prefix, as in p.tags, and read tables in FROM clauses"
        )
    if (name := changing_function(statement)) is not None:
        raise NotProvable(
            f"a receipt must give the same rows at any time, and {name}() changes: pass its value as a "
            "parameter"
        )


def recompute(case: Case) -> Outcome:
    """Evaluate the statement, without a bound on time or memory.

    Receipts have PartiQL's permissive rules. The error of an ordinary query is one of the warnings.
    """
    found = _by_version(case)
    checked = found if found.refusal is not None else _evaluated(case, permissive=False)
    if checked.refusal is not None and checked is not found and not checked.has_gaps:
        found.warnings.append(f"{_PERMISSIVE}: {checked.refusal}")
    return found


def _by_version(case: Case) -> Outcome:
    today = _evaluated(case)
    if case.version > 1:
        return today
    former = _evaluated(case, uses_v1_rules=True)
    if former.refusal is not None:
        return former
    if today.has_gaps:
        return msgspec.structs.replace(former, warnings=[*former.warnings, _UNCHECKED])
    if today.refusal is None and _answer(today) == _answer(former):
        return msgspec.structs.replace(former, warnings=today.warnings)
    return Outcome(refusal=f"{_CORRECTED}: {today.refusal or 'make a new receipt'}")


def _answer(outcome: Outcome) -> list[bytes]:
    """Return the rows as JSON normalized for comparison: 0, 0.0 and the decimal "0.00" become equal."""
    rows = [
        msgspec.json.encode(_as_floats(msgspec.json.decode(text)), order="sorted") for text, _ in outcome.rows
    ]
    return rows if outcome.is_ordered else sorted(rows)


def _as_floats(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _as_floats(each) for name, each in value.items()}
    if isinstance(value, list):
        return [*map(_as_floats, value)]
    is_number = type(value) in (int, float) or (type(value) is str and is_numeric(value))
    return float(str(value)) if is_number else value


def _evaluated(case: Case, *, permissive: bool = True, uses_v1_rules: bool = False) -> Outcome:
    trial = None
    try:
        trial = _trial(case, permissive=permissive, uses_v1_rules=uses_v1_rules)
        rows, size_bytes = [], 0
        for each in trial.rows():
            rows.append((text := json_of(each), types_of(each)))
            size_bytes += len(text) + 1
            if size_bytes > RECEIPT_SIZE_BYTES_MAX:
                return Outcome(refusal="the statement gives more rows than a receipt holds")
    except (QueryError, Invalid, CanonicalError) as error:
        return Outcome(refusal=str(error), has_gaps=trial is not None and trial.has_gaps)
    if trial.has_gaps:
        return Outcome(
            refusal="the statement reads ranges or documents that the proof does not cover", has_gaps=True
        )
    query = trial.statement.plan.query
    is_ordered = query is not None and query.is_ordered
    return Outcome(rows, trial.context.warnings, is_ordered=is_ordered, has_inner_field=trial.has_inner_field)


def _trial(case: Case, *, permissive: bool, uses_v1_rules: bool) -> Trial:
    tables = outline_of(case.statement).tables
    check_repeatable(case.statement)
    if {*tables} != case.entries.keys():
        raise Invalid("the statement reads other tables than the proof shows")
    entries = tuple([case.entries[each] for each in tables])
    unusable = {(entry.name, index.name) for entry in entries for index in entry.indexes}
    unusable -= {(each.table, each.index) for each in case.parts}
    statement = statement_of(
        case.statement,
        entries,
        frozenset(unusable),
        strict=False,
        permissive=permissive,
        uses_v1_rules=uses_v1_rules,
    )
    body = msgspec.json.decode(exact_request(case.parameters))
    statement.plan.check_parameters(len(body["parameters"]))
    parameters = values_of(body["parameters"], body.get("types"))
    has_subtotals = any(each.request.group_fields for each in case.parts)
    return Trial(statement, parameters, Proved(case.parts), has_subtotals=has_subtotals, for_receipt=True)


def _main() -> None:
    limit_memory(MEMORY_SIZE_BYTES_MAX)
    outcome = recompute(msgspec.json.decode(sys.stdin.buffer.read(), type=Case))
    sys.stdout.buffer.write(msgspec.json.encode(outcome))


if __name__ == "__main__":
    _main()
