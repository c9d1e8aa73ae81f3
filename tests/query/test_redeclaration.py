"""A repeated definition changes nothing, and the notes of a constraint end with it."""

from random import Random

import pytest
from msgspec.structs import replace

from stele.query.postgres.definitions import definition
from stele.query.syntax.declarations import (
    alteration_warnings,
    altered,
    creation_warnings,
    definitions_of,
    parse_declaration,
)
from stele.query.syntax.parser import parse
from stele.query.syntax.schema import Index, Table
from stele.rules.declaration import Field, Reference
from stele.rules.differences import comparable, removal_warnings
from stele.rules.field_notes import Actions
from stele.rules.redeclaration import merged
from stele.rules.table import TableEntry
from tests.query.generated_tables import generated_table


def created(text, is_postgres=True):
    table, *indexes = definition(text, [])[0].steps if is_postgres else [parse(text).tree.change]
    ready = tuple(Index(each.name, each.fields, each.unique) for each in indexes)
    since_seq = 1 if table.write_once else None
    entry = TableEntry(
        table.table, "active", declaration=table.declaration, write_once_seq=since_seq, sql=table.sql
    )
    return Table(entry, ready)


@pytest.mark.system
@pytest.mark.parametrize("is_postgres", [False, True])
@pytest.mark.parametrize("count", [100, pytest.param(1500, marks=pytest.mark.slow)])
def test_repeated_definitions_change_nothing_and_never_warn(is_postgres, count):
    for seed in range(count):
        made = generated_table(Random(seed), "t", is_postgres=is_postgres)
        table = created(made.statement, is_postgres)
        stored = comparable(table.entry)
        texts = definitions_of(stored)
        assert merged(parse_declaration(texts, closed=stored.closed), stored) == stored, made
        wider = merged(parse_declaration([*texts, "extra INT"], closed=stored.closed), stored)
        assert wider == replace(stored, fields=(*stored.fields, Field("INT", "extra"))), made
        assert not removal_warnings("t", stored, wider), made
        additions = "ALTER TABLE t " + ", ".join(f"ADD COLUMN IF NOT EXISTS {each}" for each in made.columns)
        if is_postgres:
            again, added = (definition(each, [table])[0] for each in (made.statement, additions))
            assert not (again.steps + again.warnings + added.steps + added.warnings), made
            ignored = again.ignored
        else:
            ignored, change = (parse(each).tree.change for each in (made.statement, additions))
            assert altered(stored, change) == stored, made
            assert not alteration_warnings(change, stored, stored), made
        write_once = table.entry.write_once_seq is not None
        assert not creation_warnings(ignored, stored, write_once, is_postgres=is_postgres), made
        assert creation_warnings(ignored, wider, write_once, is_postgres=is_postgres), made


def test_notes_end_with_their_constraints():
    declared = created("CREATE TABLE t (a int, b int, c int, CONSTRAINT pk PRIMARY KEY (a, b))").declaration
    first, *others = declared.fields
    first = first.with_note("deferred", "fk").with_note(
        "actions", Actions("fk", on_update="a", on_delete="c").note
    )
    key = Reference("fk", (("a",), ("c",)), "t")
    table = Table.new("t", replace(declared, fields=(first, *others), references=(key,)))
    only_key = Field("INT").with_note("key", "pk").default
    for actions, notes in (
        ("DROP CONSTRAINT fk, ADD CONSTRAINT fk FOREIGN KEY (a, c) REFERENCES t", only_key),
        ("DROP CONSTRAINT fk, DROP PRIMARY KEY, ADD PRIMARY KEY (a)", ""),
    ):
        change = parse(f"ALTER TABLE t {actions}").tree.change
        assert altered(table.declaration, change).fields[0].default == notes
    for actions, notes in (("DROP c", only_key), ("DROP CONSTRAINT fk, DROP CONSTRAINT pk", "")):
        (step,) = definition(f"ALTER TABLE t {actions}", [table])[0].steps
        assert step.after.fields[0].with_note("without").default == notes
