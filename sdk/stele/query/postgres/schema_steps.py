"""What a node does for one CREATE, ALTER or DROP of the PostgreSQL dialect."""

from __future__ import annotations

import msgspec

from stele.query.errors import QueryInvalid
from stele.query.syntax.schema import CreateIndex, CreateTable, DropIndex, DropTable
from stele.rules.declaration import Declaration

ABSENT = "$absent"
"""The check of `Redeclare.tested` that no document has a value for a new column."""
EMPTY = "$empty"
"""The check of `Redeclare.tested` that no document needs the default of a new column."""


class Redeclare(msgspec.Struct, frozen=True, tag=True):
    """Replace the declaration `before`. The existing documents must obey `tested`, which may be stricter."""

    table: str
    before: Declaration | None
    after: Declaration | None
    tested: Declaration | None
    write_once: bool | None = None

    def applied(self, current: Declaration | None) -> Declaration | None:
        """Raises QueryInvalid if the table has changed since the statement was planned."""
        if current != self.before:
            raise QueryInvalid(f"table {self.table!r} was altered meanwhile: repeat the statement")
        return self.after


Step = CreateTable | CreateIndex | DropIndex | DropTable | Redeclare


class SchemaSteps(msgspec.Struct, frozen=True, tag=True):
    """Changes that make one block each, in order. A new index is ready before the next step."""

    steps: tuple[Step, ...] = ()
