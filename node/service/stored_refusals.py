"""Parses names and causes out of the stored error messages of refused commands.

Commands from published versions store only a message, and replicas of all versions must store the same bytes.
So the messages are a fixed format, which only this module parses. Give new refusals structured fields.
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
"""Match foreign key errors from `References`. Groups: what was refused, and the referencing table."""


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
    """Add the table and constraint names to the error of a refused commit, as PostgreSQL does.

    The client may see the names, because its own write was to that table.
    """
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
