"""The statements that rename a field and keep its type, checks and indexes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from stele.query.syntax.schema import Index, Table, path_of, quoted
from stele.rules.conditions import condition_text, terms_of
from stele.rules.declaration import Condition, Declaration, Field, field_named, folded, path_text, type_text


def renaming_steps(table: Table, old: str, new: str) -> list[str]:
    """The statements that rename a field, in order. Repeat the UPDATE until it changes nothing."""
    name = quoted(table.name)
    declaration = table.declaration or Declaration()
    field = field_named(declaration.fields, old)
    before, after = ([], []) if field is None else _alterations(declaration, field, new)
    source = quoted(old if field is None else field.name)
    early, late = [], []
    for index in table.indexes:
        if (renamed := _renamed_index(index, old, new)) != index:
            create, drop = _creation(name, renamed), f"DROP INDEX {quoted(index.name)} ON {name}"
            # A provable index refuses documents without its fields.
            early.append(drop if index.provable else create)
            late.append(create if index.provable else drop)
    move = (
        f"UPDATE {name} AS doc SET doc.{quoted(new)} = doc.{source} REMOVE doc.{source} "  # noqa: S608
        f"WHERE doc.{source} IS NOT MISSING LIMIT 1000"
    )
    return [*_alter(name, before), *early, move, *late, *_alter(name, after)]


def _alter(table: str, actions: Sequence[str]) -> list[str]:
    return [f"ALTER TABLE {table} {', '.join(actions)}"] if actions else []


def _alterations(declaration: Declaration, field: Field, new: str) -> tuple[list[str], list[str]]:
    """The ALTER TABLE actions that rename `field` to `new`, as (before, after).

    An UPDATE between the two lists moves the values. Constraints that could fail while the new field is
    still empty, such as NOT NULL, are added afterwards.
    """
    before, after = [f"ADD COLUMN {quoted(new)} {type_text(field, quoted)}"], []
    if field.not_null:
        before.append(f"ALTER COLUMN {quoted(field.name)} DROP NOT NULL")
        after.append(f"ALTER COLUMN {quoted(new)} SET NOT NULL")
    fields = (*declaration.fields, replace(field, name=new))
    for check in declaration.checks:
        condition = _renamed_condition(check.condition, field.name, new)
        if condition != check.condition:
            name, text = quoted(check.name), condition_text(condition, fields, quoted)
            before.append(f"DROP CONSTRAINT {name}")
            tests_null = any(each.op == "is-null" for each in terms_of(condition))
            (after if tests_null else before).append(f"ADD CONSTRAINT {name} CHECK ({text})")
    for each in declaration.references:
        paths = [_renamed_path(path, field.name, new) for path in each.fields]
        if paths != [*each.fields]:
            listed = ", ".join(path_text(fields, path, quoted) for path in paths)
            after.append(f"DROP CONSTRAINT {quoted(each.name)}")
            after.append(
                f"ADD CONSTRAINT {quoted(each.name)} FOREIGN KEY ({listed}) REFERENCES {quoted(each.table)}"
            )
    if field.name in declaration.primary_key:
        key = ", ".join(quoted(new if each == field.name else each) for each in declaration.primary_key)
        before.insert(0, "DROP PRIMARY KEY")
        after.append(f"ADD PRIMARY KEY ({key})")
    return before, [*after, f"DROP COLUMN {quoted(field.name)}"]


def _renamed_path(path: tuple[str, ...], old: str, new: str) -> tuple[str, ...]:
    return (new, *path[1:]) if path and folded(path[0]) == folded(old) else path


def _renamed_condition(condition: Condition, old: str, new: str) -> Condition:
    operands = tuple(_renamed_condition(each, old, new) for each in condition.operands)
    return replace(condition, operands=operands, path=_renamed_path(condition.path, old, new))


def _renamed_index(index: Index, old: str, new: str) -> Index:
    def renamed(field: str) -> str:
        path = _renamed_path(path_of(field), old, new)
        return field if path == path_of(field) else _path_text(path)

    return replace(index, fields=tuple(map(renamed, index.fields)), sum=index.sum and renamed(index.sum))


def _path_text(path: Iterable[str]) -> str:
    return ".".join(map(quoted, path))


def _creation(table: str, index: Index) -> str:
    kind = "UNIQUE " * index.unique + "PROVABLE " * index.provable
    fields = ", ".join(_path_text(path_of(each)) for each in index.fields)
    total = "" if index.sum is None else f" SUM ({_path_text(path_of(index.sum))})"
    return f"CREATE {kind}INDEX ON {table} ({fields}){total}"
