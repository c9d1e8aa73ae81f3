"""Labels: the names by which PostgreSQL's dialect knows renamed tables, columns and indexes.

A stored name is in hashed documents, proofs and grants, so it never changes. A thing without a label is known
by its stored name. `Sql` turns stored names into labels, and the functions here do the reverse.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial
from itertools import count
from typing import Protocol, TypeVar

from msgspec.structs import replace

from stele.format.errors import InvalidName
from stele.format.limits import NAME_LENGTH_MAX
from stele.format.names import check_table_name
from stele.rules import declaration
from stele.rules.declaration import Condition, Declaration, Field, folded
from stele.rules.errors import RuleBroken
from stele.rules.names import check_label_free, name_protection
from stele.rules.sql import NO_SQL, Sql
from stele.rules.table import Table, TableEntry

_RESERVED = ("_stele_", "_index_roots")
"""The beginnings of the names of system tables."""
_OTHER_NAME = "choose another name"


class _Labelled(Protocol):
    @property
    def label(self) -> str: ...


_Table = TypeVar("_Table", bound=_Labelled)


def table_labelled(tables: Iterable[_Table], label: str) -> _Table | None:
    """The first of the tables that the dialect knows as `label`."""
    return next((each for each in tables if each.label == label), None)


def columns_by_label(declared: Declaration | None, sql: Sql | None) -> dict[str, Field]:
    """A table's declared fields in order, by the names that the dialect knows."""
    labels = {each.name: each.label for each in (sql or NO_SQL).columns}
    return {labels.get(each.name) or each.name: each for each in (declared or Declaration()).fields}


def free_name(wanted: str, taken: Iterable[str]) -> str:
    """A stored name that differs from the `taken` ones in more than case: `email`, or else `email_2`."""
    known = {*map(folded, taken)}
    ends = (f"_{number}" for number in count(2))
    if folded(wanted) not in known:
        return wanted
    return next(
        name for end in ends if folded(name := wanted[: NAME_LENGTH_MAX - len(end)] + end) not in known
    )


def with_names(declared: Declaration, names: Mapping[str, str]) -> Declaration:
    """Copy a declaration, giving columns other names, also in its checks and keys."""
    path, condition = partial(_path, names), partial(_condition, names)
    return replace(
        declared,
        fields=tuple([replace(each, name=names.get(each.name, each.name)) for each in declared.fields]),
        checks=tuple([replace(each, condition=condition(each.condition)) for each in declared.checks]),
        primary_key=tuple([names.get(each, each) for each in declared.primary_key]),
        references=tuple(
            [replace(each, fields=tuple(map(path, each.fields))) for each in declared.references]
        ),
    )


def _path(names: Mapping[str, str], steps: tuple[str, ...]) -> tuple[str, ...]:
    return (names.get(steps[0], steps[0]), *steps[1:]) if steps else ()


def _condition(names: Mapping[str, str], term: Condition) -> Condition:
    operands = tuple([_condition(names, each) for each in term.operands])
    return replace(term, operands=operands, path=_path(names, term.path))


def sql_with_names(sql: Sql, names: Mapping[str, str]) -> Sql:
    """Copy a table's properties, giving columns other names."""
    columns = [replace(each, name=names.get(each.name, each.name)) for each in sql.columns]
    keys = [
        replace(key, columns=tuple([names.get(each, each) for each in key.columns]))
        for key in sql.foreign_keys
    ]
    for index in sql.indexes:
        computed = [replace(each, operand=_condition(names, each.operand)) for each in index.computed]
        included = [names.get(each, each) for each in index.included]
        if computed or included:
            sql = sql.with_index(index.name, computed=tuple(computed), included=tuple(included))
    return replace(sql, columns=tuple(columns), foreign_keys=tuple(keys))


def with_targets(declared: Declaration, sql: Sql, tables: Mapping[str, str]) -> tuple[Declaration, Sql]:
    """Copy a table's definition, giving the tables that its foreign keys refer to other names."""
    references = [replace(each, table=tables.get(each.table, each.table)) for each in declared.references]
    keys = [replace(each, table=tables.get(each.table, each.table)) for each in sql.foreign_keys]
    return replace(declared, references=tuple(references)), replace(sql, foreign_keys=tuple(keys))


def check_labels(before: TableEntry | None, after: TableEntry, entries: Iterable[TableEntry]) -> None:
    """Raise RuleBroken if a table's new entry makes a name ambiguous, or hides protected contents.

    `before` is the table's entry if it is active. `entries` are those of the ledger, also of dropped tables.
    """
    if before is not None:
        _check_protected(before, after)
    if after.state == "dropped":
        return
    if after.sql is not None:
        _check_columns(after)
    if before is not None and before.label == after.label:
        return
    is_labelled = after.label != after.name
    if is_labelled:
        _check_table_label(after.label)
    for other in entries:
        if other.name == after.name or not (is_labelled or other.label != other.name):
            continue
        if other.state == "active" and other.label == after.label:
            fact = f"PostgreSQL's dialect knows another table as {after.label!r}"
            raise RuleBroken("rule-refused", fact, "rename that table first, or choose another name")
        # Only the leader checks the end of a dropped table's retention, as it does for stored names.
        if folded(other.label) == folded(after.label) and (
            kept := name_protection(Table("", other), 0, has_revisions=False)
        ):
            check_label_free(after.label, {other.name: kept}, 0)


def _check_protected(before: TableEntry, after: TableEntry) -> None:
    if before.is_protected and before.label != after.label:
        fact = (
            f"table {before.label!r} cannot be renamed, because it is write-once or has a retention, holds "
            "or approval rules"
        )
        raise RuleBroken("retained", fact, "keep its name")
    if before.sql == after.sql or not (before.rules or before.write_once_seq):
        return
    old = {each.name: label for label, each in columns_by_label(before.declaration, before.sql).items()}
    for label, each in columns_by_label(after.declaration, after.sql).items():
        if old.get(each.name, label) != label:
            fact = (
                f"column {old[each.name]!r} of table {before.label!r} cannot be renamed, because the table "
                "is write-once or needs approvals, and its rows would read differently"
            )
            raise RuleBroken("retained", fact, "keep its name")


def _check_columns(entry: TableEntry) -> None:
    sql, seen = entry.sql or NO_SQL, set()
    for label in [each.label for each in sql.columns] + [each.label for each in sql.indexes]:
        if len(label) > declaration.NAME_LENGTH_MAX:
            raise RuleBroken("rule-refused", f"a name has at most {declaration.NAME_LENGTH_MAX} characters")
    labels = {each.name: each.label for each in sql.columns}
    for field in (entry.declaration or Declaration()).fields:
        label = labels.get(field.name) or field.name
        if folded(label) in seen:
            fact = f"PostgreSQL's dialect would know two columns of table {entry.label!r} as {label!r}"
            raise RuleBroken("rule-refused", fact, f"{_OTHER_NAME}, which differs in more than case")
        seen.add(folded(label))


def _check_table_label(label: str) -> None:
    try:
        check_table_name(label)
    except InvalidName as error:
        raise RuleBroken("rule-refused", str(error)) from error
    if folded(label).startswith(_RESERVED):
        raise RuleBroken("rule-refused", f"the name {label!r} is reserved for a system table", _OTHER_NAME)
