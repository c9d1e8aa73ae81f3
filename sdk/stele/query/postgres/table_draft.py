"""A table while CREATE TABLE or ALTER TABLE defines it, with PostgreSQL's names for its constraints."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import count, filterfalse
from typing import Any, Literal

from msgspec.structs import replace

from stele.query.postgres import syntax
from stele.query.postgres.added_columns import UNEVALUATED, before_rewrite, gives_value, is_volatile, rewrite
from stele.query.postgres.checks import condition_of
from stele.query.postgres.columns import assigned, default_of, with_plain_label
from stele.query.postgres.default_times import as_defined
from stele.query.postgres.identity import sequence_name, with_identity
from stele.query.postgres.index_elements import Element
from stele.query.postgres.key_names import key_name
from stele.query.postgres.long_names import generated_name
from stele.query.postgres.relations import Tables, exists, relations_of, table_named
from stele.query.postgres.schema_steps import (
    Redeclare,
    Restart,
    Step,
    Unused,
    columns_of,
)
from stele.query.postgres.sqlstates import INVALID_ARGUMENT, NOT_SUPPORTED, WRONG_TYPE, Invalid, unsupported
from stele.query.postgres.syntax import Identifier
from stele.query.postgres.type_changes import (
    TypeChange,
    check_constraints,
    conversion_step,
    indexed_columns,
    type_change,
)
from stele.query.postgres.types import Type, of_field
from stele.query.syntax.schema import CreateIndex, CreateTable, DropIndex, Table, path_of
from stele.rules.declaration import Check, Condition, Declaration, Field, folded, quoted
from stele.rules.documents import rules_of
from stele.rules.errors import RuleBroken
from stele.rules.field_notes import Identity, NoteName
from stele.rules.initial_values import split_not_nulls, with_not_nulls
from stele.rules.keys import key_fields
from stele.rules.labels import columns_by_label, free_name
from stele.rules.redeclaration import dropped_columns, pruned
from stele.rules.references import AnyKey, References, keys_of, references_of, unique_of
from stele.rules.sql import NO_SQL, Computed, ForeignKey, constraint_names
from stele.rules.sql_fields import with_sql_types
from stele.rules.table import TableEntry
from stele.rules.unique_parents import unique_index


class TableDraft:
    """Collects one statement's changes to a table, and turns them into steps. Methods raise Invalid.

    An `Identifier` is a label (stele.rules.labels), and a text is a stored name.
    """

    def __init__(self, table: Table, tables: Tables) -> None:
        self.table = table
        self.declared = self._before = with_not_nulls(table.declaration or Declaration(), table.entry.sql)
        self.sql = table.sql
        self.write_once: bool | None = None
        self.advice = ""
        self._tables = tables
        self._relations = relations_of(tables) | {table.label}
        self._added: list[Field] = []
        """The new columns with the defaults that existing rows get, which a later action cannot change."""
        self._created: list[CreateIndex] = []
        self._dropped: list[str] = []
        self._first: list[Step] = []
        """The changes of other tables that this table's changes need."""
        self._restarts: list[Restart] = []
        self._types: dict[str, TypeChange] = {}
        self._unfit_defaults: dict[str, Invalid] = {}
        """The errors of defaults that new types cannot take, unless a later action replaces them."""
        self._unique: dict[str, str] = {}
        """Maps the name of each new unique constraint to its first column."""

    def change(self, **members: Any) -> None:
        self.declared = replace(self.declared, **members)

    @property
    def label(self) -> str:
        return self.sql.label or self.table.name

    def label_column(self, name: str, label: str) -> None:
        self.sql = self.sql.with_column(name, label="" if label == name else label)

    def label_index(self, name: str, label: str) -> None:
        self.sql = self.sql.with_index(name, label="" if label == name else label)

    def name_sequence(self, column: str, name: str) -> None:
        is_usual = name == sequence_name(self.table.name, column)
        self.sql = self.sql.with_column(column, sequence="" if is_usual else name)

    # Columns.

    @property
    def columns(self) -> dict[str, Field]:
        """The columns by label."""
        return columns_by_label(self.declared, self.sql)

    def has(self, name: Identifier) -> bool:
        return name.text in self.columns

    def column(self, name: Identifier) -> Field:
        if (found := self.columns.get(name.text)) is None:
            raise self._wrong_column("42703", name, "does not exist")
        return found

    def column_type(self, name: Identifier) -> str:
        return of_field(self.column(name)).name

    def add_column(self, name: Identifier, field: Field) -> None:
        stored = self.free_column(name)
        self.label_column(stored, name.text)
        self._added.append(_checked(replace(field, name=stored), name.at))
        self.change(fields=(*self.declared.fields, self._added[-1]))

    def free_column(self, name: Identifier) -> str:
        """The stored name for a new label: one under which no row can have another column's value."""
        if self.has(name):
            raise self._wrong_column("42701", name, "already exists")
        declared = [each.name for each in self.declared.fields]
        return free_name(
            name.text,
            [*declared, *self._former_columns(), *dropped_columns(self.table.declaration, self.sql)],
        )

    def change_column(self, name: Identifier, new: Field) -> None:
        if new.name in self.declared.primary_key and not new.not_null:
            raise Invalid("42P16", f'column "{name.text}" is in a primary key', name.at)
        if self.is_identity(name) and not new.not_null:
            raise self._wrong_column("42601", name, "is an identity column")
        self._put(_checked(new, name.at))

    def collate(self, name: Identifier, collation: str) -> None:
        self.sql = self.sql.with_column(self.column(name).name, collation=collation)

    def change_default(self, name: Identifier, expression: str) -> None:
        """Set or drop a column's default. A serial column loses its counter."""
        if self.is_identity(name):
            raise self._wrong_column("42601", name, "is an identity column")
        self._unfit_defaults.pop(self.column(name).name, None)
        self.change_column(name, as_defined(with_identity(self.column(name), None).with_default(expression)))

    def _wrong_column(self, sqlstate: str, name: Identifier, fact: str) -> Invalid:
        return Invalid(sqlstate, f'column "{name.text}" of relation "{self.label}" {fact}', name.at)

    def _put(self, new: Field) -> None:
        self.change(fields=tuple([new if each.name == new.name else each for each in self.declared.fields]))

    def change_type(self, name: Identifier, new: Type, using: tuple[syntax.Node, str] | None) -> None:
        column = self.column(name)
        if column.name in self._types:
            raise unsupported("changing the type of a column twice", name.at)
        self._types[column.name] = change = type_change(self.table, name, column, new, using)
        try:
            self._put(_checked(change.new, name.at))
        except Invalid as error:
            message = f'default for column "{name.text}" cannot be cast automatically to type {new}'
            self._unfit_defaults[column.name] = Invalid(error.sqlstate, f"{message}: drop it first", name.at)
            self._put(change.new.with_default(""))

    def is_identity(self, name: Identifier) -> bool:
        found = self.column(name).notes.identity
        return found is not None and found.kind != "serial"

    def identity(self, name: Identifier) -> Identity:
        found = self.column(name).notes.identity
        if found is None or found.kind == "serial":
            raise self._wrong_column("55000", name, "is not an identity column")
        return found

    def add_identity(self, name: Identifier, identity: Identity) -> None:
        column = self.column(name)
        if column.plain_default or not column.not_null:
            raise self._wrong_column("55000", name, "must be NOT NULL, without a default or an identity")
        self.change_column(name, with_identity(column, identity))

    def restart(self, name: Identifier, number: int | None) -> None:
        """Move the counter of a serial or identity column. None is its START."""
        identity = self.column(name).notes.identity
        if identity is None:
            raise self._wrong_column("55000", name, "has no counter")
        number = identity.start if number is None else number
        if not identity.least <= number <= identity.most:
            message = f"RESTART value must lie between {identity.least} and {identity.most}"
            raise Invalid(INVALID_ARGUMENT, message, name.at)
        self._restarts.append(Restart(self.table.name, self.column(name).name, number))

    def drop_column(self, name: Identifier, *, cascades: bool) -> None:
        """Drop a column with its constraints and indexes. Each row keeps its value until its next write."""
        if self.column(name).name in self.declared.primary_key:
            key = self.sql.index_label(key_name(self.table.name, self.declared))
            self.drop_constraint(Identifier(key, at=name.at), False, cascades=cascades)
        field, declared = self.column(name), self.declared
        if len(declared.fields) == 1:
            raise unsupported("dropping the only column", name.at)
        self.change(
            fields=tuple([each for each in declared.fields if each is not field]),
            checks=tuple([each for each in declared.checks if field.name not in columns_of(each.condition)]),
        )
        self.drop_keys(lambda key: any(path[0] == field.name for path in key.fields))
        self.declared = pruned(self.declared)
        self.sql = self.sql.pruned(self.declared)
        for index in self.table.indexes:
            paths = [*index.fields, *filter(None, [index.sum])]
            used = *indexed_columns(self.table.sql, paths), *self.table.sql.index(index.name).included
            if folded(field.name) in map(folded, used):
                self.drop_index(index.name, cascades=cascades)

    def _former_columns(self) -> list[str]:
        return [each.name for each in (self.table.declaration or Declaration()).fields]

    def _listed(self, columns: Sequence[Identifier]) -> tuple[str, ...]:
        names = tuple([self.column(each).name for each in columns])
        if len(set(names)) < len(names):
            raise Invalid("42701", "a column appears twice in a constraint or index", columns[0].at)
        if any(self.column_type(each) == "json" for each in columns):
            message = 'data type json has no default operator class for access method "btree"'
            raise Invalid("42704", message, columns[0].at)
        return names

    # Constraints and indexes.

    def _free_name(self, columns: Iterable[str], suffix: str, taken: Collection[str]) -> str:
        joined = "_".join(columns)
        names = (generated_name(self.label, joined, f"{suffix}{number or ''}") for number in count())
        return next(each for each in names if each not in taken)

    def _constraint_name(self, name: Identifier | None, columns: Iterable[str], suffix: str) -> str:
        taken = {each.name for each in (*self.declared.checks, *keys_of(self.entry))}
        if name is not None and name.text in taken:
            message = f'constraint "{name.text}" for relation "{self.label}" already exists'
            raise Invalid("42710", message, name.at)
        if name is not None:
            return name.text
        for other in self._tables.values():  # A renamed table keeps the names of its constraints.
            if other.name != self.table.name:
                taken |= constraint_names(other.declaration or Declaration(), other.sql)
        return self._free_name(map(self.sql.column_label, columns), suffix, taken)

    def add_check(self, name: Identifier | None, node: syntax.Node, warn: Callable[[str], None]) -> None:
        condition = condition_of(node, self.label, self.columns)
        columns = columns_of(condition)
        check = Check(self._constraint_name(name, columns if len(columns) == 1 else (), "check"), condition)
        for each in (self.table.declaration or Declaration()).checks:
            if each.condition == condition and each in self.declared.checks:
                warn(f'check "{check.name}" repeats check "{each.name}": DROP CONSTRAINT removes a copy')
        self.change(checks=(*self.declared.checks, check))

    def add_primary_key(self, name: Identifier | None, columns: Sequence[Identifier]) -> None:
        if self.declared.primary_key:
            message = f'multiple primary keys for table "{self.label}" are not allowed'
            raise Invalid("42P16", message, columns[0].at)
        self.change(primary_key=self._listed(columns))
        for each in columns:
            self.change_column(each, replace(self.column(each), not_null=True))
        if name is not None and name.text in self._relations:
            raise exists(name)
        label = self._free_name((), "pkey", self._relations) if name is None else name.text
        stored = self._new_index(label, label, [each.name for each in self.table.indexes])
        note = "" if stored == key_name(self.table.name, None) else stored
        self._put(self.column(columns[0]).with_note("key", note))

    def _new_index(self, label: str, wanted: str, taken: Collection[str]) -> str:
        """Take a label for an index or the primary key, and return a stored name like `wanted`."""
        stored = free_name(wanted, taken) if wanted in taken else wanted
        self.sql = self.sql.without_index(stored)
        self.label_index(stored, label)
        self._relations.add(label)
        return stored

    def drop_index(self, name: str, *, cascades: bool) -> None:
        def is_dependent(key: AnyKey) -> bool:
            index = unique_index(self.table.indexes, unique_of(key))
            return index is not None and index.name == name

        self._drop_dependent(f"index {self.sql.index_label(name)}", is_dependent, cascades=cascades)
        self._dropped.append(name)
        self._relations.discard(self.sql.index_label(name))
        self.sql = self.sql.without_index(name)

    def add_reference(
        self,
        name: Identifier | None,
        columns: Sequence[Identifier],
        target: Identifier,
        key: Sequence[Identifier],
        **properties: Any,
    ) -> None:
        """Add a foreign key. `properties` are members of ForeignKey."""
        own = self._listed(columns)
        parent = self.entry if target.text == self.label else table_named(self._tables, target).entry
        wanted = key_fields(with_sql_types(parent.declaration or Declaration(), parent.sql))
        names = [(parent.sql or NO_SQL).column_label(each.name) for each in wanted]
        if key and {each.text for each in key} != {*names}:
            other = self if target.text == self.label else TableDraft(self._tables[parent.name], self._tables)
            wanted, names = [*map(other.column, key)], [each.text for each in key]
            properties["unique"] = other._listed(key)
            if other is not self:
                other._check_unique(properties["unique"])
        if len(own) != len(wanted) or [each.text for each in key] not in ([], names):
            message = (
                f'a foreign key must reference the whole primary key of table "{target.text}", in its order'
            )
            raise Invalid("42830", message, target.at)
        for column, field in zip(columns, wanted, strict=True):
            given, needed = of_field(self.column(column)), of_field(field)
            if (given.category, given.enum) != (needed.category, needed.enum):
                raise Invalid(
                    WRONG_TYPE, f"a column of type {given} cannot reference one of {needed}", column.at
                )
        made = ForeignKey(self._constraint_name(name, own, "fkey"), own, parent.name, **properties)
        self.sql = replace(self.sql, foreign_keys=(*self.sql.foreign_keys, made))

    def _check_unique(self, columns: Sequence[str]) -> None:
        # The rows of an existing table are validated before a new index is built.
        indexes = [each for each in self.table.indexes if each.name not in self._dropped]
        if not unique_index(indexes if self.table.declaration else self._created, columns):
            message = f'there is no unique constraint matching given keys for referenced table "{self.label}"'
            raise Invalid("42830", f"{message}: add it in an earlier statement")

    def drop_keys(self, is_dropped: Callable[[AnyKey], bool]) -> None:
        self.change(references=tuple(filterfalse(is_dropped, self.declared.references)))
        self.sql = replace(self.sql, foreign_keys=tuple(filterfalse(is_dropped, self.sql.foreign_keys)))

    def _drop_dependent(self, what: str, depends: Callable[[AnyKey], bool], *, cascades: bool) -> None:
        """Drop the keys of all tables that depend on `what`, which is this table's primary key or index."""
        keys = keys_of(self.entry)
        self.drop_keys(lambda key: key.table == self.table.name and depends(key))
        if keys_of(self.entry) != keys and not cascades:
            raise Invalid("2BP01", f"cannot drop {what}, which a key needs: add CASCADE")
        others = [each for each in self._tables.values() if each.name != self.table.name]
        self._first += self.drop_referring(others, what, depends, cascades=cascades)
        # Indexes are dropped before the table's other changes.
        self._first += self.drop_referring(
            [self.table],
            what,
            lambda key: bool(unique_of(key)) and key not in keys_of(self.entry),
            cascades=True,
        )

    def drop_referring(
        self, others: Iterable[Table], what: str, depends: Callable[[AnyKey], bool] = bool, *, cascades: bool
    ) -> list[Step]:
        """The steps that drop the keys of `others` to this table, which needs CASCADE, before `what` goes."""
        steps = []
        for other in others:
            if not any(each.table == self.table.name and depends(each) for each in keys_of(other)):
                continue
            if not cascades:
                message = f"cannot drop {what} because table {other.label} references it: add CASCADE"
                raise Invalid("2BP01", message)
            child = TableDraft(other, self._tables)
            child.drop_keys(lambda key: key.table == self.table.name and depends(key))
            steps += child.alteration()
            self._tables = {**self._tables, other.name: replace(other, entry=child.entry)}
        return steps

    def add_index(
        self,
        name: Identifier | None,
        elements: Sequence[Element],
        unique: bool,
        *,
        is_constraint: bool = False,
        where: syntax.Node | None = None,
        included: Sequence[Identifier] = (),
    ) -> None:
        self._listed([each.column for each in elements if not each.function])
        if name is not None and name.text in self._relations:
            raise exists(name)
        suffix = "key" if is_constraint else "idx"
        words = [each.function or each.column.text for each in elements]
        words += [each.text for each in included]
        label = self._free_name(words, suffix, self._relations) if name is None else name.text
        taken = [each.name for each in self.table.indexes if each.name not in self._dropped]
        taken += [each.name for each in self._created]
        taken += [key_name(self.table.name, self.declared)] if self.declared.primary_key else []
        text = self._new_index(label, re.sub(r"^-|[^A-Za-z0-9_-]", "_", label), taken)
        options = tuple([each.options for each in elements])
        self.sql = self.sql.with_index(text, options=options if any(options) else ())
        self.sql = self.sql.with_index(text, included=tuple([self.column(each).name for each in included]))
        names = []
        for column, function, _ in elements:
            field = Condition("field", path=(stored := self.column(column).name,))
            key = "length" if unique and self.column_type(column) == "interval" else function
            names.append(self._compute(text, key, stored, field) if key else stored)
        if where is not None:
            names.append(self._compute(text, "where", text, condition_of(where, self.label, self.columns)))
        if is_constraint:
            self._unique[text] = self.column(elements[0].column).name
        self._created.append(CreateIndex(self.table.name, text, tuple(map(quoted, names)), unique))

    def _compute(
        self,
        index: str,
        function: Literal["lower", "upper", "length", "where"],
        subject: str,
        operand: Condition,
    ) -> str:
        """Give an index a computed field, and return the field's name."""
        taken = [*self.table.sql.computed, *self.sql.computed, *(each.name for each in self.declared.fields)]
        made = Computed(free_name(f"{function}({subject})", taken), function, operand)
        self.sql = self.sql.with_index(index, computed=(*self.sql.index(index).computed, made))
        return made.name

    def check_constraint_exists(self, name: Identifier) -> None:
        if name.text not in constraint_names(self.declared, self.sql):
            raise self._no_constraint(name)

    def _no_constraint(self, name: Identifier) -> Invalid:
        return Invalid(
            "42704", f'constraint "{name.text}" of relation "{self.label}" does not exist', name.at
        )

    def drop_constraint(self, name: Identifier, is_optional: bool, *, cascades: bool) -> None:
        before, keys = self.declared, keys_of(self.entry)
        self.change(checks=tuple([each for each in before.checks if each.name != name.text]))
        self.drop_keys(lambda key: key.name == name.text)
        key, label_of = key_name(self.table.name, before), self.table.sql.index_label
        if before.primary_key and name.text == label_of(key):
            self._drop_dependent(f"constraint {name.text}", lambda key: not unique_of(key), cascades=cascades)
            self.change(primary_key=())
            self.sql = self.sql.without_index(key)
            self._relations.discard(name.text)
        if found := [each for each in self.table.indexes if each.unique and label_of(each.name) == name.text]:
            self.drop_index(found[0].name, cascades=cascades)
        elif self.declared == before and keys_of(self.entry) == keys and not is_optional:
            raise self._no_constraint(name)
        self.declared, self.sql = pruned(self.declared), self.sql.pruned(self.declared)

    # The result.

    @property
    def entry(self) -> TableEntry:
        return replace(self.table.entry, declaration=self.declared, sql=self.sql.stored)

    def _name_sequences(self) -> None:
        """Name the sequences of new serial and identity columns after the labels, as PostgreSQL does."""
        known = {
            each.name for each in (self.table.declaration or Declaration()).fields if each.notes.identity
        }
        for label, each in self.columns.items():
            if each.notes.identity and each.name not in known:
                self.name_sequence(each.name, self._free_name([label], "seq", self._relations))

    def lacking_indexes(self, table: Table) -> list[str]:
        """The new unique constraints for which an existing table has no index."""
        found = [{*map(path_of, each.fields)} for each in table.indexes if each.unique]
        lacking = [each for each in self._created if {*map(path_of, each.fields)} not in found]
        return [f"UNIQUE ({', '.join(each.fields)})" for each in lacking]

    def ignore_taken_names(self) -> None:
        """Allow names that already exist, so that IF NOT EXISTS can compare the draft with the table."""
        self._relations.clear()

    def creation(self, is_optional: bool) -> list[Step]:
        self._name_sequences()
        self.declared = _noted(self.declared, "unique", self._unique)
        self._check(self.declared)
        stored, sql = split_not_nulls(self.declared, self.sql)
        table = CreateTable(self.table.name, {}, is_optional, stored, bool(self.write_once), sql.stored)
        return [table, *self._created]

    def alteration(self) -> list[Step]:
        self._name_sequences()
        ended = [*self._dropped, *[each.name for each in self._created]]
        self.declared = self._with_former_key(_noted(pruned(self.declared, ended), "unique", self._unique))
        steps: list[Step] = [DropIndex(self.table.name, each) for each in dict.fromkeys(self._dropped)]
        steps += self._conversion()
        if (self.declared, self.sql, self.write_once) != (self._before, self.table.sql, None):
            steps += self._redeclarations()
        return [*self._first, *steps, *self._created, *self._restarts]

    def _conversion(self) -> list[Step]:
        """The step that changes types, if any. The draft then continues from its result."""
        changes = {
            each.name: self._types[each.name] for each in self.declared.fields if each.name in self._types
        }
        for name in self._unfit_defaults.keys() & changes.keys():
            raise self._unfit_defaults[name]
        if not changes:
            return []
        step = conversion_step(self.table, self.entry, changes, self._dropped)
        sql = step.change.sql or NO_SQL
        self.table = replace(
            self.table, entry=replace(self.table.entry, declaration=step.change.after, sql=sql.stored)
        )
        for name in changes:
            self.sql = self.sql.with_column(name, initial=sql.column(name).initial, not_null=False)
        check_constraints(self.table.entry, [each.entry for each in self._tables.values()], changes.values())
        return [step]

    def _redeclarations(self) -> list[Step]:
        """The steps that change the table's entry, and that give existing rows the values of new columns."""
        table, names = self.table, {each.name for each in self.declared.fields}
        added = [each for each in self._added if each.name in names]
        defaulted = [each for each in added if gives_value(each)]
        lost = [each for each in self._former_columns() if each not in names]
        steps: list[Step] = []
        if table.is_unused and (defaulted or lost):
            steps, defaulted, lost = [Unused(table.name)], [], []
        rewritten = [each for each in defaulted if is_volatile(each)]
        initial = tuple([each for each in defaulted if each not in rewritten])
        # The notes of earlier drops may have gone with the column that had them.
        lost += sorted(dropped_columns(table.declaration) - dropped_columns(self.declared))
        self.sql = replace(self.sql, dropped=tuple(dict.fromkeys([*self.sql.dropped, *lost])))
        for each in initial:
            self.sql = self.sql.with_column(each.name, initial=UNEVALUATED)
        self.sql = self.sql.pruned(self.declared)
        self._check(self.declared)
        final = self._redeclaration(self.declared)
        first = (
            self._redeclaration(before_rewrite(self.declared, self._before, rewritten))
            if rewritten
            else final
        )
        steps.append(replace(first, added=tuple([each.name for each in added]), defaults=initial))
        if rewritten:
            steps += [
                rewrite(table, self.sql, rewritten),
                replace(final, before=first.after, replaced_sql=first.sql),
            ]
        return steps

    def _redeclaration(self, declared: Declaration) -> Redeclare:
        stored, sql = split_not_nulls(declared, self.sql)
        after, entry = None if stored == Declaration() else stored, self.table.entry
        step = Redeclare(entry.name, entry.declaration, after, after, self.write_once, advice=self.advice)
        return step if sql == self.table.sql else replace(step, sql=sql, replaced_sql=entry.sql)

    @property
    def tables(self) -> Tables:
        """The other tables, without the keys that `drop_referring` has dropped."""
        return self._tables

    def _with_former_key(self, declared: Declaration) -> Declaration:
        """Keep the notes of dropped foreign keys on the primary key, if a `Reference` to it fixes it."""
        others = [each.declaration for each in self._tables.values() if each.name != self.table.name]
        if all(each.table != self.table.name for other in others for each in references_of(other)):
            return declared
        former = key_fields(self.table.declaration)
        by_rest = {each.with_note("deferred").with_note("actions"): each for each in former}
        fields = [
            by_rest.get(each.with_note("deferred").with_note("actions"), each) for each in declared.fields
        ]
        return replace(declared, fields=tuple(fields))

    def _check(self, declaration: Declaration) -> None:
        for key in self.sql.foreign_keys:
            if key.unique and key.table == self.table.name and key not in self.table.sql.foreign_keys:
                self._check_unique(key.unique)
        entries = [each.entry for each in self._tables.values()]
        try:
            rules_of(declaration)
            References(entries, is_whole=False).check_entry(replace(self.entry, declaration=declaration))
        except RuleBroken as error:
            raise Invalid("42501" if error.code == "retained" else NOT_SUPPORTED, str(error)) from None


def _noted(declared: Declaration, note: NoteName, added: Mapping[str, str]) -> Declaration:
    """Copy a schema, adding constraint metadata of the kind `note` to its columns.

    `added` maps each value to store, such as a constraint's name, to the column that gets it.
    """
    fields = [
        each.with_more_notes(note, *[name for name in added if added[name] == each.name])
        for each in declared.fields
    ]
    return replace(declared, fields=tuple(fields))


def _checked(field: Field, at: int) -> Field:
    if field.notes.identity is not None:
        return field
    try:
        field = with_plain_label(field)
        assigned(default_of(field), field)
    except Invalid as error:
        raise Invalid(error.sqlstate, str(error), at) from None
    return field
