"""Build a declaration from the definitions of CREATE TABLE, or from the actions of ALTER TABLE."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import count

from msgspec.structs import replace

from stele.query.syntax.checks import FieldPath, Place, Term, field_called, path_text, resolved
from stele.query.syntax.schema import quoted
from stele.query.syntax.tree import Name
from stele.rules.conditions import terms_of
from stele.rules.declaration import NAME_LENGTH_MAX, Check, Condition, Declaration, Field, folded
from stele.rules.documents import rules_of
from stele.rules.errors import DeclarationInvalid


@dataclass(frozen=True)
class AddField:
    """`checks` are those in its definition. `is_optional`: IF NOT EXISTS."""

    place: Place
    path: FieldPath
    field: Field
    checks: Sequence[AddCheck] = ()
    is_optional: bool = False


@dataclass(frozen=True)
class ChangeField:
    """`change` returns None to remove the field. `is_optional`: IF EXISTS."""

    place: Place
    path: FieldPath
    change: Callable[[Field], Field | None]
    is_optional: bool = False


@dataclass(frozen=True)
class AddCheck:
    name: str | None
    condition: Term


@dataclass(frozen=True)
class DropCheck:
    place: Place
    name: Name
    is_optional: bool = False


@dataclass(frozen=True)
class SetClosed:
    closed: bool


Action = AddField | ChangeField | AddCheck | DropCheck | SetClosed


def applied(declaration: Declaration | None, actions: Iterable[Action], place: Place) -> Declaration | None:
    """The declaration after the actions; None if it declares nothing. Raises QueryInvalid.

    As in PostgreSQL, new checks come last, so they may name fields that are added after them.
    """
    before = declaration or Declaration()
    root, checks, closed = Field("OBJECT", fields=before.fields), list(before.checks), before.closed
    added: list[AddCheck] = []
    for action in actions:
        match action:
            case AddField() if action.is_optional and _found(root, action.path) is not None:
                pass
            case AddField():
                root = _with_field(root, action)
                added += action.checks
            case ChangeField() if _found(root, action.path) is not None:
                root = _changed(root, action.path, action.change) or root
            case ChangeField(is_optional=False):
                raise action.place.invalid(
                    f"field {path_text(action.path)} is not declared: ADD declares a field, and UPDATE … "
                    "REMOVE removes one from documents"
                )
            case AddCheck():
                added.append(action)
            case DropCheck():
                checks = _without(checks, action)
            case SetClosed():
                closed = action.closed
    _check_kept(checks, root, place)
    made = Declaration(root.fields, (*checks, *_named(added, checks, root.fields)), closed)
    try:
        rules_of(made)
    except DeclarationInvalid as error:
        raise place.invalid(str(error)) from None
    return None if made == Declaration() else made


def _found(field: Field | None, path: FieldPath) -> Field | None:
    for step in path:
        if field is not None:
            field = field.items if step is None else field_called(field.fields, step)
    return field


def _changed(field: Field, path: FieldPath, change: Callable[[Field], Field | None]) -> Field | None:
    """A field in which `change` has replaced the one at a path, which exists."""
    if not path:
        return change(field)
    old = _found(field, path[:1])
    new = None if old is None else _changed(old, path[1:], change)
    if path[0] is None:
        return replace(field, items=new)
    return replace(field, fields=tuple(filter(None, [new if each is old else each for each in field.fields])))


def _with_field(root: Field, action: AddField) -> Field:
    outer, name = action.path[:-1], action.path[-1]
    parent = _found(root, outer)
    kind = "ARRAY" if name is None else "OBJECT"
    if parent is None or parent.type != kind:
        raise action.place.invalid(f"field {path_text(outer)} is not declared as an {kind}")
    if _found(root, action.path) is not None:
        detail = f"field {path_text(action.path)} is declared twice; ALTER TABLE … ALTER changes a field"
        raise action.place.invalid(detail)
    if name is None:
        parent = replace(parent, items=action.field)
    else:
        parent = replace(parent, fields=(*parent.fields, replace(action.field, name=name.text)))
    return _changed(root, outer, lambda old: parent) or root


def _without(checks: Sequence[Check], action: DropCheck) -> list[Check]:
    kept = [each for each in checks if not action.name.matches(each.name)]
    if len(kept) == len(checks) and not action.is_optional:
        names = ", ".join(quoted(each.name) for each in checks) or "none"
        raise action.place.invalid(f"there is no check {quoted(action.name.text)}; the table has {names}")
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


def _named(added: Sequence[AddCheck], kept: Sequence[Check], fields: Sequence[Field]) -> list[Check]:
    taken = {folded(each.name) for each in kept} | {folded(each.name) for each in added if each.name}
    found = []
    for each in added:
        condition = resolved(each.condition, fields)
        name = _default_name(condition, taken) if each.name is None else each.name
        taken.add(folded(name))
        found.append(Check(name, condition))
    return found


def _default_name(condition: Condition, taken: set[str]) -> str:
    """As in PostgreSQL: `balance_check` for a check of one field, otherwise `check`; then with a number."""
    fields = {each.path[0] for each in terms_of(condition) if each.path}
    stem = f"{fields.pop()[: NAME_LENGTH_MAX - len('_check99')]}_check" if len(fields) == 1 else "check"
    return next(name for number in count() if folded(name := f"{stem}{number or ''}") not in taken)
