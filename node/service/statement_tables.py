"""The tables of a ledger as statements see them, cached until the catalogue or an index changes."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from node.access.roles import Principal
from node.ledger.pending import PendingView
from node.ledger.planned import for_statements
from node.ledger.transaction import Transaction
from node.query.in_node import with_linked
from stele.query.syntax.schema import Index, Table
from stele.query.syntax.tokens import may_read_past
from stele.query.values.names import fold
from stele.rules.contexts import SOURCE_TABLE
from stele.rules.declaration import identities_of
from storage.index.reading import HeldIndex, IndexInfo
from storage.view import SchemaStamp, TableInfo, View

HeldIndexes = Mapping[tuple[str, str], HeldIndex]

LEDGERS_CACHED = 64

SEARCHED_LENGTH_MAX = 8_192
"""The length of the longest statement that the event loop searches for names. Others get all tables."""

_command = re.compile(r"\s*(select|with|insert|update|delete)\b").match
_names_counter = re.compile(r"(?:next|set|curr)val|pg_get_serial_sequence").search
_words = re.compile(r"\w+", re.ASCII).findall
_words_with_hyphens = re.compile(r"[\w-]+", re.ASCII).findall


class _Forms(NamedTuple):
    """A table's schema for reads outside a transaction, inside one, and after it wrote to the table."""

    created_seq: int
    plain: Table
    watched: Table
    written: Table


class _Schema(NamedTuple):
    stamp: SchemaStamp | None
    tables: dict[str, _Forms]
    indexes: HeldIndexes
    names: dict[str, list[str]]
    """The names of the tables, by case-folded name and label."""

    linked: dict[str, list[str]]
    """For each table written so far, the tables that share a foreign key with it."""


_SCHEMAS: dict[int, _Schema] = {}
"""Cached schemas by the `id()` of a ledger's catalogue object. Each entry keeps that object alive."""


def usable_tables(
    view: View, principal: Principal, transaction: Transaction | None, statement: str | None = None
) -> tuple[list[Table], HeldIndexes]:
    """Return the tables that the principal may read or write: all, or those that `statement` may use.

    Also returns the indexes for `view.hold_again`. The caller must call `view.release_indexes()` afterwards.
    """
    ledger, found, schema = view.ledger, [], _schema_of(view)
    names = None if statement is None else _used_by(statement, schema)
    if names is not None and not _first_declared(names, schema, principal, ledger):
        # An answer names the types of its values only if the client has some declared table.
        names.update(_first_declared(schema.tables, schema, principal, ledger))
    for name in schema.tables if names is None else sorted(names):
        created_seq, table, watched, written = schema.tables[name]
        may_read, may_write = principal.may("read", ledger, name), principal.may("write", ledger, name)
        if may_read or may_write:
            _, documents = view.use_of(name, created_seq)
            form = table if transaction is None else written if transaction.writes_to(name) else watched
            # The number is that of the newest block, without the writes of an open transaction.
            is_counted = transaction is None and view.is_as_now(name, created_seq) and not view.is_incomplete
            if names is None and transaction is not None and transaction.is_unused(name):
                form = replace(form, is_unused=True, is_blank=_is_blank(transaction, name))
            found.append(
                replace(
                    form, may_read=may_read, may_write=may_write, documents=documents, is_counted=is_counted
                )
            )
    return found, schema.indexes


def _is_blank(transaction: Transaction, table: str) -> bool:
    view = transaction.view
    info = view.table(table)
    if info is None or info.entry.retention or info.entry.holds or info.entry.rules:
        return False
    if transaction.is_new(table):
        return all(each.table_id != info.id for each in transaction.numbers)
    return not any(view.has_counter(info.id, each) for each in identities_of(info.declaration))


def _used_by(statement: str, schema: _Schema) -> set[str] | None:
    """The tables that a statement may use, and perhaps a few more; None if it may use any."""
    if len(statement) > SEARCHED_LENGTH_MAX or may_read_past(statement):
        return None
    text = fold(statement)
    if _names_counter(text):  # The name of a sequence or table is a value then, and may be computed.
        return None
    if (command := _command(text)) is None:
        return None
    words = _words(text) + _words_with_hyphens(text) if "-" in text else _words(text)
    names = {name for word in schema.names.keys() & words for name in schema.names[word]}
    if command[1] == "select":
        return names
    for name in names.difference(schema.linked):
        linked = with_linked([schema.tables[name].plain], [each.plain for each in schema.tables.values()])
        schema.linked[name] = [each.name for each in linked]
    return {each for name in names for each in schema.linked[name]}


def _first_declared(names: Iterable[str], schema: _Schema, principal: Principal, ledger: str) -> list[str]:
    """The first of these tables that is declared, and that the principal may use; empty if there is none."""
    for name in names:
        is_declared = schema.tables[name].plain.declaration is not None
        if is_declared and (principal.may("read", ledger, name) or principal.may("write", ledger, name)):
            return [name]
    return []


def _schema_of(view: View) -> _Schema:
    stamp = view.schema_stamp()
    schema = None if stamp is None else _SCHEMAS.get(id(stamp.catalogue))
    if (
        stamp is not None
        and schema is not None
        and schema.stamp is not None
        and schema.stamp.marks == stamp.marks
    ):
        return schema
    tables = {each.name: _forms(view, each) for each in tables_of(view, with_system=True)}
    names: dict[str, list[str]] = {}
    for name, each in tables.items():
        for word in {fold(name), fold(each.plain.label)}:
            names.setdefault(word, []).append(name)
    schema = _Schema(stamp, tables, view.held_indexes, names, {})
    if stamp is not None:
        _SCHEMAS[id(stamp.catalogue)] = schema
        if len(_SCHEMAS) > LEDGERS_CACHED:
            del _SCHEMAS[next(iter(_SCHEMAS))]
    return schema


def _forms(view: View, info: TableInfo) -> _Forms:
    ready = view.hold_indexes(info.name) if info.state == "active" else []
    indexes = tuple([_with_contents(view, info.name, each) for each in ready])
    if isinstance(view, PendingView) and info.state == "active":
        pending = [each for each in view.indexes(info.name) if each.state == "pending"]
        indexes += tuple([Index(each.name, each.fields, each.unique, is_pending=True) for each in pending])
    table = Table(for_statements(info.entry), indexes, is_beside_source=view.table(SOURCE_TABLE) is not None)
    return _Forms(
        info.created_seq,
        table,
        replace(table, indexes=tuple([replace(each, is_watched=True) for each in indexes])),
        replace(table, indexes=tuple([replace(each, is_watched=True, contents=None) for each in indexes])),
    )


def _with_contents(view: View, table: str, index: IndexInfo) -> Index:
    """Describe an index for the planner, with the kinds of values in its fields if already known."""
    survey = view.index_survey(table, index.name)
    contents = None if survey is None or survey.after is not None else survey.contents
    return Index(index.name, index.fields, index.unique, contents, provable=index.provable, sum=index.sum)


def tables_of(view: View, start: str = "", *, with_system: bool = False) -> Iterator[TableInfo]:
    """The users' tables after the name `start`, by name, including dropped ones."""
    after: str | None = start
    while after is not None:
        tables, after = view.tables(after)
        yield from [each for each in tables if with_system or not each.entry.system]
