"""Parses names and causes out of the stored error messages of refused commands.

Commands from published versions store only a message, and replicas of all versions must store the same bytes.
So the messages are a fixed format, which only this module parses. Give new refusals structured fields.
"""

from __future__ import annotations

import re

from node.problems import Problem
from node.service.labelled_errors import add_labels
from stele.query.postgres.advice import DELETES
from stele.rules.declaration import Declaration, path_text, quoted
from stele.rules.references import with_keys
from storage.store import Store

_TABLE = r"'(?P<table>[\w-]+)'"
_TEXTS = {
    "unique-violation": rf"another document in {_TABLE} .*, and index '(?P<index>[^']+)' is unique",
    "write-once": rf"table {_TABLE} is write-once, .*",
    "constraint-violation": rf".* in table {_TABLE}: field (?P<field>.+) references no document of .*",
}
_BY_FIELD = r", because field .* of table '([\w-]+)' references the table"
_NAMING_REFERRER = {
    re.compile(rf"(.*?: it cannot be deleted){_BY_FIELD}", re.S): f"; {DELETES}",
    re.compile(rf"(.*?: it cannot be deleted this way){_BY_FIELD}", re.S): (
        "; use the statement DELETE, or transaction.delete in transact: they run the foreign keys' actions"
    ),
    re.compile(r"(table '[\w-]+' cannot [a-z ]+), because table '([\w-]+)' references it: .*", re.S): "",
}
"""Foreign key errors from `References`, with advice. Groups: what was refused, and the referencing table."""


class Concealed(Problem):
    """An error that hides the name of a referencing table. `whole` keeps the original error."""

    def __init__(self, whole: Problem, detail: str, referrer: str) -> None:
        super().__init__(whole.slug, detail)
        self.members = {name: value for name, value in whole.members.items() if name != "field"}
        self.whole, self.referrer = whole, referrer


def without_referrer(message: str) -> tuple[str, str, str] | None:
    """A refusal's message without the referencing table, that table, and advice; None if it names none."""
    for pattern, advice in _NAMING_REFERRER.items():
        if found := pattern.fullmatch(message):
            return f"{found[1]}, because the table is referenced", found[2], advice
    return None


def is_of_one_document(index_failure: str) -> bool:
    """Whether an index build failed on one unfit document, rather than on duplicate values."""
    return index_failure.startswith("document ")


def with_names(problem: Problem, store: Store, ledger: str) -> Problem:
    """Add the table and constraint names to the error of a refused commit, as PostgreSQL does.

    The client may see the names, because its own write was to that table.
    """
    if isinstance(problem, Concealed):  # A refused delete.
        whole = problem.whole
        _add_names(whole, store, ledger, {"table": problem.referrer, "field": whole.members.get("field", "")})
    elif problem.slug in _TEXTS and (found := re.fullmatch(_TEXTS[problem.slug], problem.detail, re.S)):
        _add_names(problem, store, ledger, found.groupdict())
    return problem


def _add_names(problem: Problem, store: Store, ledger: str, named: dict[str, str]) -> None:
    state = store.machine.ledgers.get(ledger)
    table = None if state is None else state.tables.get(named["table"])
    declared = (table and with_keys(table.entry)) or Declaration()
    references = [
        each.name
        for each in declared.references
        if path_text(declared.fields, each.fields[0], quoted) == named.get("field")
    ]
    problem.members["table"] = named["table"]
    if constraint := references[0] if len(references) == 1 else named.get("index"):
        problem.members["constraint"] = constraint
    if state is not None:
        add_labels(problem, store.view(ledger))
