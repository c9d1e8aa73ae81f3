"""Checks a table's foreign keys on the leader, before a definition or a write of the table."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from node.access.roles import Permission, Principal, require
from node.ledger.transaction import Transaction
from node.problems import Problem
from node.query.messages import Write
from node.service.statement_tables import tables_of
from node.service.stored_refusals import Concealed, without_referrer
from stele.format.names import table_name
from stele.query.postgres.key_names import properties_of
from stele.query.postgres.sqlstates import NOT_SUPPORTED
from stele.rules.declaration import Declaration, Reference
from stele.rules.errors import RuleBroken
from stele.rules.references import keys_of, references_of
from stele.rules.table import TableEntry
from storage.journal.blocks import Leaf
from storage.view import View

_KNOWING: tuple[Permission, ...] = ("read", "write")


def resolved(view: View, table: str, declaration: Declaration | None) -> Declaration | None:
    """The declaration with the exact names of the referenced tables, which may be given in any case."""
    if declaration is None or not declaration.references:
        return declaration
    names = [table, *(each.name for each in tables_of(view) if each.state == "active" and each.name != table)]

    def exact(reference: Reference) -> Reference:
        found = [each for each in names if each.lower() == reference.table.lower()]
        return replace(reference, table=found[0]) if len(found) == 1 else reference

    return replace(declaration, references=tuple(map(exact, declaration.references)))


def check_targets(view: View, principal: Principal, before: Declaration | None, wanted: TableEntry) -> None:
    """Check the foreign keys of a table that is to get the entry `wanted`. `before` is from `with_keys`.

    Raises Problem if a foreign key is invalid, or is new and refers to a table that `principal` may not read.
    """
    known = {(each.fields, each.table) for each in references_of(before)}
    for each in keys_of(wanted):
        if each.table != wanted.name and (each.fields, each.table) not in known:
            require(principal, "read", view.ledger, each.table)
    try:
        view.references.check_entry(wanted)
    except RuleBroken as error:
        raise concealed(Problem(error.code, str(error))) from error


def check_actions(transaction: Transaction, writes: Iterable[Write]) -> None:
    """Raise Problem if a transaction both deletes and writes a row whose delete has an action.

    The commit refuses a delete from a table that a `Reference` names. But it sees only the outcome of both
    writes, and would succeed without the action, such as CASCADE.
    """
    referrers = transaction.view.references.referrers
    for each in writes:
        for entry, reference in referrers.get(each.table, ()):
            if not isinstance(reference, Reference):
                break
            action = properties_of(entry.declaration, reference).on_delete
            if action != "no action" and transaction.reverses(each.table, each.key, each.document):
                detail = f"ON DELETE {action.upper()} is not supported: update the row instead of deleting it"
                raise Problem("query-invalid", detail, sqlstate=NOT_SUPPORTED)


def acted_tables(view: View, leaves: Iterable[Leaf]) -> set[str]:
    """The tables that the actions of foreign keys may have written in a transaction with these leaves."""
    deleted = {table_name(each.table) for each in leaves if each.op != "put"}
    return {entry.name for table in deleted for entry, _ in view.references.acting(table)}


def concealed(problem: Problem) -> Problem:
    """A refusal without the name of a referencing table, which the sender may not know."""
    if (found := without_referrer(problem.detail)) is None:
        return problem
    detail, referrer, advice = found
    problem.detail += advice
    return Concealed(problem, detail + advice, referrer)


def revealed(problem: Problem, principal: Principal, ledger: str) -> Problem:
    """Restore the referencing table's name in a foreign key error, if the principal may use the table."""
    if not isinstance(problem, Concealed):
        return problem
    is_known = any(principal.may(each, ledger, problem.referrer) for each in _KNOWING)
    return problem.whole if is_known else problem
