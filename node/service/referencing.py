"""What the leader checks before a table gets references: by its creation, a change, or its restoration."""

from __future__ import annotations

from msgspec.structs import replace

from node.access.roles import Principal, require
from node.problems import Problem
from node.service.statement_tables import tables_of
from stele.rules.declaration import Declaration, Reference
from stele.rules.errors import RuleBroken
from stele.rules.references import references_of
from stele.rules.table import TableEntry
from storage.view import View


def resolved(view: View, table: str, declaration: Declaration | None) -> Declaration | None:
    """The declaration with the exact names of the referenced tables, which may be given in any case."""
    if declaration is None or not declaration.references:
        return declaration
    names = [table, *(each.name for each in tables_of(view) if each.state == "active" and each.name != table)]

    def exact(reference: Reference) -> Reference:
        found = [each for each in names if each.lower() == reference.table.lower()]
        return replace(reference, table=found[0]) if len(found) == 1 else reference

    return replace(declaration, references=tuple(map(exact, declaration.references)))


def check_targets(
    view: View, principal: Principal, table: str, before: Declaration | None, wanted: Declaration | None
) -> None:
    """Raise Problem unless the principal may learn the keys of new targets, and the tables fit together."""
    for each in references_of(wanted):
        if each.table != table and each not in references_of(before):
            require(principal, "read", view.ledger, each.table)
    try:
        view.references.check_entry(TableEntry(table, "active", declaration=wanted))
    except RuleBroken as error:
        raise Problem(error.code, str(error)) from error
