"""Foreign keys: find the keys that a document references, and check changes to referenced tables."""

from __future__ import annotations

from bisect import insort
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import copy
from typing import Any, NamedTuple, Protocol

from msgspec.structs import replace

from stele.format.errors import InvalidName
from stele.format.names import check_document_key
from stele.rules.declaration import (
    Declaration,
    Field,
    Reference,
    fields_on,
    folded,
    path_text,
    quoted,
    type_text,
)
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated, DeclarationInvalid, RuleBroken
from stele.rules.keys import derived_key, fields_named, key_fields, value_text
from stele.rules.labels import check_labels
from stele.rules.sql import ForeignKey, Sql
from stele.rules.table import TableEntry
from stele.rules.unique_parents import UniqueParents, unique_index, value_key

RULE = "references"

AnyKey = Reference | ForeignKey
"""A foreign key of either kind. A table that a `Reference` names refuses all deletes."""

Target = tuple[str, str, AnyKey]
"""The table and key of a document that must exist, and the foreign key that requires it."""


class Defined(Protocol):
    """A table's entry, or another description of a table."""

    @property
    def declaration(self) -> Declaration | None: ...
    @property
    def sql(self) -> Sql | None: ...


class Referring(NamedTuple):
    """A put with foreign keys, whose targets must exist at the end of its transaction."""

    entry: TableEntry
    key: str
    targets: Sequence[Target]

    def check(self, exists: Callable[[str, str], bool]) -> None:
        """Raise ConstraintViolated unless all referenced documents exist. Erased documents count too."""
        for table, key, reference in self.targets:
            if not exists(table, key):
                field = _field_text(self.entry, reference)
                fact = f"field {field} references no document of table {table!r}: write that document first"
                raise ConstraintViolated(field, RULE, fact, reference.name)

    def check_written(self, exists: Callable[[str, str], bool]) -> None:
        """Raise ConstraintViolated unless all referenced documents exist.

        Unlike in `check`, the error names the referring document's table and key.
        """
        try:
            self.check(exists)
        except ConstraintViolated as error:
            raise error.within(self.entry.name, self.key) from None


def erased_key_taken(table: str, key: str) -> str:
    """The message that refuses the reuse of an erased key. Replicas store it, so its wording is fixed."""
    return (
        f"document {key!r} of table {table!r} was erased or has expired, and its key stays taken because "
        "other documents may reference it: choose another key, or restore the same document with a plain put"
    )


def references_of(declaration: Declaration | None) -> tuple[Reference, ...]:
    return () if declaration is None else declaration.references


def keys_of(table: Defined | None) -> tuple[AnyKey, ...]:
    """All foreign keys of a table."""
    if table is None or table.declaration is None:
        return ()
    return table.declaration.references + (() if table.sql is None else table.sql.foreign_keys)


def unique_of(key: AnyKey) -> tuple[str, ...]:
    """The columns that a key references, unless they are the primary key."""
    return key.unique if isinstance(key, ForeignKey) else ()


def _as_reference(key: AnyKey) -> Reference:
    return key if isinstance(key, Reference) else Reference(key.name, key.fields, key.table, key.unique)


def with_keys(table: Defined) -> Declaration | None:
    """A table's declaration with all its foreign keys, as Stele's dialect shows and alters it."""
    if table.declaration is None or table.sql is None or not table.sql.foreign_keys:
        return table.declaration
    return replace(table.declaration, references=tuple(map(_as_reference, keys_of(table))))


def split_keys(declaration: Declaration | None, sql: Sql) -> tuple[Declaration | None, Sql]:
    """The inverse of `with_keys`. `sql` loses the foreign keys that the declaration lacks."""
    known = {(each.name, each.fields, folded(each.table)): each for each in sql.foreign_keys}
    found = [
        known.get((each.name, each.fields, folded(each.table)), each) for each in references_of(declaration)
    ]
    references = tuple([each for each in found if isinstance(each, Reference)])
    kept = tuple([each for each in sql.foreign_keys if each in found])
    return declaration and replace(declaration, references=references), replace(sql, foreign_keys=kept)


def new_targets(before: Defined | None, after: Defined) -> set[str]:
    """The tables in which a delete may break a foreign key that only `after` has."""
    known = {(each.fields, each.table, unique_of(each)) for each in keys_of(before)}
    new = [each for each in keys_of(after) if (each.fields, each.table, unique_of(each)) not in known]
    undeletable = {each.table for each in keys_of(before) if isinstance(each, Reference)}
    return {each.table for each in new if unique_of(each) or each.table not in undeletable}


class References:
    """The foreign keys among a ledger's active tables."""

    def __init__(self, entries: Iterable[TableEntry], *, is_whole: bool = True) -> None:
        """Collect the foreign keys in the tables' catalogue entries.

        Pass `is_whole=False` if `entries` lacks some tables. Foreign keys to those tables are not checked.
        """
        self._all: dict[str, TableEntry] = {}
        self._entries: dict[str, TableEntry] = {}
        self.keeping_keys: Counter[str] = Counter()
        """The tables that foreign keys refer to. INSERT cannot reuse the keys of their erased documents.

        Foreign keys of dropped tables count too, because UNDROP restores them.
        """
        self._is_whole = is_whole
        self.referrers: dict[str, list[tuple[TableEntry, AnyKey]]] = {}
        """The referring tables and their foreign keys, by the name of the referenced table.

        Keys that refuse deletes come first.
        """
        for entry in entries:
            self._add(entry)

    def with_entry(self, entry: TableEntry) -> References:
        """A copy in which `entry` replaces the entry of its name. It does not read the other entries."""
        found = copy(self)
        found._all, found._entries, found.referrers = {**self._all}, {**self._entries}, {**self.referrers}
        found.keeping_keys = self.keeping_keys.copy()
        if (before := self._all.get(entry.name)) is not None:
            found._remove(before)
        found._add(entry)
        return found

    def _add(self, entry: TableEntry) -> None:
        self._all[entry.name] = entry
        if entry.state == "active":
            self._entries[entry.name] = entry
        for each in keys_of(entry):
            self.keeping_keys[each.table] += 1
            if entry.state == "active":
                # A new list, because copies share the old one.
                referrers = self.referrers[each.table] = [*self.referrers.get(each.table, ())]
                insort(
                    referrers, (entry, each), key=lambda one: (isinstance(one[1], ForeignKey), one[0].name)
                )

    def _remove(self, entry: TableEntry) -> None:
        self._entries.pop(entry.name, None)
        for each in keys_of(entry):
            self.keeping_keys[each.table] -= 1
            if not self.keeping_keys[each.table]:
                del self.keeping_keys[each.table]
            if others := [one for one in self.referrers.pop(each.table, ()) if one[0] is not entry]:
                self.referrers[each.table] = others

    def referring(
        self,
        entry: TableEntry,
        key: str,
        document: Mapping[str, Any] | None,
        parents: UniqueParents | None = None,
    ) -> Referring | None:
        """The foreign key targets of a valid document in its stored form, or None if it has none.

        Without `parents`, the keys to unique columns are left out.
        """
        if document is None or entry.declaration is None:
            return None
        targets: list[Target] = []
        for each in keys_of(entry):
            target = entry if each.table == entry.name else self._entries.get(each.table)
            if target is None:
                continue
            if isinstance(each, ForeignKey) and each.unique:
                values: list[Any] = [*map(document.get, each.columns)]
                if (
                    parents
                    and None not in values
                    and not parents.is_kept(entry, key, each, derived_key(values))
                ):
                    targets.append((each.table, parents.find(target, each, derived_key(values)), each))
                continue
            key_of = derived_key if target.declaration and target.declaration.primary_key else _plain_key
            if len(each.fields) == 1:
                path = each.fields[0]
                value = document.get(path[0])
                for one in (value,) if type(value) is str else _values(value, path[1:]):
                    targets.append((each.table, key_of((one,)), each))
                continue
            values = [one for path in each.fields for one in _values(document, path)]
            if len(values) == len(each.fields):
                targets.append((each.table, key_of(values), each))
        return Referring(entry, key, targets) if targets else None

    def acting(self, table: str) -> list[tuple[TableEntry, ForeignKey]]:
        """The foreign keys to `table` that allow deletes in it, with their tables."""
        return [
            (entry, each) for entry, each in self.referrers.get(table, ()) if isinstance(each, ForeignKey)
        ]

    def lost(self, table: str, before: bytes | None, after: bytes | None) -> dict[tuple[str, ...], str]:
        """The `value_key` that a write takes from a row, for each list of unique columns that keys name."""
        found = {}
        for columns in self.unique_columns(table):
            old, new = [value_key(self._entries[table], columns, each) for each in (before, after)]
            if old not in (None, new):
                found[columns] = old
        return found

    def unique_columns(self, table: str) -> list[tuple[str, ...]]:
        return [*dict.fromkeys(key.unique for _, key in self.acting(table) if key.unique)]

    def check_delete(self, table: str, key: str, *, is_searched: bool) -> None:
        """Raise ConstraintViolated if a foreign key forbids deletes in `table`.

        `is_searched`: a leader has looked for the documents that refer to this one, and run the actions.
        Do not reword the message: nodes store it and parse it.
        """
        for entry, reference in self.referrers.get(table, ())[:1]:
            if is_searched and isinstance(reference, ForeignKey):
                return
            field, how = _field_text(entry, reference), " this way" * isinstance(reference, ForeignKey)
            reason = f"field {field} of table {entry.name!r} references the table"
            fact = f"it cannot be deleted{how}, because {reason}"
            raise ConstraintViolated(field, RULE, fact).within(table, key)

    def check_entry(self, after: TableEntry) -> None:
        """Raise RuleBroken if a table's new definition breaks a foreign key from or to the table."""
        before = self._entries.get(after.name)
        check_labels(before, after, self._all.values())
        for entry, reference in self.referrers.get(after.name, ()):
            unique = unique_of(reference)
            is_own = entry.name == after.name
            if before is None or (
                is_own and (after.state == "dropped" or not unique or reference not in keys_of(after))
            ):
                continue
            old, new = key_fields(before.declaration), key_fields(after.declaration)
            is_same = old == new if isinstance(reference, Reference) else _types(old) == _types(new)
            if unique:
                old, new = fields_named(before.declaration, unique), fields_named(after.declaration, unique)
                had, has = unique_index(before.indexes, unique), unique_index(after.indexes, unique)
                is_same = _types(old) == _types(new) and bool(has or not had)
            if after.state == "dropped" or not is_same:
                what = (
                    "be dropped"
                    if after.state == "dropped"
                    else f"change its {'unique' if unique else 'primary'} key"
                )
                fact = f"table {after.name!r} cannot {what}, because table {entry.name!r} references it"
                advice = (
                    f"run ALTER TABLE {quoted(entry.name)} DROP CONSTRAINT {quoted(reference.name)} first"
                )
                raise RuleBroken("rule-refused", fact, advice)
        if after.state == "dropped":
            return
        declaration = with_keys(after) or Declaration()
        if after.sql is not None and after.sql.foreign_keys:
            _check_columns(declaration, after.sql.foreign_keys)
        for key in keys_of(after):
            target = after if key.table == after.name else self._entries.get(key.table)
            if target is not None or self._is_whole:
                _check_target(declaration, _as_reference(key), target, unique_of(key))
            if isinstance(key, ForeignKey) and target and not (key.unique or key_fields(target.declaration)):
                raise DeclarationInvalid(f"reference {quoted(key.name)} needs a primary key: drop it first")


def _check_columns(declaration: Declaration, keys: Sequence[ForeignKey]) -> None:
    """Check the keys of PostgreSQL's dialect. `declaration` is from `with_keys`."""
    columns = {each.name for each in declaration.fields if each.type != "ARRAY"}
    for each in keys:
        if not columns.issuperset(each.columns):
            needed = ", ".join(map(quoted, each.columns))
            raise DeclarationInvalid(
                f"reference {quoted(each.name)} needs the fields {needed}: drop it first"
            )
    rules_of(declaration)


def _check_target(
    declaration: Declaration, reference: Reference, target: TableEntry | None, unique: Sequence[str]
) -> None:
    what = f"reference {quoted(reference.name)}"
    if target is None or target.system or target.name.startswith("$"):
        raise DeclarationInvalid(
            f"{what} needs table {reference.table!r}: create or restore that table first"
        )
    own = [fields_on(declaration.fields, path)[-1] for path in reference.fields]
    key = fields_named(target.declaration, unique) if unique else key_fields(target.declaration)
    if not key:
        if reference.key or [each.type for each in own] not in (["STRING"], ["INT"]):
            raise DeclarationInvalid(
                f"table {target.name!r} has no primary key, so {what} takes one STRING or INT with the key "
                f"of a document: write REFERENCES {quoted(target.name)}"
            )
    elif _types(own) != _types(key) or [*map(folded, reference.key)] not in (
        [],
        [folded(each.name) for each in key],
    ):
        kind = "unique" if unique else "primary"
        shown = ", ".join(f"{quoted(each.name)} {type_text(each)}" for each in key)
        raise DeclarationInvalid(f"{what} must match the {kind} key of table {target.name!r}: ({shown})")


def _types(fields: Sequence[Field]) -> list[tuple[str, int]]:
    """The fields' types for matching a foreign key. int8 counts as INT, as both give the same keys."""
    return [("INT" if each.subtype == "int8" else each.type, each.scale) for each in fields]


def _plain_key(values: Sequence[str | int]) -> str:
    """The document key that a foreign key names in a table without PRIMARY KEY; empty if it is invalid."""
    try:
        return check_document_key(value_text(values[0]))
    except InvalidName:
        return ""


def _values(value: Any, path: Sequence[str]) -> list[Any]:
    """The values other than null at a path, in all elements of the arrays on it."""
    if type(value) is list:
        return [found for each in value for found in _values(each, path)]
    if value is None:
        return []
    return _values(value.get(path[0]), path[1:]) if path else [value]


def _field_text(entry: TableEntry, reference: AnyKey) -> str:
    return path_text((entry.declaration or Declaration()).fields, reference.fields[0], quoted)
