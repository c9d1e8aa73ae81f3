"""Write the definitions of tables as a script. It uses PostgreSQL's dialect only where it must."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from msgspec.structs import replace

from stele.client import BlockingLedger, Forbidden, IndexInfo, TableInfo, Whoami
from stele.client.schema.effects import index_text
from stele.query.postgres.enums import enums_in
from stele.query.postgres.identity import MAXIMA
from stele.query.postgres.key_names import key_name, options_text, properties_of, unique_names
from stele.query.postgres.quoting import formatted, quote_ident
from stele.query.postgres.types import of_field
from stele.query.syntax.declarations import definitions_of, reference_text
from stele.query.syntax.schema import path_of, quoted
from stele.rules.conditions import condition_text
from stele.rules.declaration import Declaration, Field, Reference, field_text, identities_of
from stele.rules.field_notes import Identity
from stele.rules.initial_values import with_not_nulls
from stele.rules.references import AnyKey, keys_of, unique_of
from stele.rules.sql import NO_SQL, Sql

_Text = tuple[bool, str]
"""Whether a text is in PostgreSQL's dialect, and the text."""

_SERIALS = {MAXIMA["int2"]: "smallserial", MAXIMA["int4"]: "serial", MAXIMA["int8"]: "bigserial"}


def omissions(ledger: BlockingLedger, sender: Whoami, tables: Sequence[TableInfo]) -> Iterator[str]:
    """Yield what the printed schema leaves out, such as grants, holds and tables hidden from the user."""
    if sender.access_control:
        yield "grants (stele grant list)"
        whole = [each.role for each in sender.grants if not each.table and each.ledger in (None, ledger.name)]
        if not set(whole) - {"backup"}:
            yield f"any tables that the roles of {sender.principal!r} do not show"
    for table in tables:
        if identities_of(table.declaration):
            yield f"the positions of the counters of {table.name}"
        if table.sql is not None and table.sql.has_comments:
            yield f"the comments of {table.name}"
        for index in table.indexes:
            if index.state == "failed":
                yield f"the failed index {index.name} of {table.name}"
        try:
            rules = ledger.retention(table.name, verify=False)
            if rules.keep_days is not None or rules.erase_after_days is not None:
                yield f"the retention of {table.name} (stele retention)"
            if rules.holds:
                yield f"the holds on {table.name} (stele hold)"
            if ledger.approval_rules(table.name, verify=False).rules:
                yield f"the approval rules of {table.name} (stele approval)"
        except Forbidden:
            yield f"any retention, holds and approval rules of {table.name}, which your roles do not show"


def script_of(tables: Sequence[TableInfo]) -> Iterator[str]:
    """Yield the statements that create the enums and tables, then their indexes, then their references.

    References follow all tables, because they may form cycles, and may need unique indexes.
    """
    enums = {each.oid: each for each in enums_in([table.sql or NO_SQL for table in tables])}
    tables = [each for each in tables if not (each.sql or NO_SQL).enums]
    if was_postgres := bool(enums):
        yield "\\dialect postgres\n"
    for enum in sorted(enums.values(), key=lambda each: each.name):
        labels = ", ".join(formatted("%L", [each]) for each in enum.labels)
        yield f"CREATE TYPE {quote_ident(enum.name)} AS ENUM ({labels});\n"
    for part in (_creation, _indexes, _references):
        for table in tables:
            for is_postgres, text in part(
                table, with_not_nulls(table.declaration or Declaration(), table.sql)
            ):
                if is_postgres != was_postgres:
                    yield f"\\dialect {'postgres' if is_postgres else 'partiql'}\n"
                was_postgres = is_postgres
                yield f"{text};\n"


def _alter(table: TableInfo, is_postgres: bool, action: str) -> _Text:
    return is_postgres, f"ALTER TABLE {(quote_ident if is_postgres else quoted)(table.name)} {action}"


def _listed(names: Iterable[str]) -> str:
    return ", ".join(map(quote_ident, names))


def _needs_postgres(field: Field) -> bool:
    return bool((field.items or field).subtype or (field.items or field).sql_type or field.notes.type)


def _is_column(field: Field) -> bool:
    """Whether a column type of PostgreSQL's dialect expresses the field's type exactly."""
    is_common = field.type in ("STRING", "FLOAT", "BOOL", "DECIMAL", "DATE", "TIMESTAMP")
    return _needs_postgres(field) or (is_common and not field.mirrors)


def _generated(identity: Identity) -> str:
    when = "ALWAYS" if identity.kind == "always" else "BY DEFAULT"
    bounds = f"MINVALUE {identity.least} MAXVALUE {identity.most}"
    return f"GENERATED {when} AS IDENTITY (START {identity.start} INCREMENT {identity.step} {bounds})"


def _field(field: Field, is_postgres: bool) -> tuple[str, list[str]]:
    """A field's definition, and the actions of PostgreSQL's ALTER COLUMN that complete it."""
    name, kind, identity = quote_ident(field.name), of_field(field), field.notes.identity
    if identity is not None and identity.kind == "serial":
        widened = [f"TYPE {kind}"] * (MAXIMA.get(kind.name) != identity.most)
        return f"{name} {_SERIALS[identity.most]}", widened + ["DROP NOT NULL"] * (not field.not_null)
    default = _generated(identity) if identity else field.plain_default and f"DEFAULT {field.plain_default}"
    default += "\n" * ("--" in default)  # A stored default may end with a comment.
    if is_postgres:
        return f"{name} {kind}{' NOT NULL' * field.not_null} {default}".rstrip(" "), []
    return field_text(field, quoted), [f"{'ADD' if identity else 'SET'} {default}"] * bool(default)


def _creation(table: TableInfo, declared: Declaration) -> Iterator[_Text]:
    has_columns = any(
        _needs_postgres(each) or each.plain_default or each.notes.key for each in declared.fields
    )
    parts: list[_Text] = []
    completions = []
    for field in declared.fields:
        is_column = has_columns and _is_column(field)
        text, actions = _field(field, is_column)
        parts.append((is_column, text))
        completions += [
            _alter(table, True, f"ALTER COLUMN {quote_ident(field.name)} {each}") for each in actions
        ]
    if has_columns and declared.primary_key:
        name = key_name(table.name, declared)
        named = "" if name == key_name(table.name, None) else f"CONSTRAINT {quote_ident(name)} "
        parts.append((True, f"{named}PRIMARY KEY ({_listed(declared.primary_key)})"))
    rest = replace(declared, references=(), primary_key=() if has_columns else declared.primary_key)
    parts += [(False, each) for each in definitions_of(rest)[len(declared.fields) :]]

    runs = [(dialect, [text for _, text in run]) for dialect, run in groupby(parts, lambda each: each[0])]
    is_postgres, first = runs[0] if runs else (False, [])
    text = f"CREATE TABLE {(quote_ident if is_postgres else quoted)(table.name)}"
    if first:
        text += " (\n    " + ",\n    ".join(first) + "\n)"
    options = ["closed = TRUE"] * declared.closed + ["write_once = TRUE"] * (table.write_once_seq is not None)
    yield is_postgres, f"{text} WITH ({', '.join(options)})" if options else text
    for is_postgres, texts in runs[1:]:
        yield _alter(table, is_postgres, ",\n    ".join(f"ADD {each}" for each in texts))
    yield from completions


def _references(table: TableInfo, declared: Declaration) -> Iterator[_Text]:
    for reference in keys_of(table):
        is_postgres, text = _reference(declared, reference)
        yield _alter(table, is_postgres, f"ADD {text}")


def _reference(declared: Declaration, reference: AnyKey) -> _Text:
    options = options_text(properties_of(declared, reference))
    if isinstance(reference, Reference) and not options:
        return False, reference_text(declared, reference)
    key = f"FOREIGN KEY ({_listed(path[0] for path in reference.fields)})"
    target = quote_ident(reference.table) + f" ({_listed(unique_of(reference))})" * bool(unique_of(reference))
    return True, f"CONSTRAINT {quote_ident(reference.name)} {key} REFERENCES {target}{options}"


def _indexes(table: TableInfo, declared: Declaration) -> Iterator[_Text]:
    for index in sorted(table.indexes, key=lambda each: each.name):
        if index.state == "failed":
            continue
        if index.unique and not index.provable and index.name in unique_names(declared):
            columns = _listed((table.sql or Sql()).shown_path(path_of(each))[0] for each in index.fields)
            yield _alter(table, True, f"ADD CONSTRAINT {quote_ident(index.name)} UNIQUE ({columns})")
        elif table.sql is not None and table.sql.index(index.name).computed:
            yield True, _computed_index(table, table.sql, index)
        else:
            yield False, index_text(table.name, index)


def _computed_index(table: TableInfo, sql: Sql, index: IndexInfo) -> str:
    parts, where, fields = [], "", (table.declaration or Declaration()).fields
    for name in (sql.shown_path(path_of(each))[0] for each in index.fields):
        computed = sql.computed.get(name)
        text = condition_text(computed.operand, fields, quote_ident) if computed else quote_ident(name)
        if computed and computed.function == "where":
            where = f" WHERE {text}"
        else:
            parts.append(f"{computed.function}({text})" if computed else text)
    start = f"CREATE {'UNIQUE ' * index.unique}INDEX {quote_ident(index.name)}"
    return f"{start} ON {quote_ident(table.name)} ({', '.join(parts)}){where}"
