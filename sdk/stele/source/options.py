"""Merge the command-line options of `stele source postgres` into the settings saved in the ledger."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from typing import NamedTuple

import psycopg2
from msgspec.structs import replace
from psycopg2.extensions import connection as Connection

from stele.common.errors import UsageError
from stele.source.catalogue import Catalogue, Definition, read_catalogue, scope_of
from stele.source.database import query
from stele.source.dropped import with_choice
from stele.source.identities import assigned, enter
from stele.source.reasons import Reason, merged
from stele.source.sensitive import is_secret_name, needs_acceptance
from stele.source.state import Settings
from stele.source.tables import UnfitTable, identifier
from stele.source.values import TYPE_MAP


@dataclass(frozen=True)
class Options:
    """The options of `stele source postgres`. The ledger remembers those that name tables and columns."""

    dsn: str
    tables: Sequence[str] = ()
    excluded: Sequence[str] = ()
    slot: str | None = None
    key_secret: bytes | None = None
    excluded_tables: Sequence[str] = ()
    insert_only: Sequence[str] = ()
    included: Sequence[str] = ()
    upgrades_types: bool = False
    keeps_dropped: bool | None = None
    has_sparse_columns: bool | None = None

    def __repr__(self) -> str:
        return "Options(…)"


class Chosen(NamedTuple):
    """The settings after applying the options. `added` has the newly named tables."""

    settings: Settings
    added: set[str]
    warnings: Sequence[str] = ()


def with_options(connection: Connection, settings: Settings, options: Options) -> Chosen:
    """Apply the command's options to the saved settings. Raises UnfitTable and UsageError."""
    schemas = [_schema(connection, each[:-2]) for each in options.tables if each.endswith(".*")]
    prefixes = [_prefix(connection, each[:-1]) for each in options.excluded_tables if each.endswith("*")]
    settings = replace(
        with_choice(settings, options.keeps_dropped),
        schemas=tuple(dict.fromkeys([*settings.schemas, *schemas])),
        excluded_prefixes=tuple(dict.fromkeys([*settings.excluded_prefixes, *prefixes])),
    )
    if options.has_sparse_columns is not None:
        if not options.has_sparse_columns and settings.has_sparse_columns:
            settings = settings.with_reason(Reason("schema", ("--no-sparse-columns was given",)))
        settings = replace(settings, has_sparse_columns=options.has_sparse_columns)
    keyed = [quoted_name(connection, each) for each in options.tables if not each.endswith(".*")]
    insert_only = [quoted_name(connection, each) for each in options.insert_only]
    removed = [quoted_name(connection, each) for each in options.excluded_tables if not each.endswith("*")]
    excluded = [_column(connection, each) for each in options.excluded]
    included = [_column(connection, each) for each in options.included]
    if both := {*removed} & {*keyed, *insert_only} or {".".join(each) for each in {*excluded} & {*included}}:
        raise UsageError(f"the options both follow and exclude {min(both)}")

    scope = scope_of(settings)
    names = {*scope.names, *keyed, *insert_only, *removed, *(each[0] for each in (*excluded, *included))}
    choice = _EntryEditor(read_catalogue(connection, scope._replace(names=names)), settings)
    for name, entry in choice.entries.items():
        if entry.names[0].startswith(tuple(prefixes)):
            choice.entries[name] = replace(entry, is_removed=True, is_kept=False)
    for table in removed:
        choice.remove(table)
    named = {choice.follow(table, is_insert_only=table in insert_only) for table in (*keyed, *insert_only)}
    for table, column in excluded:
        choice.exclude(table, column)
    for table, column in included:
        choice.include(table, column)
    if options.upgrades_types:
        choice.upgrade_types()
    known = {name for name, each in settings.tables.items() if each.is_kept or not each.is_removed}
    return Chosen(replace(settings, tables=choice.entries), named - known, choice.warnings)


class _EntryEditor:
    """Applies command options to a copy of the per-table settings. Methods take quoted table names."""

    def __init__(self, catalogue: Catalogue, settings: Settings) -> None:
        self.entries = dict(settings.tables)
        self.warnings: list[str] = []
        self._catalogue, self._settings = catalogue, settings

    def remove(self, table: str) -> None:
        name = self._entry(table)
        self.entries[name] = replace(self.entries[name], is_removed=True, is_kept=False)

    def follow(self, table: str, *, is_insert_only: bool) -> str:
        name, found = self._entry(table), self._catalogue.by_name.get(table)
        entry = self.entries[name]
        if found is None or found.key is None:
            is_insert_only |= entry.is_insert_only
        elif is_insert_only and not entry.is_insert_only and found.key.is_immediate:
            raise UsageError(f"{table} has a key, so that all its changes can be recorded: use --table")
        entry = replace(entry, is_removed=False, is_insert_only=is_insert_only)
        self.entries[name] = entry
        # Naming a table is a decision about its key only if the table would be followed anyway.
        if found and found.schema in self._settings.schemas:
            self._accept_key(name, found)
        return name

    def exclude(self, table: str, column: str) -> None:
        name = self._entry_with(table, column, may_come_later=True)
        entry = self.entries[name]
        self.entries[name] = replace(
            entry,
            excluded=tuple(dict.fromkeys((*entry.excluded, column))),
            undecided_columns=tuple(each for each in entry.undecided_columns if each != column),
        )

    def include(self, table: str, column: str) -> None:
        name = self._entry_with(table, column, may_come_later=is_secret_name(column))
        entry, found = self.entries[name], self._catalogue.by_name.get(table)
        numbers = {each.number for each in found.attributes if each.name == column} if found else set()
        self.entries[name] = replace(
            entry,
            excluded=tuple(each for each in entry.excluded if each != column),
            excluded_numbers=tuple(each for each in entry.excluded_numbers if each not in numbers),
            accepted_columns=tuple(dict.fromkeys((*entry.accepted_columns, column))),
            undecided_columns=tuple(each for each in entry.undecided_columns if each != column),
        )
        if found and found.key and column in found.key.columns:
            self._accept_key(name, found)

    def _accept_key(self, name: str, found: Definition) -> None:
        entry = self.entries[name]
        table = self._catalogue.table(replace(entry, oid=found.oid))
        if needs_acceptance(self._settings, entry, table):
            self.entries[name] = replace(entry, accepted_key=table.key)

    def upgrade_types(self) -> None:
        """Switch all tables to the newest mapping of PostgreSQL's types to field types.

        The next reconcile writes the declarations.
        """
        reason = Reason("schema", ("the types were upgraded",))
        for name, entry in self.entries.items():
            if entry.type_map != TYPE_MAP:
                self.entries[name] = replace(entry, type_map=TYPE_MAP, reason=merged(entry.reason, reason))

    def _entry_with(self, table: str, column: str, *, may_come_later: bool = False) -> str:
        known = {*self.entries}
        name, found = self._entry(table), self._catalogue.by_name.get(table)
        entry = self.entries[name]
        if found and name not in known and found.schema not in self._settings.schemas:
            raise UsageError(f"{table} is not followed, so it has no column to choose: add --table")
        present = [each.name for each in found.attributes] if found else []
        if column not in (*present, *entry.excluded, *entry.columns):
            problem = f"table {table} has no column {column}"
            if not may_come_later:
                raise UnfitTable(problem)
            # After a typing error, the first copy would record the intended column.
            others = {each.lower(): each for each in present if each not in entry.excluded}
            if not entry.is_recorded and (similar := get_close_matches(column.lower(), others, cutoff=0.75)):
                raise UnfitTable(
                    f"{problem}: name {identifier(others[similar[0]])}, or give this after the first copy"
                )
            self.warnings.append(f"{problem} yet: the option applies if it is added, so check the spelling")
        return name

    def _entry(self, table: str) -> str:
        """The ledger table name for a PostgreSQL table. Adds the table to the settings if it is new."""
        if (found := self._catalogue.by_name.get(table)) is None or found.is_partition:
            for name, each in self.entries.items():  # It was dropped, renamed or attached since a start.
                if table in each.names:
                    return name
            if found:
                raise UnfitTable(f"{table} is a partition: name its root")
            raise UnfitTable(
                f"the database has no table {table}: name its schema, and quote capitals as in SQL"
            )
        names = [name for name, each in assigned(self._catalogue, self.entries).items() if each is found]
        is_removed = table.startswith(self._settings.excluded_prefixes)
        return names[0] if names else enter(self.entries, found, is_removed=is_removed)


def quoted_name(connection: Connection, text: str) -> str:
    """Quote and qualify a table name: `Orders` becomes `"public"."orders"`."""
    return _sql_name(_parts(connection, text))


def _schema(connection: Connection, text: str) -> str:
    schema = ".".join(_parts(connection, text))
    if not query(connection, "SELECT 1 FROM pg_namespace WHERE nspname = %s", schema):
        raise UnfitTable(f"the database has no schema {text}")
    return schema


def _prefix(connection: Connection, text: str) -> str:
    """Convert a prefix of table names to a prefix of `sql_name`: `tmp_` becomes `"public"."tmp_`."""
    return (
        quoted_name(connection, text + "x")[:-2] if text.endswith(".") else quoted_name(connection, text)[:-1]
    )


def _column(connection: Connection, text: str) -> tuple[str, str]:
    *parts, column = _parts(connection, text)
    if not parts:
        raise UsageError(f"--exclude and --include need TABLE.COLUMN, not {text}")
    return _sql_name(parts), column


def _parts(connection: Connection, text: str) -> list[str]:
    try:
        return list(query(connection, "SELECT parse_ident(%s)", text)[0][0])
    except (psycopg2.DataError, ValueError):
        raise UnfitTable(f'{text!r} is not a name as in SQL, such as billing.invoices or "Order"') from None


def _sql_name(parts: Sequence[str]) -> str:
    return ".".join(map(identifier, ["public", *parts] if len(parts) == 1 else parts))
