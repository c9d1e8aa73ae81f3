"""The steps that a node executes for a CREATE, ALTER or DROP in PostgreSQL's dialect."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from stele.query.postgres.sqlstates import NOT_SUPPORTED
from stele.query.syntax.schema import CreateIndex, CreateTable, DropIndex, DropTable
from stele.rules.conditions import terms_of
from stele.rules.declaration import Check, Condition, Declaration, Field, field_named
from stele.rules.keys import RULE as KEY_RULE
from stele.rules.sql import TYPES_TABLE, Sql

ABSENT = "$absent"
"""The name of the rule that no existing document has a value for a new column."""
VALUELESS = "$valueless"
"""The name of the rule that columns have no values, so that they can take any type."""
_KEPT = "$kept"
"""The name of a temporary CHECK constraint, which ensures that the columns being dropped hold no values.

It is used in tables that are write-once or require approvals.
"""

REFUSALS = {
    ABSENT: (
        NOT_SUPPORTED,
        "documents have a field with the new column's name: choose another name, "
        "or remove the field with UPDATE … REMOVE in Stele's dialect",
    ),
    KEY_RULE: (
        NOT_SUPPORTED,
        "the primary key would give existing rows other keys, and keys never change: create a table with "
        "this primary key and copy the rows, or use a unique index",
    ),
    _KEPT: (
        "42501",
        "it is write-once or needs approvals, and dropping a column would hide values of its rows: keep the "
        "column, and DROP NOT NULL if new rows lack it",
    ),
}
"""SQLSTATEs and messages for changes that PostgreSQL would allow, by the rule that a document breaks."""


def columns_of(condition: Condition) -> set[str]:
    return {each.path[0] for each in terms_of(condition) if each.path}


def without_values(rule: str, fields: Sequence[Field]) -> Check:
    """A check that fails for every document with a value in one of the fields."""
    nulls = [Condition("is-null", (Condition("field", path=(each.name,)),)) for each in fields]
    return Check(rule, Condition("and", (*nulls, Condition("true"))))


class Redeclare(msgspec.Struct, frozen=True, tag=True):
    """A step that changes a table's schema from `before` to `after`.

    The existing documents are validated against `tested`, which may be stricter than `after`.
    """

    table: str
    before: Declaration | None
    after: Declaration | None
    tested: Declaration | None
    write_once: bool | None = None
    sql: Sql | None = None
    """The table's new properties, which may be empty. None keeps the present ones."""
    replaced_sql: Sql | None = None
    """With `sql`, the member `sql` of the entry for which the step was planned."""
    added: tuple[str, ...] = ()
    """The new columns, for which no document may have a value yet."""
    defaults: tuple[Field, ...] = ()
    """The new columns whose defaults become their initial values when the statement runs."""
    widens: bool = False
    """Whether all valid documents stay valid, so that none is read."""
    advice: str = ""
    """The end of the message if a document breaks a new rule."""

    def protecting(self) -> Redeclare:
        """Add a check that dropped columns are empty, for a table that is write-once or needs approvals."""
        kept, tested = (self.after or Declaration()).fields, self.tested or Declaration()
        dropped = [each for each in (self.before or Declaration()).fields if not field_named(kept, each.name)]
        if not dropped or tested.closed:  # A closed table refuses the values of undeclared fields anyway.
            return self
        checks = (without_values(_KEPT, dropped), *tested.checks)
        lacking = [each for each in dropped if not field_named(tested.fields, each.name)]
        return replace(self, tested=replace(tested, fields=(*tested.fields, *lacking), checks=checks))


class Convert(msgspec.Struct, frozen=True, tag=True):
    """Change the types of columns.

    If it `may_be_free`, and all documents obey `change.tested`, no row is written. Otherwise `statement`
    converts the rows, and the `indexes` are created anew.
    """

    change: Redeclare
    may_be_free: bool
    statement: str
    indexes: tuple[CreateIndex, ...]


class Restart(msgspec.Struct, frozen=True, tag=True):
    """Restart the counter of a serial or identity column at `number`."""

    table: str
    column: str
    number: int


class Run(msgspec.Struct, frozen=True, tag=True):
    """Run a statement that writes rows of `table`, and that sees the earlier steps."""

    table: str
    statement: str


class Unused(msgspec.Struct, frozen=True, tag=True):
    """Require at the commit that an unused table has had no row from another transaction."""

    table: str
    is_blank: bool = False
    """Whether its counters must be unused too."""


class ChangeTypes(msgspec.Struct, frozen=True, tag=True):
    """Require that the sender sees all tables, and that none changes before the commit."""

    table: str = TYPES_TABLE


Step = (
    ChangeTypes
    | Convert
    | CreateTable
    | CreateIndex
    | DropIndex
    | DropTable
    | Redeclare
    | Restart
    | Run
    | Unused
)


class Truncate(msgspec.Struct, frozen=True, tag=True):
    """Delete all rows of tables. With `cascades`, also those of the tables that reference them."""

    tables: tuple[str, ...]
    cascades: bool
    restarts: bool
    """Whether the counters of all these tables start again."""


class SetConstraints(msgspec.Struct, frozen=True, tag=True):
    """Choose when a transaction checks the deferrable keys with these names, or without names all."""

    names: tuple[str, ...]
    is_deferred: bool


class SchemaSteps(msgspec.Struct, frozen=True, tag=True):
    """The steps of one DDL statement. The node adds all of them to a transaction, or none."""

    steps: tuple[Step, ...] = ()
    warnings: tuple[str, ...] = ()
    ignored: CreateTable | None = None
    """The definition that CREATE TABLE IF NOT EXISTS skipped because the table already exists."""
    key_command: Truncate | SetConstraints | None = None
    """In place of steps, a statement that defines nothing. It involves tables that a client may not see."""
