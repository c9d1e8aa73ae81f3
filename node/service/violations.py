"""Names the table and the constraint of a refused commit, as PostgreSQL's errors do.

Replicas store the text of a refusal, so its wording is fixed, and the names are read from it. They are those
of a table that the sender has written.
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


def with_names(problem: Problem, store: Store, ledger: str) -> Problem:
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
