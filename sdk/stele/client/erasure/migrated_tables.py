"""Keep erasures from missing rows because of labels or initial values.

A selection uses stored names and documents, whereas an application knows labels and initial values.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import Any

from stele.client.errors import Invalid
from stele.query.syntax.schema import quoted as in_partiql
from stele.query.syntax.tokens import tokenize
from stele.rules.declaration import folded, quoted
from stele.rules.initial_values import initials_among
from stele.rules.labels import columns_by_label
from stele.rules.redeclaration import dropped_columns
from stele.rules.values import typed_value
from stele.wire.ledgers import TableInfo


def check_column_labels(table: TableInfo, condition: str) -> None:
    """Raise Invalid if a condition names a column, but not all fields that have stored it."""
    names, dropped = _names_in(condition), sorted(dropped_columns(table.declaration, table.sql))
    for label, field in columns_by_label(table.declaration, table.sql).items():
        former = [each for each in dropped if re.fullmatch(rf"{re.escape(label)}(_\d+)?", each)]
        lacking = [each for each in (field.name, *former) if folded(each) not in names]
        if lacking and names & {*map(folded, (label, field.name, *former))}:
            raise Invalid(
                f"the condition may miss documents of {table.id}, which store column {quoted(label)} as "
                f"{quoted(lacking[0])}. Name that field in the condition, to select or to exclude the "
                "documents, or search other tables only"
            )


def with_optional_fields(table: TableInfo | None, condition: str, *, is_repeated: bool) -> str:
    """Add tests for MISSING, so that a field is not taken for a misspelling when no document has it.

    This concerns dropped columns. If the search `is_repeated`, any field may have been erased meanwhile.
    """
    names = _names_in(condition)
    if not is_repeated:
        names &= {*map(folded, dropped_columns(table.declaration, table.sql) if table else ())}
    tests = "".join(f"doc.{in_partiql(each)} IS MISSING OR " for each in sorted(names))
    return f"({condition}\n) AND ({tests}TRUE)" if tests else condition


def untested_initials(table: TableInfo, condition: str) -> dict[str, Any]:
    """The initial values of the columns that a condition names, but does not test for MISSING."""
    tokens = [each for each in tokenize(condition) if each.word != "NOT"]
    tested = {
        folded(name.value)
        for name, verb, kind in zip(tokens, tokens[1:], tokens[2:], strict=False)
        if (verb.word, kind.word) == ("IS", "MISSING")
    }
    values = initials_among(table.sql, _names_in(condition) - tested)
    fields = table.declaration.fields if table.declaration else ()
    return {each.name: typed_value(each, values[each.name]) for each in fields if each.name in values}


def check_initials_ignored(table: str, columns: Iterable[str], differing: Collection[str]) -> None:
    """Raise Invalid if the columns' initial values would select or exclude the `differing` keys."""
    if differing:
        raise Invalid(
            f"the condition does not see initial values, which decide about {min(differing)!r} in {table}. "
            f"Test {', '.join(map(quoted, columns))} with IS MISSING or IS NOT MISSING, to select or to "
            "exclude the documents that were written without them"
        )


def _names_in(condition: str) -> set[str]:
    return {folded(each.value) for each in tokenize(condition) if each.kind in ("name", "quoted")}
