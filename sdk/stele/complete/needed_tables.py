"""Work out which tables a statement reads, without trusting the server."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from stele.query.errors import QueryError, QueryInvalid
from stele.query.plan.statement import plan
from stele.query.syntax.parser import parse
from stele.query.syntax.tree import Define, Delete, Explain, Insert, Name, Update, names_in
from stele.wire.errors import Invalid, NotProvable


def provable_names(statement: str) -> set[Name]:
    """Check that a statement can be verified, and return all its identifiers: any may name a table.

    Raises Invalid if it is not a query, or uses history(), changes() or AS OF.
    """
    try:
        tree, _, past_tables = parse(statement)
    except QueryError as error:
        raise Invalid(str(error)) from error
    if isinstance(tree, (Define, Delete, Explain, Insert, Update)):
        raise Invalid("only the answer to a query can be verified")
    if past_tables:
        raise NotProvable(
            "a statement with history(), changes() or AS OF cannot be verified: for the past, pass as_of or "
            "as_of_seq",
            code="past",
        )
    return set(names_in(tree))


def needed_tables(statement: str, tables: Collection[str]) -> list[str]:
    """The tables that the statement needs to resolve its names.

    An administrator could inject values by creating a table named like a variable or field. So planning
    begins without tables, and adds a table only for a name that it cannot resolve. Raises QueryInvalid, also
    if a table's name has the wrong letter case: someone could create another table with that spelling.
    """
    names = {each.at: each for each in names_in(parse(statement).tree)}
    needed = resolving_tables(statement, tables)
    # A node would read these, so the statement would silently mean something else here.
    named = {each.text for each in names.values()}.intersection(tables)
    inexact = [each for each in names.values() if each.text not in named]
    named |= {table for table in tables if any(each.matches(table) for each in inexact)}
    check_unambiguous(plan(statement, named, is_draft=True, rewrites=frozenset()).collection_tables, needed)
    return needed


def resolving_tables(statement: str, tables: Collection[str]) -> list[str]:
    """Return the `tables` that the statement needs to resolve its names. Raises QueryInvalid.

    A node might read additional tables for the same statement; `needed_tables` also checks for that.
    """
    names = {each.at: each for each in names_in(parse(statement).tree)}
    needed: list[str] = []
    while True:
        try:
            plan(statement, needed, is_draft=True, rewrites=frozenset())
        except QueryInvalid as error:
            name = names.get(error.at)
            same = [] if name is None else [each for each in tables if name.matches(each)]
            if name is None or not set(same) - set(needed) or name.text in needed:
                raise
            if name.text not in same:
                message = f"a verified or signed statement must spell tables exactly: write {same[0]}"
                raise QueryInvalid(message, statement, name.at) from error
            needed.append(name.text)
        else:
            return needed


def check_unambiguous(read: Iterable[str], needed: Collection[str]) -> None:
    """Raise QueryInvalid if the server and the client disagree on whether a name is a table.

    `read` are the tables in the server's interpretation of the statement, `needed` those in the client's.
    """
    name = min(set(read).difference(needed), default=None)
    if name is not None:
        raise QueryInvalid(
            f"{name!r} is a table, but could also be a variable or field here: rename the variable, give the "
            "field a prefix, or read the table in a FROM clause"
        )
