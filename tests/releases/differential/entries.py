"""The known kinds of difference. Each names its line on the page of the release that made the change.

An entry explains its `aspects` in statements that have all of its `traits`. Keep both as narrow as possible:
any other change of such a statement in these aspects goes unnoticed.
"""

from typing import NamedTuple

from tests.releases import V0_2, V0_3, V0_4, V0_5, V0_6, V0_7
from tests.releases.differential.aspects import (
    COLUMNS,
    DIGITS,
    FAILS,
    FEWER_WARNINGS,
    MORE_WARNINGS,
    ORDER,
    OTHER_ERROR,
    SUCCEEDS,
    TYPES,
    VALUES,
)


class Entry(NamedTuple):
    line: str
    traits: frozenset
    aspects: frozenset


def _entries(line, aspects, *kinds):
    """An entry for each kind of statement, which is a text with its traits."""
    return [Entry(line, frozenset(filter(None, each.split(", "))), frozenset(aspects)) for each in kinds]


_OTHER_ROWS = (VALUES, TYPES, COLUMNS, ORDER, MORE_WARNINGS, FEWER_WARNINGS)

_AS_IN_0_2 = [
    *_entries(
        "means the subquery's field in all documents",
        (*_OTHER_ROWS, FAILS, OTHER_ERROR),
        "name of two levels",
    ),
    *_entries("An impossible date is an error only in", [SUCCEEDS, OTHER_ERROR, COLUMNS], "impossible date"),
    *_entries(
        "A date beside a timestamp",
        [SUCCEEDS, OTHER_ERROR],
        "choice of times, days",
        "choice of times, declared TIMESTAMP, write",
    ),
]
"""Corrections that bring back the outcomes of 0.2.0, and so explain no difference from them."""

FROM_0_7 = []

FROM_0_6 = []

FROM_0_5 = []

FROM_0_4 = []

FROM_0_3 = [
    *_AS_IN_0_2,
    *_entries("stores a decimal in an undeclared field warns", [MORE_WARNINGS], "write, declared DECIMAL"),
    *_entries("describes an array of any values as `ARRAY`", [COLUMNS], "array", "star, declared ARRAY"),
    *_entries("take rows in key order", [DIGITS], "postgres, sum, declared FLOAT"),
]

FROM_0_2 = [
    *_entries("The past keeps its types", (*_OTHER_ROWS, FAILS), "as of, declared late"),
    *_entries("gives the nearest float", [DIGITS, TYPES, SUCCEEDS], "arithmetic"),
    *_entries(
        "take the type of a declared decimal or time beside them",
        [TYPES, VALUES, FEWER_WARNINGS, SUCCEEDS],
        "choice of numbers, declared DECIMAL",
        "choice of times, declared DATE",
        "choice of times, declared TIMESTAMP",
    ),
    *_entries(
        "only a table of the outer query declares", (*_OTHER_ROWS, SUCCEEDS, OTHER_ERROR), "outer name"
    ),
    *_entries(
        "needs no prefix in a join or subquery",
        [SUCCEEDS, OTHER_ERROR],
        "declared name in a subquery",
        "name of two levels",
        "inner name",
    ),
    *_entries("it comes before an undeclared field", (*_OTHER_ROWS, SUCCEEDS), "declared name in a join"),
    *_entries("strict mode can fail at a document", [FAILS], "strict, declared name in a join"),
    *_entries("sorts by its characters without a warning", [FEWER_WARNINGS, SUCCEEDS], "declared STRING"),
    *_entries("take the columns of a result from the statement", [COLUMNS], "default", "strict"),
    *_entries("gives `data, metadata, blockAddress, hash`", [ORDER], "history, star"),
    *_entries("their names, order and types", [ORDER], "value"),
    *_entries("treat an absent declared column as null", [VALUES], "distinct"),
    *_entries("An impossible date as a bound", [FAILS], "impossible date, order"),
    *_entries("is an error. Elsewhere it gets a warning", [MORE_WARNINGS], "impossible date"),
    *_entries("Statements that write return warnings, too", [MORE_WARNINGS], "write"),
    *_entries("A likely misspelling", [MORE_WARNINGS], "undeclared", "subquery"),
]

PAGES = {
    "0.8.0": FROM_0_7,
    "0.7.0": FROM_0_6,
    "0.6.0": FROM_0_5,
    "0.5.0": FROM_0_4,
    "0.4.0": FROM_0_3,
    "0.3.0": FROM_0_2,
}
EXPLAINING = {
    V0_7: FROM_0_7,
    V0_6: [*FROM_0_7, *FROM_0_6],
    V0_5: [*FROM_0_7, *FROM_0_6, *FROM_0_5],
    V0_4: [*FROM_0_7, *FROM_0_6, *FROM_0_5, *FROM_0_4],
    V0_3: [*FROM_0_7, *FROM_0_6, *FROM_0_5, *FROM_0_4, *FROM_0_3],
    V0_2: [*FROM_0_7, *FROM_0_6, *FROM_0_5, *FROM_0_4, *FROM_0_3[len(_AS_IN_0_2) :], *FROM_0_2],
}
"""By release, the entries for its differences from this code."""
