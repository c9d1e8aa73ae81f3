"""Warnings about definitions that remove rules, or that IF NOT EXISTS ignores."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from stele.rules.conditions import condition_text
from stele.rules.declaration import Condition, Declaration, Field, folded, path_text, quoted, type_text
from stele.rules.references import Defined, keys_of, with_keys
from stele.rules.sql import ForeignKey
from stele.rules.sql_fields import with_sql_types

_LISTED_MAX = 20

Rules = dict[str, str]
"""A table's rules as SQL. Keys omit constraint names, so they can be compared; values are for display."""


def removal_warnings(table: str, before: Declaration | None, after: Declaration | None) -> list[str]:
    """A warning that names the nested fields, PostgreSQL types, defaults and counters that `after` lacks.

    Constraints are left out: a definition states them, so they change only on request.
    """
    removed = _beyond(_implicit_rules(before), _implicit_rules(after))
    return [f"the new declaration of table {table!r} has removed {removed}"] if removed else []


def ignored_warnings(what: str, wanted: Rules, found: Rules) -> list[str]:
    """A warning if `what`, such as a table, differs from its definition in IF NOT EXISTS."""
    sides = {"statement": _beyond(wanted, found), "table": _beyond(found, wanted)}
    facts = "; ".join(f"only the {side} has {rules}" for side, rules in sides.items() if rules)
    return [ignored(what, facts)] if facts else []


def column_warnings(name: str, wanted: Declaration, found: Declaration) -> list[str]:
    """Warn if an existing field differs from its definition in ADD COLUMN IF NOT EXISTS.

    `found` is the current schema. `wanted` is the requested schema, without the other fields' constraints.
    """
    constraints = rules_in(found).items() - rules_in(Declaration(found.fields)).items()
    return ignored_warnings(f"field {name}", rules_in(wanted) | dict(constraints), rules_in(found))


def ignored(what: str, facts: str) -> str:
    return f"{what} exists with another definition, and IF NOT EXISTS has not changed it: {facts}"


def comparable(table: Defined) -> Declaration:
    """A table's declaration with its types, its foreign keys and their deferral, for `rules_in`."""
    declared = with_sql_types(with_keys(table) or Declaration(), table.sql)
    deferred = [each for each in keys_of(table) if isinstance(each, ForeignKey) and each.deferred]
    fields = [
        field.with_more_notes("deferred", *[each.name for each in deferred if each.columns[0] == field.name])
        for field in declared.fields
    ]
    return replace(declared, fields=tuple(fields)) if deferred else declared


def rules_in(declaration: Declaration | None, *, write_once: bool = False) -> Rules:
    """List a table's fields, constraints and options as SQL fragments, for comparing two schemas."""
    declared = declaration or Declaration()
    fields = declared.fields
    texts = [text for each in fields for text in _field_rules(each, quoted(each.name), is_whole=True)]
    texts += ["write_once"] * write_once + ["closed"] * declared.closed
    if declared.primary_key:
        texts.append(f"PRIMARY KEY ({', '.join(map(quoted, declared.primary_key))})")
    rules = {text: text for text in texts}
    for each in declared.references:
        paths = ", ".join(path_text(fields, path, quoted) for path in each.fields)
        text = f"FOREIGN KEY ({paths}) REFERENCES {quoted(each.table)}"
        if any(each.name in field.notes.deferred for field in fields):
            text += " DEFERRABLE INITIALLY DEFERRED"
        rules[folded(text)] = f"{quoted(each.name)} {text}"
    for check in declared.checks:
        for part in _conjuncts([check.condition]):
            text = f"CHECK ({condition_text(part, fields)})"
            rules[text] = f"{quoted(check.name)} {text}"
    return rules


def _implicit_rules(declaration: Declaration | None) -> Rules:
    fields = () if declaration is None else declaration.fields
    return {text: text for each in fields for text in _field_rules(each, quoted(each.name), is_whole=False)}


def _field_rules(field: Field, path: str, is_whole: bool) -> Iterator[str]:
    yield f"{path} {type_text(replace(field, fields=(), items=None))}" if is_whole else f"the field {path}"
    if field.mirrors:
        yield f"{path} MIRRORS '{field.mirrors}'" if is_whole else f"{path} MIRRORS"
    if name := field.subtype or field.sql_type or field.notes.type:
        size = field.length or field.digits
        yield f"the type {name}{'' if size is None else f'({size})'} of {path}"
    if field.not_null and is_whole:
        yield f"{path} NOT NULL"
    if identity := field.notes.identity:
        yield "the counter of {} ({}, START {} INCREMENT {} MINVALUE {} MAXVALUE {})".format(path, *identity)
    elif field.plain_default:
        yield f"{path} DEFAULT {field.plain_default}"
    for each in field.fields:
        yield from _field_rules(each, f"{path}.{quoted(each.name)}", is_whole)
    if field.items is not None:
        yield from _field_rules(field.items, f"{path}[*]", is_whole)


def _conjuncts(conditions: Sequence[Condition]) -> Iterator[Condition]:
    for each in conditions:
        yield from _conjuncts(each.operands) if each.op == "and" else [each]


def _beyond(rules: Rules, others: Rules) -> str:
    texts = [text for key, text in rules.items() if key not in others]
    rest = len(texts) - _LISTED_MAX
    return ", ".join(texts[:_LISTED_MAX]) + (f" and {rest} more" if rest > 0 else "")
