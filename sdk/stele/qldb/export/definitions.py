"""Reconstruct the tables and indexes of a QLDB journal from its statements."""

from __future__ import annotations

from collections import Counter

from amazon.ion.simple_types import IonPyDict
from amazon.ion.symbols import SymbolToken

from stele.qldb.errors import InvalidIon
from stele.qldb.ids import following_id, id_bytes
from stele.qldb.ion import read_text
from stele.query.errors import QueryInvalid
from stele.query.syntax.parser import parse
from stele.query.syntax.schema import CreateIndex, CreateTable, DropIndex, DropTable, UndropTable
from stele.query.syntax.tree import Define, Name
from stele.query.values.model import Literals, Value
from stele.rules.table import TableEntry

_SHOWN_LENGTH_MAX = 200


class Definitions:
    """Replays statements that define tables. `tables` has the existing tables with their indexes."""

    def __init__(self) -> None:
        self.tables: dict[str, list[CreateIndex]] = {}
        self.dropped: dict[str, list[CreateIndex]] = {}
        self._names: dict[str, str] = {}
        self._newest: dict[str, str] = {}
        """By name: the id of the newest table with documents."""

        self._places_taken: Counter[str] = Counter()
        """Counts, by QLDB table id, how often writes under a table name switched to this table.

        Tables can share a name through DROP and UNDROP. Each switch needs a new table in the ledger.
        """

        self._dropped_ids: dict[str, str | None] = {}
        """Maps a dropped table's name to the QLDB table id last written under that name before the drop."""

        self._dropped_before: dict[str, str | None] = {}
        """By table name: the previous value in `_dropped_ids`, restored if the drop is undone."""

        self._notes: list[str] = []
        self._unclear: set[str] = set()
        """Tables with a DROP INDEX whose index is unknown, because its id occurs nowhere else."""

        self._restored_ids: set[str] = set()
        self._incomplete_ids: set[str] = set()
        self.incomplete: set[str] = set()
        """The existing tables that were restored without their documents, as another had taken their name."""

    @property
    def notes(self) -> list[str]:
        """Messages about QLDB table and index definitions that the import cannot reproduce in Stele."""
        return [
            *self._notes,
            *(
                f"table {table} has an index that was dropped in QLDB: its journal does not say which"
                for table in sorted(self._unclear)
            ),
            *(
                f"an empty table with id {table_id} was restored in QLDB: its journal does not say its name"
                for table_id in sorted(self._restored_ids - self._names.keys())
            ),
        ]

    @property
    def emptied(self) -> dict[str, bytes]:
        """The tables that had documents, were dropped, and were then recreated and left empty.

        Maps each name to a transaction id that identifies the old table: the id of its creation in Stele.
        """
        return {
            name: self._creator(name)
            for name, table_id in self._dropped_ids.items()
            if name in self.tables and table_id is not None and self._newest[name] == table_id
        }

    @property
    def filled(self) -> dict[str, bytes]:
        """Map the name of each table with documents to the id of the transaction that creates the table."""
        emptied = self.emptied
        return {
            name: self._creator(name) for name in self.tables if name in self._newest and name not in emptied
        }

    def _creator(self, name: str) -> bytes:
        """Return the id of the transaction with which the import creates table `name`. Raises InvalidId.

        If several tables have had that name, this means the table that was written to last.
        """
        table_id = self._newest[name]
        found = id_bytes(table_id)
        for _ in range(self._places_taken[table_id] - 1):
            found = following_id(found)
        return found

    def note_table(self, table_id: str, name: str) -> None:
        """Record the table of a document, in case its creation is not part of the export."""
        if self._newest.get(name) != table_id:
            self._newest[name] = table_id
            self._places_taken[table_id] += 1
        if table_id not in self._names:
            self._names[table_id] = name
            # A table that was empty when it was dropped has documents only after it was restored.
            self.tables.setdefault(name, self.dropped.pop(name, []))

    def set_table(self, entry: TableEntry) -> None:
        """Update the tracked tables and indexes from a table definition in Stele's own format."""
        name = entry.name
        if entry.system:
            return
        if entry.state == "active":
            if self.dropped.pop(name, None) is not None and not entry.is_creation:
                self._dropped_ids[name] = self._dropped_before.get(name)
            self.tables[name] = [
                CreateIndex(name, each.name, each.fields, each.unique, each.provable, each.sum)
                for each in entry.indexes
            ]
        elif name in self.tables:
            self._drop(name)
        note = f"the declaration and the rules of table {name} were not carried over"
        if (entry.declaration or entry.retention or entry.is_protected) and note not in self._notes:
            self._notes.append(note)

    def _drop(self, table: str) -> None:
        self.dropped[table] = self.tables.pop(table, [])
        self._dropped_before[table] = self._dropped_ids.get(table)
        self._dropped_ids[table] = self._newest.get(table)
        self.incomplete.discard(table)

    def apply(self, statement: str) -> None:
        """Update the tracked tables and indexes from a committed DDL statement."""
        try:
            tree = parse(statement, _LITERALS).tree
        except QueryInvalid as error:
            self._notes.append(f"not carried over: {statement[:_SHOWN_LENGTH_MAX]} ({error})")
            return
        if not isinstance(tree, Define):
            return
        table = "" if tree.table is None else self._target(tree.table)
        match tree.change:
            case CreateTable(table=name, tags=tags):
                self.tables[name] = []
                self.dropped.pop(name, None)
                if tags:
                    self._notes.append(f"the tags of table {name} were not carried over: {tags}")
            case DropTable():
                self._drop(table)
            case UndropTable(table_id=table_id):
                self._restored_ids.add(table_id)
                restored = self._names.get(table_id)
                if restored is not None and restored in self.dropped:
                    self.tables[restored] = self.dropped.pop(restored)
                    if self._newest[restored] == table_id:
                        del self._dropped_ids[restored]
                    else:
                        self._incomplete_ids.add(table_id)
                        self._notes.append(
                            f"table {restored} was restored in QLDB after another one had had its name: "
                            "documents that did not change later are only in its history"
                        )
                    if table_id in self._incomplete_ids:
                        self.incomplete.add(restored)
            case CreateIndex(fields=fields) as index:
                indexes = self.tables.setdefault(table, [])
                if all(each.fields != fields for each in indexes):
                    indexes.append(index)
            case DropIndex():
                self._unclear.add(table)

    def _target(self, name: Name) -> str:
        """The table that a statement names."""
        if name.text in self.tables:
            return name.text
        return next(filter(name.matches, self.tables), name.text)


def _tags(text: str) -> Value:
    """Parse the tags of a CREATE TABLE, the only Ion literal that a DDL statement can have."""
    try:
        found = read_text(text)
    except InvalidIon as error:
        raise ValueError(str(error)) from error
    if not isinstance(found, IonPyDict):
        return found
    return {name: each.text if isinstance(each, SymbolToken) else each for name, each in found.items()}


_LITERALS = Literals(float, _tags)
