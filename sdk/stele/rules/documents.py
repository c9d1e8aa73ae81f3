"""Documents of a declared table: check them, convert them to their stored form, and read them with types."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any

import msgspec

from stele.rules import declaration as bounds
from stele.rules.conditions import Evaluate, compiled, condition_text, terms_of
from stele.rules.declaration import ION, Check, Condition, Declaration, Field, folded, quoted, type_text
from stele.rules.errors import ConstraintViolated, DeclarationInvalid
from stele.rules.subtypes import is_well_formed
from stele.rules.values import Unfit, is_stored, kind_of, stored_value, typed_value

Document = dict[str, Any]
Convert = Callable[[Field, Any], Any]

DECLARATIONS_CACHED = 1_024
_BUILT_IN_RULES = ("type", "not-null", "closed")
_decode = msgspec.json.Decoder(Document).decode


class _Violation(Exception):
    """A constraint violation. As it propagates, each enclosing object or array prepends a step to `path`."""

    def __init__(self, rule: str, fact: str, *path: str | int) -> None:
        self.rule, self.fact, self.path = rule, fact, path

    def inside(self, step: str | int) -> _Violation:
        return _Violation(self.rule, self.fact, step, *self.path)

    def complete(self) -> ConstraintViolated:
        steps = [f"[{each}]" if isinstance(each, int) else f".{quoted(each)}" for each in self.path]
        field = "".join(steps)[1:]
        return ConstraintViolated(field, self.rule, f"field {field} {self.fact}")


def _unfit(field: Field, fact: str) -> _Violation:
    kind = type_text(field) if field.type == "DECIMAL" else field.type
    return _Violation("type", f"is declared {kind}, and its value {fact}")


class DocumentRules:
    """A table schema, compiled to validate and convert documents. Get one from `rules_of`."""

    def __init__(self, declaration: Declaration) -> None:
        _check_fields(declaration.fields)
        _check_keys(declaration)
        self.declaration = declaration
        self._check_members = _object_test(declaration.fields, declaration.closed, (ION,))
        self._checks = _compiled_checks(declaration)
        self._fields = [(each.name, _needs_no_conversion(each), each) for each in declaration.fields]
        self.fields_by_path = dict(_with_paths(declaration.fields, ()))
        """The declared fields outside of arrays, by their paths of exact names."""

    def check(self, document: Document) -> None:
        """Check a document in its stored form. Raises ConstraintViolated."""
        try:
            self._check_members(document)
        except _Violation as violation:
            raise violation.complete() from None
        for check, evaluate in self._checks:
            if evaluate(document) is False:
                raise self._failed(check)

    def check_payload(self, payload: bytes) -> Document:
        """Decode a document's JSON, check it against the declaration, and return it.

        Raises ConstraintViolated.
        """
        try:
            document = _decode(payload)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            raise ConstraintViolated("", "type", "its content is not valid JSON") from None
        self.check(document)
        return document

    def stored(self, document: Mapping[str, Any]) -> Document:
        """A copy with the declared fields in their stored form. Raises ConstraintViolated for a wrong type.

        Values may be JSON values, Decimal, date or datetime. Only types are checked, not other constraints.
        """
        found = dict(document)
        try:
            for name, is_done, field in self._fields:
                if (value := found.get(name)) is not None and not is_done(value):
                    found[name] = _converted(field, value, stored_value, name)
        except _Violation as violation:
            raise violation.complete() from None
        return found

    def typed(self, document: Mapping[str, Any]) -> Document:
        """A copy with valid DECIMAL, DATE and TIMESTAMP fields as Python's Decimal, date and datetime."""
        return self.converted(document, typed_value)

    def converted(self, document: Mapping[str, Any], convert: Convert) -> Document:
        """A copy in which `convert` has replaced each declared scalar other than null.

        Raises ConstraintViolated if `convert` raises Unfit.
        """
        try:
            return _converted_object(self.declaration.fields, document, convert)
        except _Violation as violation:
            raise violation.complete() from None

    def _failed(self, check: Check) -> ConstraintViolated:
        paths = [".".join(map(quoted, each.path)) for each in terms_of(check.condition) if each.path]
        shown = condition_text(check.condition, self.declaration.fields)
        return ConstraintViolated(paths[0], check.name, f"check {quoted(check.name)} fails: {shown}")


@lru_cache(DECLARATIONS_CACHED)
def rules_of(declaration: Declaration) -> DocumentRules:
    """Compile a table's schema into a document validator. Raises DeclarationInvalid for a bad schema."""
    return DocumentRules(declaration)


def _with_paths(fields: Sequence[Field], start: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Field]]:
    for field in fields:
        path = (*start, field.name)
        yield path, field
        yield from _with_paths(field.fields, path)


def _converted_object(fields: Sequence[Field], members: Mapping[str, Any], convert: Convert) -> Document:
    found = dict(members)
    for field in fields:
        if (value := found.get(field.name)) is not None:
            found[field.name] = _converted(field, value, convert, field.name)
    return found


def _converted(field: Field, value: Any, convert: Convert, step: str | int) -> Any:
    try:
        if field.type == "OBJECT":
            return _converted_object(field.fields, value, convert) if isinstance(value, dict) else value
        if field.type != "ARRAY":
            return convert(field, value)
        if field.items is None or not isinstance(value, list | tuple):
            return value
        return [
            None if each is None else _converted(field.items, each, convert, index)
            for index, each in enumerate(value)
        ]
    except Unfit as error:
        raise _unfit(field, str(error)).inside(step) from None
    except _Violation as violation:
        raise violation.inside(step) from None


# A test returns a true value if all is well. Otherwise it returns a false one, or raises _Violation.
_Test = Callable[[Any], object]


def _needs_no_conversion(field: Field) -> _Test:
    """A test for values that are already in stored form. Always false for FLOAT, as 1.0 may become 1."""
    return (lambda value: False) if field.type in ("OBJECT", "ARRAY", "FLOAT") else is_stored(field)


def _test(field: Field, is_closed: bool) -> _Test:
    if field.subtype == "jsonb":
        return lambda value: True
    if field.type == "OBJECT":
        return _object_test(field.fields, is_closed and bool(field.fields))
    return _array_test(field.items, is_closed) if field.type == "ARRAY" else is_stored(field)


def _object_test(fields: Sequence[Field], is_closed: bool, also_known: Sequence[str] = ()) -> _Test:
    tests = [(each.name, _test(each, is_closed), each) for each in fields]
    known = frozenset([*(each.name for each in fields), *also_known])
    namesakes = {folded(each.name): each.name for each in fields}

    def test(members: Any) -> bool:
        if type(members) is not dict:
            return False
        if not known.issuperset(members):
            _check_undeclared([name for name in members if name not in known], namesakes, is_closed)
        try:
            for name, fits, field in tests:
                value = members.get(name)
                if field.not_null if value is None else not fits(value):
                    raise _fault(field, value)
        except _Violation as violation:
            raise violation.inside(name) from None
        return True

    return test


def _check_undeclared(names: Sequence[str], namesakes: Mapping[str, str], is_closed: bool) -> None:
    for name in names:
        # Queries and indexes ignore case, and would take it for the declared field.
        if (declared := namesakes.get(folded(name))) is not None:
            raise _Violation("closed", f"differs only in case from the declared {quoted(declared)}", name)
        if is_closed:
            shown = name[: bounds.NAME_LENGTH_MAX]
            raise _Violation("closed", "is not declared, and the table is closed", shown)


def _array_test(items: Field | None, is_closed: bool) -> _Test:
    if items is None:
        return lambda elements: type(elements) is list
    fits = _test(items, is_closed)

    def test(elements: Any) -> bool:
        if type(elements) is not list:
            return False
        for index, value in enumerate(elements):
            try:
                if items.not_null if value is None else not fits(value):
                    raise _fault(items, value)
            except _Violation as violation:
                raise violation.inside(index) from None
        return True

    return test


def _fault(field: Field, value: Any) -> _Violation:
    """Why a value has failed the test of its field."""
    if value is None:
        return _Violation("not-null", "is declared NOT NULL, and is missing or null")
    if field.type in ("OBJECT", "ARRAY"):
        return _unfit(field, f"is {kind_of(value)}")
    try:
        stored_value(field, value)
    except Unfit as error:
        return _unfit(field, str(error))
    return _unfit(field, "is not in the stored form, which signed, imported and very large ones must have")


def _check_fields(fields: Sequence[Field]) -> None:
    for count, field in enumerate(_nested(fields, 1), 1):
        if count > bounds.FIELDS_MAX:
            raise DeclarationInvalid(f"a table has at most {bounds.FIELDS_MAX} declared fields")
        if field.type == "DECIMAL" and not (
            1 <= field.precision <= bounds.PRECISION_MAX and 0 <= field.scale <= field.precision
        ):
            raise DeclarationInvalid(
                f"{type_text(field)} needs a precision from 1 to {bounds.PRECISION_MAX}, and a scale from 0 "
                "to the precision"
            )
        if (
            (field.type != "DECIMAL" and (field.precision or field.scale))
            or (field.fields and field.type != "OBJECT")
            or (field.items is not None and (field.type != "ARRAY" or field.items.name))
            or not is_well_formed(field)
        ):
            raise DeclarationInvalid(f"field {quoted(field.name)} has members that {field.type} lacks")
        if len(field.default) > bounds.DEFAULT_LENGTH_MAX >= len(field.plain_default):
            raise DeclarationInvalid(
                f"the constraints that begin with column {quoted(field.name)} and its default take over "
                f"{bounds.DEFAULT_LENGTH_MAX} characters: give them shorter names, or omit ON DELETE and "
                "ON UPDATE"
            )
        if len(field.default) > bounds.DEFAULT_LENGTH_MAX:
            raise DeclarationInvalid(f"a default has at most {bounds.DEFAULT_LENGTH_MAX} characters")


def _check_keys(declaration: Declaration) -> None:
    references = declaration.references
    if len(references) > bounds.REFERENCES_MAX:
        raise DeclarationInvalid(f"a table has at most {bounds.REFERENCES_MAX} references")
    if references:
        _check_names(
            "constraint", [each.name for each in declaration.checks] + [each.name for each in references], ()
        )
    if declaration.primary_key:
        for field in _key_fields(declaration, [(each,) for each in declaration.primary_key], "primary key"):
            if not field.not_null or not field.name:
                fact = "the fields of a primary key must be NOT NULL, and cannot be arrays"
                raise DeclarationInvalid(fact)
    for each in references:
        _key_fields(declaration, each.fields, f"reference {quoted(each.name)}")


def _key_fields(declaration: Declaration, paths: Sequence[tuple[str, ...]], what: str) -> list[Field]:
    if not 0 < len(paths) <= bounds.KEY_FIELDS_MAX or len(set(paths)) < len(paths):
        raise DeclarationInvalid(f"the {what} must have 1 to {bounds.KEY_FIELDS_MAX} different fields")
    found = []
    for path in paths:
        passed, shown = bounds.fields_on(declaration.fields, path), ".".join(map(quoted, path))
        if not passed:
            raise DeclarationInvalid(f"the {what} needs the declared field {shown}: drop the {what} first")
        if passed[-1].type in ("FLOAT", "OBJECT", "ARRAY"):
            raise DeclarationInvalid(f"field {shown} of the {what} cannot have the type {passed[-1].type}")
        if passed[-1].subtype == "numeric":  # 1.0 and 1.00 would be different keys.
            raise DeclarationInvalid(f"field {shown} of the {what} needs a precision and a scale")
        if passed[-1].sql_type == "interval":  # So would P1D and PT24H.
            raise DeclarationInvalid(f"field {shown} of the {what} cannot be an interval")
        if len(paths) > 1 and len(passed) > len(path):
            raise DeclarationInvalid(f"the {what} has several fields, so {shown} cannot be in an array")
        found.append(passed[-1])
    return found


def _nested(fields: Sequence[Field], depth: int, *, are_named: bool = True) -> Iterator[Field]:
    """All fields, after checking their names and depth."""
    if fields and depth > bounds.FIELD_DEPTH_MAX:
        raise DeclarationInvalid(f"declared fields are nested at most {bounds.FIELD_DEPTH_MAX} levels deep")
    if are_named:
        _check_names("field", [each.name for each in fields], (ION,))
    for field in fields:
        yield field
        yield from _nested(field.fields, depth + 1)
        yield from _nested(() if field.items is None else (field.items,), depth + 1, are_named=False)


def _check_names(what: str, names: Sequence[str], reserved: Sequence[str]) -> None:
    seen: set[str] = set()
    for name in names:
        if not 0 < len(name) <= bounds.NAME_LENGTH_MAX:
            raise DeclarationInvalid(f"the name of a {what} has 1 to {bounds.NAME_LENGTH_MAX} characters")
        if folded(name) in reserved:
            raise DeclarationInvalid(f"a {what} cannot have the name {name!r}")
        if folded(name) in seen:
            raise DeclarationInvalid(f"{what} {quoted(name)} is declared twice")
        seen.add(folded(name))


def _compiled_checks(declaration: Declaration) -> list[tuple[Check, Evaluate]]:
    checks = declaration.checks
    if len(checks) > bounds.CHECKS_MAX:
        raise DeclarationInvalid(f"a table has at most {bounds.CHECKS_MAX} checks")
    _check_names("check", [each.name for each in checks], _BUILT_IN_RULES)
    _check_size([each.condition for each in checks])
    found = []
    for check in checks:
        try:
            found.append((check, compiled(check.condition, declaration.fields)))
        except DeclarationInvalid as error:
            raise DeclarationInvalid(f"check {quoted(check.name)}: {error}") from None
        if not any(each.path for each in terms_of(check.condition)):
            raise DeclarationInvalid(f"check {quoted(check.name)} names no field")
    return found


def _check_size(level: Sequence[Condition]) -> None:
    terms = sums = 0
    for _ in range(bounds.CONDITION_DEPTH_MAX):
        terms, sums = terms + len(level), sums + sum(each.op == "sum" for each in level)
        level = [operand for each in level for operand in each.operands]
    if level or terms > bounds.CONDITION_TERMS_MAX or sums > bounds.CONDITION_SUMS_MAX:
        raise DeclarationInvalid(
            f"the checks of a table have at most {bounds.CONDITION_TERMS_MAX} terms, "
            f"{bounds.CONDITION_SUMS_MAX} sums and {bounds.CONDITION_DEPTH_MAX} levels"
        )
