"""Convert table declarations from and to SQL. Invalid SQL raises QueryInvalid."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations

from stele.query.syntax.alterations import Action, SetClosed, action_warnings, applied
from stele.query.syntax.checks import Place
from stele.query.syntax.definitions import DefinitionParser
from stele.query.syntax.schema import AlterTable, CreateTable, quoted
from stele.query.syntax.tokens import TEXT_SIZE_MAX
from stele.rules.conditions import condition_text
from stele.rules.declaration import (
    CHECKS_MAX,
    FIELDS_MAX,
    REFERENCES_MAX,
    Declaration,
    Reference,
    field_text,
    path_text,
)
from stele.rules.differences import ignored_warnings, rules_in
from stele.rules.redeclaration import merged
from stele.rules.sql_fields import with_sql_types


def parse_declaration(definitions: Sequence[str], *, closed: bool = False) -> Declaration | None:
    """The declaration with these fields and checks, as in CREATE TABLE. None if it declares nothing.

    Each text has one or more definitions, and nothing else.
    """
    texts = [definitions] if isinstance(definitions, str) else definitions
    whole = Place(", ".join(texts), 0)
    if len(whole.text) > TEXT_SIZE_MAX:
        raise whole.invalid(f"the definitions of a table have at most {TEXT_SIZE_MAX} characters")
    actions: list[Action] = []
    for text in texts:
        parser = DefinitionParser(text)
        actions += parser.definitions()
        if parser.token.kind != "end":
            raise parser.wrong("NOT NULL, CHECK (…) or the end of the definition")
        if len(actions) > FIELDS_MAX + CHECKS_MAX + REFERENCES_MAX + 1:
            raise whole.invalid(f"a table has at most {FIELDS_MAX} declared fields and {CHECKS_MAX} checks")
    return applied(None, [*actions, SetClosed(closed)], whole)


def altered(declaration: Declaration | None, change: AlterTable) -> Declaration | None:
    """A table's declaration after ALTER TABLE. None if it declares nothing."""
    table, actions, _ = DefinitionParser(change.statement).alter_table()
    return applied(declaration, actions, Place(change.statement, table.at))


def alteration_warnings(
    change: AlterTable, before: Declaration | None, after: Declaration | None
) -> list[str]:
    """The warnings of an ALTER TABLE that changed the declaration `before` to `after`."""
    if before is None or after is None:
        return []
    _, actions, _ = DefinitionParser(change.statement).alter_table()
    copies = [
        f"check {quoted(new.name)} repeats check {quoted(old.name)}: DROP CONSTRAINT removes a copy"
        for old, new in combinations(after.checks, 2)
        if new not in before.checks and new.condition == old.condition
    ]
    return copies + [text for each in actions for text in action_warnings(change.table, each, before, after)]


def creation_warnings(
    change: CreateTable, found: Declaration | None, write_once: bool, *, is_postgres: bool = False
) -> list[str]:
    """Warn if CREATE TABLE IF NOT EXISTS differs from the existing table.

    A statement with only the table's name never warns.
    """
    if change.declaration is None and not change.write_once:
        return []
    given = with_sql_types(change.declaration or Declaration(), change.sql)
    wanted = rules_in(given if is_postgres else merged(given, found), write_once=change.write_once)
    return ignored_warnings(f"table {change.table!r}", wanted, rules_in(found, write_once=write_once))


def definitions_of(declaration: Declaration | None) -> list[str]:
    """Format the fields, then the constraints, as SQL for `parse_declaration`."""
    if declaration is None:
        return []
    fields = declaration.fields
    key = ", ".join(map(quoted, declaration.primary_key))
    checks = [
        f"CONSTRAINT {quoted(each.name)} CHECK ({condition_text(each.condition, fields, quoted)})"
        for each in declaration.checks
    ]
    return [
        *[field_text(each, quoted) for each in fields],
        *[f"PRIMARY KEY ({key})"] * bool(key),
        *[reference_text(declaration, each) for each in declaration.references],
        *checks,
    ]


def reference_text(declaration: Declaration, reference: Reference) -> str:
    """Format a foreign key as a constraint of CREATE TABLE."""
    paths = ", ".join(path_text(declaration.fields, each, quoted) for each in reference.fields)
    key = f" ({', '.join(map(quoted, reference.key))})" if reference.key else ""
    return (
        f"CONSTRAINT {quoted(reference.name)} FOREIGN KEY ({paths}) REFERENCES {quoted(reference.table)}{key}"
    )


def create_table_text(name: str, declaration: Declaration | None, write_once: bool) -> str:
    """Format a CREATE TABLE statement on one line."""
    options = {"write_once": write_once, "closed": declaration is not None and declaration.closed}
    text = f"CREATE TABLE {quoted(name)}"
    if definitions := definitions_of(declaration):
        text += f" ({', '.join(definitions)})"
    if chosen := [f"{option} = TRUE" for option, is_set in options.items() if is_set]:
        text += f" WITH ({', '.join(chosen)})"
    return text
