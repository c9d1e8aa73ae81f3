"""Parse TRUNCATE and SET CONSTRAINTS. The leader runs them (node/service/key_actions.py)."""

from __future__ import annotations

from stele.query.postgres.key_names import properties_of
from stele.query.postgres.relations import Tables, relations_in, table_named
from stele.query.postgres.schema_steps import SchemaSteps, SetConstraints, Truncate
from stele.query.postgres.syntax import Identifier
from stele.query.postgres.token_reader import TokenReader
from stele.rules.references import keys_of


def key_command(reader: TokenReader, tables: Tables) -> tuple[SchemaSteps, str] | None:
    """Parse one of the two statements into (command, tag); None for any other. Raises QueryInvalid."""
    if reader.take("TRUNCATE"):
        return _truncate(reader, tables), "TRUNCATE TABLE"
    if reader.next_is("SET"):
        if not reader.take_all("SET", "CONSTRAINTS"):
            raise reader.unsupported("SET")
        return _set_constraints(reader, tables), "SET CONSTRAINTS"
    return None


def _truncate(reader: TokenReader, tables: Tables) -> SchemaSteps:
    def table() -> Identifier:
        reader.take("ONLY")
        name = reader.table_name()
        reader.take("*")
        return name

    reader.take("TABLE")
    names, restarts = reader.listed(table), reader.take_all("RESTART", "IDENTITY")
    if not restarts:
        reader.take_all("CONTINUE", "IDENTITY")
    cascades = not reader.take("RESTRICT") and reader.take("CASCADE") is not None
    reader.finish()
    found = [table_named(tables, each) for each in names]
    for name, each in zip(names, found, strict=True):
        if not (each.may_read and each.may_write):
            raise reader.error("42501", f"permission denied for table {each.label}", name.at)
    command = Truncate(tuple(dict.fromkeys(each.name for each in found)), cascades, restarts)
    return SchemaSteps(key_command=command)


def _set_constraints(reader: TokenReader, tables: Tables) -> SchemaSteps:
    names = () if reader.take("ALL") else reader.listed(reader.table_name)
    is_deferred = reader.need("DEFERRED", "IMMEDIATE").word == "DEFERRED"
    reader.finish()
    keys = [properties_of(table.declaration, each) for table in tables.values() for each in keys_of(table)]
    fixed = {each.name for table in tables.values() if table.declaration for each in table.declaration.checks}
    fixed |= {each.label for each in relations_in(tables.values()) if each.is_constraint}
    fixed |= {each.name for each in keys if not each.deferrable}
    for name in names:
        if name.text in fixed and is_deferred:
            raise reader.error("42809", f'constraint "{name.text}" is not deferrable', name.at)
        if name.text not in fixed and all(each.name != name.text for each in keys):
            raise reader.error("42704", f'constraint "{name.text}" does not exist', name.at)
    return SchemaSteps(key_command=SetConstraints(tuple([each.text for each in names]), is_deferred))
