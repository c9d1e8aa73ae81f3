"""Build a declaration from the definitions of CREATE TABLE, or from the actions of ALTER TABLE."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import count
from typing import assert_never

from msgspec.structs import replace

from stele.query.errors import QueryInvalid
from stele.query.syntax.checks import FieldPath, Place, Term, field_called, path_text, resolved
from stele.query.syntax.schema import quoted
from stele.query.syntax.tree import Name
from stele.rules.conditions import terms_of
from stele.rules.declaration import NAME_LENGTH_MAX, Check, Condition, Declaration, Field, Reference, folded
from stele.rules.differences import column_warnings, ignored, removal_warnings
from stele.rules.documents import rules_of
from stele.rules.errors import DeclarationInvalid
from stele.rules.redeclaration import merged, pruned


@dataclass(frozen=True)
class AddField:
    """Declare a field with its inline `constraints`. `is_optional`: IF NOT EXISTS."""

    place: Place
    path: FieldPath
    field: Field
    constraints: Sequence[Constraint] = ()
    is_optional: bool = False


@dataclass(frozen=True)
class ChangeField:
    """Alter a declared field, or drop it if `change` returns None. `is_optional`: IF EXISTS."""

    place: Place
    path: FieldPath
    change: Callable[[Field], Field | None]
    is_optional: bool = False
    is_type: bool = False


@dataclass(frozen=True)
class AddCheck:
    name: str | None
    condition: Term


@dataclass(frozen=True)
class AddPrimaryKey:
    place: Place
    paths: Sequence[FieldPath]


@dataclass(frozen=True)
class AddReference:
    place: Place
    name: str | None
    paths: Sequence[FieldPath]
    table: str
    key: tuple[str, ...]


@dataclass(frozen=True)
class DropPrimaryKey:
    place: Place


@dataclass(frozen=True)
class DropConstraint:
    place: Place
    name: Name
    is_optional: bool = False


@dataclass(frozen=True)
class SetClosed:
    closed: bool


Constraint = AddCheck | AddPrimaryKey | AddReference
Action = AddField | ChangeField | Constraint | DropPrimaryKey | DropConstraint | SetClosed


def applied(declaration: Declaration | None, actions: Iterable[Action], place: Place) -> Declaration | None:
    """The declaration after the actions; None if it declares nothing. Raises QueryInvalid.

    As in PostgreSQL, new constraints come last, so they may name fields that are added after them.
    """
    before = declaration or Declaration()
    root, closed, key = Field("OBJECT", fields=before.fields), before.closed, before.primary_key
    named: list[Check | Reference] = [*before.checks, *before.references]
    added: list[Constraint] = []
    for action in actions:
        match action:
            case AddField() if action.is_optional and _field_at_path(root, action.path) is not None:
                pass
            case AddField():
                root = _with_field(root, action)
                added += action.constraints
            case ChangeField() if _field_at_path(root, action.path) is not None:
                root = _changed(root, action.path, action.change) or root
            case ChangeField(is_optional=False):
                raise action.place.invalid(
                    f"field {path_text(action.path)} is not declared: ADD declares a field, and UPDATE … "
                    "REMOVE removes one from documents"
                )
            case ChangeField():
                pass  # IF EXISTS
            case AddCheck() | AddPrimaryKey() | AddReference():
                added.append(action)
            case DropPrimaryKey():
                if not key:
                    raise action.place.invalid("the table has no primary key")
                key = ()
            case DropConstraint():
                named = _without(named, action)
            case SetClosed():
                closed = action.closed
            case _:
                assert_never(action)
    _check_kept([each for each in named if isinstance(each, Check)], root, place)
    kept = tuple([each for each in named if isinstance(each, Reference)])
    root = replace(root, fields=pruned(Declaration(root.fields, primary_key=key, references=kept)).fields)
    for each in added:
        if isinstance(each, AddPrimaryKey):
            if key:
                raise each.place.invalid(
                    "a table has one primary key; for two fields, write PRIMARY KEY (a, b)"
                )
            root, key = _with_primary_key(root, each)
    named += _named([each for each in added if not isinstance(each, AddPrimaryKey)], named, root)
    checks = tuple([each for each in named if isinstance(each, Check)])
    references = tuple([each for each in named if isinstance(each, Reference)])
    made = Declaration(root.fields, checks, closed, key, references)
    try:
        rules_of(made)
    except DeclarationInvalid as error:
        raise place.invalid(str(error)) from None
    return None if made == Declaration() else made


def action_warnings(table: str, action: Action, before: Declaration, after: Declaration) -> list[str]:
    """Warn if IF NOT EXISTS skipped a differing field, or a type change dropped rules."""
    if not isinstance(action, AddField | ChangeField):
        return []
    old, new = (_field_at_path(Field("OBJECT", fields=each.fields), action.path) for each in (before, after))
    if old is None or new is None:
        return []
    if isinstance(action, AddField) and action.is_optional:
        name, field = path_text(action.path), replace(action.field, name=old.name)
        change = ChangeField(action.place, action.path, lambda old: field)
        try:
            wanted = applied(Declaration(after.fields), [change, *action.constraints], action.place)
        except QueryInvalid as error:
            return [ignored(f"field {name}", str(error))]
        return column_warnings(name, merged(wanted or Declaration(), after), after)
    if isinstance(action, ChangeField) and action.is_type:
        return removal_warnings(table, Declaration((old,)), Declaration((new,)))
    return []


def _field_at_path(field: Field | None, path: FieldPath) -> Field | None:
    for step in path:
        if field is not None:
            field = field.items if step is None else field_called(field.fields, step)
    return field


def _changed(field: Field, path: FieldPath, change: Callable[[Field], Field | None]) -> Field | None:
    """Copy `field`, applying `change` to the nested field at `path`, which must exist."""
    if not path:
        return change(field)
    old = _field_at_path(field, path[:1])
    new = None if old is None else _changed(old, path[1:], change)
    if path[0] is None:
        return replace(field, items=new)
    return replace(field, fields=tuple(filter(None, [new if each is old else each for each in field.fields])))


def _with_field(root: Field, action: AddField) -> Field:
    outer, name = action.path[:-1], action.path[-1]
    parent = _field_at_path(root, outer)
    kind = "ARRAY" if name is None else "OBJECT"
    if parent is None or parent.type != kind:
        raise action.place.invalid(f"field {path_text(outer)} is not declared as an {kind}")
    if _field_at_path(root, action.path) is not None:
        detail = f"field {path_text(action.path)} is declared twice; ALTER TABLE … ALTER changes a field"
        raise action.place.invalid(detail)
    if name is None:
        parent = replace(parent, items=action.field)
    else:
        parent = replace(parent, fields=(*parent.fields, replace(action.field, name=name.text)))
    return _changed(root, outer, lambda old: parent) or root


def _exact(root: Field, path: FieldPath, place: Place) -> tuple[str, ...]:
    """Resolve a path to its names as declared. Raises QueryInvalid if it is undeclared."""
    passed = [_field_at_path(root, path[: end + 1]) for end in range(len(path))]
    if passed[-1] is None:
        raise place.invalid(f"field {path_text(path)} is not declared")
    return tuple([each.name for each in passed if each is not None and each.name])


def _with_primary_key(root: Field, action: AddPrimaryKey) -> tuple[Field, tuple[str, ...]]:
    if any(len(each) > 1 for each in action.paths):
        raise action.place.invalid("the fields of a primary key cannot be nested")
    key = tuple([_exact(root, each, action.place)[0] for each in action.paths])
    fields = tuple([replace(each, not_null=True) if each.name in key else each for each in root.fields])
    return replace(root, fields=fields), key


def _without(checks: Sequence[Check | Reference], action: DropConstraint) -> list[Check | Reference]:
    kept = [each for each in checks if not action.name.matches(each.name)]
    if len(kept) == len(checks) and not action.is_optional:
        names = ", ".join(quoted(each.name) for each in checks) or "none"
        raise action.place.invalid(
            f"there is no constraint {quoted(action.name.text)}; the table has {names}"
        )
    return kept


def _check_kept(checks: Sequence[Check], root: Field, place: Place) -> None:
    """Refuse to remove a field that a check names."""
    for check in checks:
        for term in terms_of(check.condition):
            field: Field | None = root
            for name in term.path:
                members = () if field is None else (field.items or field).fields
                field = next((each for each in members if each.name == name), None)
            if field is None:
                raise place.invalid(
                    f"check {quoted(check.name)} names field {'.'.join(map(quoted, term.path))}: remove it "
                    f"too, with DROP CONSTRAINT {quoted(check.name)}"
                )


def _named(
    added: Sequence[AddCheck | AddReference], kept: Sequence[Check | Reference], root: Field
) -> list[Check | Reference]:
    taken = {folded(each.name) for each in kept} | {folded(each.name) for each in added if each.name}
    found: list[Check | Reference] = []
    for each in added:
        made: Check | Reference
        if isinstance(each, AddCheck):
            made = Check("", resolved(each.condition, root.fields))
            stem = _check_stem(made.condition)
        else:
            paths = tuple([_exact(root, path, each.place) for path in each.paths])
            made = Reference("", paths, each.table, each.key)
            stem = "_".join(path[-1] for path in paths)[: NAME_LENGTH_MAX - len("_fkey99")] + "_fkey"
        free = next(name for number in count() if folded(name := f"{stem}{number or ''}") not in taken)
        found.append(replace(made, name=free if each.name is None else each.name))
        taken.add(folded(found[-1].name))
    return found


def _check_stem(condition: Condition) -> str:
    """A check's default name, as in PostgreSQL: `balance_check` for one field, else `check`."""
    fields = {each.path[0] for each in terms_of(condition) if each.path}
    return f"{fields.pop()[: NAME_LENGTH_MAX - len('_check99')]}_check" if len(fields) == 1 else "check"
