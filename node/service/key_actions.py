"""Runs the actions and checks of PostgreSQL's foreign keys as reads and writes of a transaction.

No lock is needed. If a child commits first, the search's condition fails the parent's delete. If the delete
commits first, `apply` refuses the child. Replicas trust the search, and fsck looks for orphans.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any

from msgspec.json import decode

from node import limits
from node.access.roles import Principal, require
from node.ledger.transaction import Transaction
from node.problems import Problem
from node.query.messages import Write
from node.service.children import Row, candidates, rows_of
from node.service.referencing import concealed
from node.service.writer import Writer
from stele.format.canonical import canonicalize
from stele.query.postgres.key_names import properties_of
from stele.query.postgres.schema_steps import SetConstraints, Truncate
from stele.query.postgres.sqlstates import NOT_SUPPORTED
from stele.rules.declaration import Field, identities_of
from stele.rules.errors import ConstraintViolated
from stele.rules.initial_values import filled
from stele.rules.keys import derived_key, document_key, fields_named, key_values
from stele.rules.references import RULE, keys_of, unique_of
from stele.rules.sql import Action, ForeignKey
from stele.rules.table import TableEntry
from stele.rules.unique_parents import UniqueParents, value_key, values_of
from stele.rules.values import Unfit
from stele.rules.writes import check_revision
from storage.errors import IndexUnknown
from storage.index.reading import IndexRange
from storage.keys import end_of
from storage.ledger_state import CATALOGUE_TABLE
from storage.limits import OPERATIONS_PER_TRANSACTION_MAX

_ROWS_PER_SLICE = 1_000
_LOOKUP_ROWS = 10
"""A lookup, a page or a write costs about as much as decoding this many rows."""

Work = Iterator[int]
"""A computation that yields its cost in rows wherever it may be interrupted."""

New = str | list[Any] | None
"""A row's new primary key, or its new unique values; None after a delete."""

Gone = dict[tuple[str, tuple[str, ...]], dict[str, New]]
"""Keys that are gone, by table and `ForeignKey.unique`. Unique values have the form of a key."""


class KeyActions:
    """Completes and checks one statement. Of the transaction, it changes only the reads and the deferrals.

    Methods raise Problem, and what the transaction's reads raise.
    """

    def __init__(self, writer: Writer, principal: Principal, transaction: Transaction) -> None:
        self._store, self._reads = writer.store, writer.reads
        self._principal, self._transaction = principal, transaction
        self._references = transaction.view.references
        self._puts: defaultdict[str, dict[str, bytes]] = defaultdict(dict)
        self._written: dict[tuple[str, str], Write] = {}
        """The statement's writes, which the transaction does not have yet."""
        self._size_bytes = 0

    async def completed(self, writes: list[Write], *, is_postgres: bool = False) -> list[Write]:
        """A statement's writes, followed by those of the actions that they cause.

        In PostgreSQL's dialect, a delete that a put follows is a change of a row's primary key.
        """
        gone: Gone = {}
        tables = {each.table for each in writes}
        by_value = {*filter(self._references.unique_columns, tables)}
        for each, following in zip(writes, [*writes[1:], None], strict=False):
            is_moved = is_postgres and each.document is None and following and following.document is not None
            final = following if following and is_moved else each
            if each.document is None:
                gone.setdefault((each.table, ()), {})[each.key] = final.key if is_moved else None
            if each.table in by_value and (old := self._transaction.get(each.table, each.key)):
                self._lose(each.table, old.payload, final.document, gone)
        self._check_holds(gone)
        checked = self._checked_here(tables if is_postgres else ())
        immediate = {(table, key.name) for table, key in checked if not self._is_deferred(key)}
        if not immediate and not any(self._references.acting(table) for table, _ in gone):
            return writes
        for each in writes:
            self._note(each)
        await self._paced(self._act(gone))
        await self._paced(self._check_parents(self._written.values(), immediate))
        return [*writes, *[each for each in self._written.values() if each.is_action]]

    async def truncate(self, command: Truncate) -> tuple[list[Write], tuple[str, ...]]:
        """The deletes that empty tables, and the tables whose counters must restart."""
        view, tables = self._transaction.view, [*command.tables]
        await self._paced(self._truncate(command, tables))
        restarted = [each for each in tables if command.restarts and identities_of(view.declaration(each))]
        for table in restarted:
            require(self._principal, "define", view.ledger, table)
        return [*self._written.values()], tuple(restarted)

    async def set_constraints(self, command: SetConstraints) -> None:
        """Defer keys, or check them for the transaction's writes so far."""
        if not command.is_deferred:
            await self.check_deferred(command.names)
        earlier = self._transaction.deferrals if command.names else {}
        self._transaction.deferrals = {**earlier, **dict.fromkeys(command.names or [""], command.is_deferred)}

    async def check_deferred(self, names: Collection[str] = ()) -> None:
        """Check deferrable keys, by default all, for the transaction's writes since its last definition.

        Call it before a definition, because each block must obey the keys.
        """
        if not self._references.referrers:
            return
        await self._check_deletes(names)
        writes = [Write(*each) for each in self._transaction.last_writes()]
        keys = self._checked_here({each.table for each in writes})
        if wanted := {(table, key.name) for table, key in keys if not names or key.name in names}:
            await self._paced(self._check_parents(writes, wanted))

    async def before_commit(self) -> None:
        """Check the deferred deletes, and let the commit delete parents. `apply` checks the puts."""
        if self._references.referrers:
            self._transaction.deletes_parents = await self._check_deletes(())

    async def _check_deletes(self, names: Collection[str]) -> bool:
        """Check deferrable keys for the last step's deletes. Returns whether it deletes in a parent table."""
        transaction = self._transaction
        gone = defaultdict(set, transaction.lost_values)
        for table, deleted, payload in transaction.last_writes():
            if payload is None:
                gone[table, ()].add(deleted)
        for (table, unique), parents in gone.items():
            for entry, key in self._acting(table, unique):
                # A put can remove a unique value without a statement, and so without the key's action.
                if (key.deferrable or unique) and (not names or key.name in names):
                    await self._paced(self._restrict(entry, key, parents, unless_replaced=True))
        return any(self._references.acting(table) for table, _ in gone)

    async def _paced(self, work: Work) -> None:
        clock = asyncio.get_running_loop().time
        deadline_s = clock() + limits.QUERY_TIMEOUT_S
        while clock() < deadline_s:
            async with self._reads.slice():
                rows = 0
                try:
                    while rows < _ROWS_PER_SLICE:
                        rows += next(work)
                except StopIteration:
                    return
                except IndexUnknown as error:
                    raise Problem(
                        "condition-failed", "an index was dropped meanwhile: begin again"
                    ) from error
        detail = "the search for referencing rows took too long: create indexes on the foreign keys' columns"
        raise Problem("query-too-large", detail)

    # Keys.

    def _entry(self, table: str) -> TableEntry | None:
        info = self._transaction.view.table(table)
        return info.entry if info is not None and info.state == "active" else None

    def _acting(self, table: str, unique: tuple[str, ...]) -> list[tuple[TableEntry, ForeignKey]]:
        """The keys to a table that the snapshot has. `apply` refuses the commit if there is a later key."""
        found = [
            (self._entry(entry.name), key)
            for entry, key in self._references.acting(table)
            if key.unique == unique
        ]
        return [(entry, key) for entry, key in found if entry is not None and key in keys_of(entry)]

    def _checked_here(self, tables: Iterable[str]) -> list[tuple[str, ForeignKey]]:
        """The keys that the query engine leaves to the leader."""
        entries = filter(None, map(self._entry, tables))
        keys = [
            (entry.name, properties_of(entry.declaration, each))
            for entry in entries
            for each in keys_of(entry)
        ]
        return [(table, key) for table, key in keys if key.deferrable or key.unique]

    def _is_deferred(self, key: ForeignKey) -> bool:
        deferrals = self._transaction.deferrals
        return key.deferrable and deferrals.get(key.name, deferrals.get("", key.deferred))

    # Actions.

    def _act(self, wave: Gone) -> Work:
        """Run the actions for keys that are gone, breadth first. It ends, because each wave writes rows."""
        unchecked: defaultdict[tuple[TableEntry, ForeignKey], set[str]] = defaultdict(set)
        while wave:
            tasks: list[tuple[Action, TableEntry, ForeignKey, dict[str, New]]] = []
            for place, gone in wave.items():
                deleted: dict[str, New] = {old: new for old, new in gone.items() if new is None}
                moved: dict[str, New] = {old: new for old, new in gone.items() if new is not None}
                for entry, key in self._acting(*place):
                    tasks += [(key.on_delete, entry, key, deleted), (key.on_update, entry, key, moved)]
            wave = {}
            for action, entry, key, gone in sorted(tasks, key=lambda each: each[0] != "restrict"):
                if action == "no action":
                    unchecked[entry, key].update(gone)
                elif action == "restrict":
                    yield from self._restrict(entry, key, gone)
                else:
                    for cost, children in self._children(entry, key, gone):
                        for row, parent in children:
                            self._change(entry, key, action, row, gone[parent], wave)
                        yield cost + _LOOKUP_ROWS * len(children)
            self._check_holds(wave)
        for (entry, key), parents in unchecked.items():
            if not self._is_deferred(key):
                parents.difference_update(() if key.unique else self._puts[key.table])
                yield from self._restrict(entry, key, parents, unless_replaced=True)

    def _restrict(
        self, entry: TableEntry, key: ForeignKey, parents: Collection[str], *, unless_replaced: bool = False
    ) -> Work:
        """Fail if `parents` have children. With `unless_replaced`, another row may have taken a value."""
        find, table = self._unique_parents().find, self._entry(key.table)
        for cost, children in self._children(entry, key, parents):
            needed = {parent for _, parent in children}
            if unless_replaced and key.unique and table:
                needed = {each for each in needed if not find(table, key, each)}
            if needed:
                fact = f'update or delete on table "{self._shown(key.table)}" violates'
                if not self._may_read(entry.name):
                    raise Problem("constraint-violation", f"{fact} a foreign key constraint", rule=RULE)
                child = self._shown(entry.name)
                detail = f'{fact} foreign key constraint "{key.name}" on table "{child}"'
                raise Problem("constraint-violation", detail, rule=RULE, table=child, constraint=key.name)
            yield cost

    def _children(
        self, entry: TableEntry, key: ForeignKey, parents: Collection[str]
    ) -> Iterator[tuple[int, list[tuple[Row, str]]]]:
        """Yield pages of the rows that reference `parents`, as (cost, [(row, its parent)])."""
        if not parents:
            return
        table = entry.name
        if not self._may_read(table):
            self._transaction.hidden_tables.add(table)

        def matching(rows: Sequence[Row]) -> tuple[int, list[tuple[Row, str]]]:
            found = [(row, value_key(entry, key.columns, row[1])) for row in rows]
            return len(rows) + _LOOKUP_ROWS, [(row, each) for row, each in found if each and each in parents]

        yield matching([*self._puts[table].items()])
        for page in candidates(self._transaction, entry, key, parents):
            yield matching([row for row in page if (table, row[0]) not in self._written])

    def _change(
        self, entry: TableEntry, key: ForeignKey, action: Action, row: Row, parent: New, wave: Gone
    ) -> None:
        """Run an action on one child. `parent` is the new key of its parent. Add a lost key to `wave`."""
        if action == "set default":
            detail = "the action SET DEFAULT is not supported: update the referencing rows first"
            raise Problem("query-invalid", detail, sqlstate=NOT_SUPPORTED)
        old, new, payload = row[0], None, None
        try:
            if action == "set null" or parent is not None:
                members = decode(row[1]) | dict.fromkeys(key.columns)
                if action == "cascade" and parent is not None:
                    members |= _referencing(fields_named(entry.declaration, key.columns), parent)
                new, payload = document_key(entry.declaration, members) or old, canonicalize(members)
            self._lose(entry.name, row[1], payload, wave)
            if new != old:
                self._write(entry, old, None)
                wave.setdefault((entry.name, ()), {})[old] = new
            if new is not None:
                if new != old and self._exists(entry.name, new):
                    raise self._refusal(entry, "unique-violation", "two rows would have one primary key")
                self._write(entry, new, payload)
        except Unfit as error:
            raise self._refusal(entry, "constraint-violation", f"the new key {error}", "type") from error

    def _lose(self, table: str, before: bytes, after: bytes | None, gone: Gone) -> None:
        """Add the referenced unique values that a write removes to `gone`."""
        for columns, old in self._references.lost(table, before, after).items():
            entry = self._entry(table)
            gone.setdefault((table, columns), {})[old] = (
                values_of(entry, columns, after) if entry and after else None
            )

    def _write(self, entry: TableEntry, key: str, payload: bytes | None) -> None:
        table, op = entry.name, "delete" if payload is None else "put"
        if not self._principal.may("write", self._transaction.view.ledger, table):
            raise self._refusal(entry, "forbidden", f"{self._principal.name!r} may not write that table")
        if entry.rule(op) is not None:
            fact = "its writes need approvals: delete or change the referencing rows first, with approvals"
            raise self._refusal(entry, "approval-required", fact)
        if entry.write_once_seq is not None:
            raise self._refusal(entry, "write-once", "it is write-once: keep the referenced row")
        try:
            check_revision(entry, op, key, payload or b"", is_first=False)
        except ConstraintViolated as error:
            fact = error.fact if self._may_read(table) else "a row would break its constraints"
            rule = error.rule if self._may_read(table) or error.rule == "not-null" else "check"
            raise self._refusal(entry, "constraint-violation", fact, rule) from error
        if payload is None:
            self._check_deletable(table, key)
        self._note(Write(table, key, payload, is_action=True))

    def _refusal(self, entry: TableEntry, slug: str, fact: str, rule: str = "") -> Problem:
        what = f'table "{self._shown(entry.name)}"' if self._may_read(entry.name) else "a referencing table"
        detail = f"the action of a foreign key cannot change {what}, because {fact}"
        return Problem(slug, detail, rule=rule) if rule else Problem(slug, detail)

    def _check_deletable(self, table: str, key: str) -> None:
        try:
            self._references.check_delete(table, key, is_searched=True)
        except ConstraintViolated as error:
            if not self._may_read(table):
                detail = "a referencing table refuses deletes, because of a foreign key to it"
                raise Problem(error.code, detail, rule=RULE) from error
            raise concealed(Problem(error.code, str(error), rule=RULE)) from error

    def _check_holds(self, gone: Gone) -> None:
        """Refuse a change of primary key that moves a row out of a hold."""
        transaction, store = self._transaction, self._store
        for (table, unique), keys in gone.items():
            if (
                unique
                or transaction.replayed_seq is not None
                or not any(keys.values())
                or transaction.is_new(table)
            ):
                continue
            ledger = transaction.view.ledger
            transaction.remember_key(CATALOGUE_TABLE, table)  # A hold that is placed later fails the commit.
            for hold in store.table_rules(ledger, store.table_rules(ledger, table).table_id).holds:
                if any(
                    type(new) is str and hold.covers(old) and not hold.covers(new)
                    for old, new in keys.items()
                ):
                    fact = "is under a hold, so its primary key cannot change"
                    if not self._may_read(table):
                        raise Problem("held", f"a referencing row {fact}")
                    raise Problem("held", f"a row of {table} {fact}", table=table)

    # TRUNCATE.

    def _truncate(self, command: Truncate, tables: list[str]) -> Work:
        """Empty `tables`, and add the tables that the command cascades to."""
        for table in tables:  # The list grows.
            for entry, _ in self._references.referrers.get(table, ()):
                if entry.name in tables or self._entry(entry.name) is None:
                    continue
                if not command.cascades:
                    detail = (
                        f'cannot truncate table "{self._shown(table)}", which a foreign key references: '
                        "name the referencing tables too, or add CASCADE"
                    )
                    raise Problem("query-invalid", detail, sqlstate=NOT_SUPPORTED)
                if not self._may_read(entry.name) or not self._principal.may(
                    "write", self._transaction.view.ledger, entry.name
                ):
                    raise self._refusal(entry, "forbidden", "TRUNCATE needs the rights to read and write it")
                tables.append(entry.name)
        for table in tables:
            for page in rows_of(self._transaction, table):
                for key, _ in page:
                    self._check_deletable(table, key)
                    self._note(Write(table, key, None))
                yield len(page) + _LOOKUP_ROWS

    # Parents.

    def _check_parents(self, writes: Iterable[Write], keys: Collection[tuple[str, str]]) -> Work:
        """Check that puts have their parents under `keys`, which are pairs of a table and a key's name.

        The commit checks a parent that the principal may not read.
        """
        entries = {table: self._entry(table) for table, _ in keys}
        parents = self._unique_parents()
        for each in writes:
            if each.document is None or (entry := entries.get(each.table)) is None:
                continue
            put = self._references.referring(
                entry, each.key, decode(filled(entry.sql, each.document)), parents
            )
            for table, target, key in put.targets if put else ():
                if (
                    (each.table, key.name) in keys
                    and self._may_read(table)
                    and not (target if unique_of(key) else self._exists(table, target))
                ):
                    child = self._shown(each.table)
                    detail = (
                        f'insert or update on table "{child}" violates foreign key constraint "{key.name}"'
                    )
                    raise Problem("constraint-violation", detail, rule=RULE, table=child, constraint=key.name)
            yield _LOOKUP_ROWS

    def _unique_parents(self) -> UniqueParents:
        transaction, written = self._transaction, defaultdict[str, dict[str, bytes | None]](dict)
        for each in self._written.values():
            written[each.table][each.key] = each.document

        def holders(table: str, index: str, values: bytes) -> list[str]:
            # `apply` checks that a parent still exists, so its other changes need not be conflicts.
            page = transaction.index_range(
                table, index, IndexRange(values, end_of(values)), 2, only_absence=True
            )
            return [each.key for each in page.documents]

        return UniqueParents(written, holders, transaction.stored)

    # The statement's writes.

    def _note(self, write: Write) -> None:
        self._written[write.table, write.key] = write
        if write.document is None:
            self._puts[write.table].pop(write.key, None)
        else:
            self._puts[write.table][write.key] = write.document
        self._size_bytes += len(write.key) + len(write.document or b"")
        if (
            len(self._written) > OPERATIONS_PER_TRANSACTION_MAX
            or self._size_bytes > limits.TRANSACTION_SIZE_BYTES_MAX
        ):
            detail = (
                f"the statement and its cascades change more than {OPERATIONS_PER_TRANSACTION_MAX} rows or "
                f"{limits.TRANSACTION_SIZE_BYTES_MAX} bytes: DELETE the rows in several transactions, the "
                "referencing rows first"
            )
            raise Problem("query-too-large", detail)

    def _exists(self, table: str, key: str) -> bool:
        """Whether a row exists after the writes so far. An erased parent does."""
        if (own := self._written.get((table, key))) is not None:
            return own.document is not None
        transaction = self._transaction
        return bool(key) and (transaction.get(table, key) is not None or transaction.is_key_taken(table, key))

    def _may_read(self, table: str) -> bool:
        return self._principal.may("read", self._transaction.view.ledger, table)

    def _shown(self, table: str) -> str:
        entry = self._entry(table)
        return table if entry is None else entry.label


def _referencing(fields: Sequence[Field], parent: str | list[Any]) -> dict[str, Any]:
    """The members with which a child references a key, or unique values other than null. Raises Unfit."""
    if isinstance(parent, str):
        return key_values(fields, parent)
    known = [(field, value) for field, value in zip(fields, parent, strict=True) if value is not None]
    return {field.name: key_values([field], derived_key([value]))[field.name] for field, value in known}
