"""The DO block with which Sequelize and Drizzle create a type or a constraint unless it exists."""

from __future__ import annotations

from collections.abc import Callable

from stele.query.postgres.schema_steps import SchemaSteps
from stele.query.postgres.sqlstates import Invalid
from stele.query.postgres.token_reader import TokenReader
from stele.query.postgres.tokens import tokenize

_ENDING = [";", "EXCEPTION", "WHEN", "DUPLICATE_OBJECT", "THEN", "NULL", ";", "END"]


def do_block(
    reader: TokenReader, define: Callable[[str], tuple[SchemaSteps, str]]
) -> tuple[SchemaSteps, str]:
    """Parse DO, and plan the one definition in it with `define`. Raises QueryInvalid."""
    reader.need("DO")
    body = reader.advance()
    tokens = tokenize(body.value.rstrip().removesuffix(";"))[:-1]
    words, end = [each.word for each in tokens], -len(_ENDING)
    is_definition = words[:2] in (["BEGIN", "CREATE"], ["BEGIN", "ALTER"]) and ";" not in words[:end]
    if body.kind != "text" or not is_definition or words[end:] != _ENDING:
        raise reader.unsupported("DO, except around one definition to ignore duplicate_object,", 0)
    reader.finish()
    try:
        return define(body.value[tokens[1].at : tokens[end].at])[0], "DO"
    except Invalid as error:
        if error.sqlstate != "42710":
            raise Invalid(error.sqlstate, str(error), body.at) from None
        return SchemaSteps(), "DO"
