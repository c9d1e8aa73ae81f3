"""COMMENT ON tables, columns, indexes and constraints. The functions raise Invalid."""

from __future__ import annotations

from msgspec.structs import replace

from stele.query.postgres.relations import Tables, missing, relations_in, relations_named, table_named
from stele.query.postgres.schema_steps import Step
from stele.query.postgres.sqlstates import LIMIT_EXCEEDED, Invalid
from stele.query.postgres.syntax import Identifier
from stele.query.postgres.table_draft import TableDraft
from stele.query.postgres.token_reader import TokenReader
from stele.rules.sql import constraint_names

COMMENT_LENGTH_MAX = 10_000
"""A table's comments are part of its entry, which receipts and each statement's request include."""

_KINDS = {"TABLE": ("table",), "INDEX": ("index", "key")}


def comment(reader: TokenReader, tables: Tables) -> list[Step]:
    """Parse what follows COMMENT."""
    reader.need("ON")
    if not reader.next_is("COLUMN", "CONSTRAINT", *_KINDS):
        raise reader.unsupported(f"COMMENT ON {reader.advance().word[:60]}", 0)
    kind, part = reader.advance().word, None
    if kind == "COLUMN":
        if reader.next_is(".", ahead=3):
            reader.take_schema("public")
        name, _, part = reader.label(), reader.need("."), reader.label()
    else:
        if kind == "CONSTRAINT":
            part, _ = reader.name(), reader.need("ON")
        name = reader.table_name()
    reader.need("IS")
    text = _text(reader)
    if part is None:
        return _of_relation(tables, kind, name, text).alteration()
    draft = TableDraft(table_named(tables, name), tables)
    if kind == "COLUMN":
        draft.sql = draft.sql.with_column(draft.column(part).name, comment=text)
    else:
        _set_of_constraint(draft, part, text)
    return draft.alteration()


def _text(reader: TokenReader) -> str:
    if reader.take("NULL"):
        return ""
    if reader.token.kind != "text":
        raise reader.wrong()
    if len(reader.token.value) > COMMENT_LENGTH_MAX:
        raise reader.error(LIMIT_EXCEEDED, f"a comment has at most {COMMENT_LENGTH_MAX} characters")
    return reader.advance().value


def _of_relation(tables: Tables, kind: str, name: Identifier, text: str) -> TableDraft:
    if not (named := relations_named(tables, name.text)):
        raise missing(name)
    if not (found := [each for each in named if each.kind in _KINDS[kind]]):
        raise Invalid(
            "42809", f'"{name.text}" is not {"a table" if kind == "TABLE" else "an index"}', name.at
        )
    if len(found) > 1:
        raise Invalid("42P09", f'several tables have an index "{name.text}"', name.at)
    draft = TableDraft(found[0].table, tables)
    sql = draft.sql
    draft.sql = replace(sql, comment=text) if kind == "TABLE" else sql.with_index(found[0].name, comment=text)
    return draft


def _set_of_constraint(draft: TableDraft, name: Identifier, text: str) -> None:
    for each in relations_in([draft.table]):
        if each.is_constraint and each.label == name.text:
            draft.sql = draft.sql.with_index(each.name, constraint_comment=text)
            return
    if name.text not in constraint_names(draft.declared, draft.sql):
        raise Invalid("42704", f'constraint "{name.text}" for table "{draft.label}" does not exist', name.at)
    draft.sql = draft.sql.with_constraint_comment(name.text, text)
