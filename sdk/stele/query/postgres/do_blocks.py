"""The DO blocks with which ORMs create a type or a constraint unless it exists."""

from __future__ import annotations

import re
from collections.abc import Callable

from stele.query.postgres.enums import known
from stele.query.postgres.schema_steps import SchemaSteps
from stele.query.postgres.sqlstates import Invalid
from stele.query.postgres.token_reader import TokenReader

_Planned = tuple[SchemaSteps, str]

_DEFINITION = r"(?P<definition>(?:CREATE|ALTER)\b[^;]*);"
_CATCHING = rf" BEGIN {_DEFINITION} EXCEPTION WHEN duplicate_object THEN NULL ; END (?:; )?"
"""The block of Sequelize and Drizzle. A space stands for any white space."""
_TESTING = (
    r" BEGIN IF NOT EXISTS \( SELECT 1 FROM pg_type (?:t )?"  # noqa: S608
    r"(?:JOIN pg_namespace n ON t\.typnamespace = n\.oid )?WHERE (?:t\.)?typname = '(?P<name>[^']*)' "
    r"(?:AND n\.nspname = (?:(?-i:'public')|ANY \(current_schemas\(false\)\)) )?"
    rf"\) THEN {_DEFINITION} END IF ; END (?:; )?"
)
"""The block of Rails."""
_catching = re.compile(_CATCHING.replace(" ", r"\s*"), re.IGNORECASE).fullmatch
_testing = re.compile(_TESTING.replace(" ", r"\s*"), re.IGNORECASE).fullmatch


def do_block(reader: TokenReader, define: Callable[[str], _Planned]) -> _Planned:
    """Parse DO, and plan the one definition in it with `define`. Raises QueryInvalid."""
    reader.need("DO")
    body = reader.advance()
    tested = _testing(body.value)
    if body.kind != "text" or (found := tested or _catching(body.value)) is None:
        raise reader.unsupported("DO, except around one definition to ignore duplicate_object,", 0)
    reader.finish()
    try:
        return SchemaSteps() if tested and known(tested["name"]) else define(found["definition"])[0], "DO"
    except Invalid as error:
        if tested or error.sqlstate != "42710":
            raise Invalid(error.sqlstate, str(error), body.at) from None
        return SchemaSteps(), "DO"
