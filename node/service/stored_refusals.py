"""Reads names and causes from the texts that released commands store.

Those commands store nothing else about a refusal, and replicas of all versions must store the same bytes. So
these texts are a fixed format, and only this module reads them. A new refusal gets members instead.
"""

from __future__ import annotations

import re

from node.problems import Problem
from stele.rules.declaration import Declaration, path_text, quoted
from storage.store import Store

_TABLE = r"'(?P<table>[\w-]+)'"
_TEXTS = {
    "unique-violation": rf"another document in {_TABLE} .*, and index '(?P<index>[^']+)' is unique",
    "write-once": rf"table {_TABLE} is write-once, .*",
    "constraint-violation": rf".* in table {_TABLE}: field (?P<field>.+) references no document of .*",
}
_NAMING_REFERRER = (
    re.compile(
        r"(.*?: it cannot be deleted), because field .* of table '([\w-]+)' references the table", re.S
    ),
    re.compile(r"(table '[\w-]+' cannot [a-z ]+), because table '([\w-]+)' references it: .*", re.S),
)
"""The messages of `References.check_delete` and `References.check_entry`."""


def without_referrer(message: str) -> tuple[str, str] | None:
    """A refusal's message without the referencing table, and that table; None if it names none."""
    for pattern in _NAMING_REFERRER:
        if found := pattern.fullmatch(message):
            return f"{found[1]}, because the table is referenced", found[2]
    return None


def is_of_one_document(index_failure: str) -> bool:
    """Whether an index build failed on one unfit document, rather than on duplicate values."""
    return index_failure.startswith("document ")


def with_names(problem: Problem, store: Store, ledger: str) -> Problem:
    """Name the table and constraint of a refused commit, as PostgreSQL does. The sender wrote that table."""
    found = re.fullmatch(_TEXTS[problem.slug], problem.detail, re.S) if problem.slug in _TEXTS else None
    if found is None:
        return problem
    named = found.groupdict()
    declared = store.declaration(ledger, named["table"]) or Declaration()
    references = [
        each.name
        for each in declared.references
        if path_text(declared.fields, each.fields[0], quoted) == named.get("field")
    ]
    problem.members["table"] = named["table"]
    if constraint := references[0] if len(references) == 1 else named.get("index"):
        problem.members["constraint"] = constraint
    return problem
