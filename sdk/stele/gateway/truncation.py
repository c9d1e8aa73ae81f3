"""Translates TRUNCATE into DELETE statements, which keep the history."""

from __future__ import annotations

from typing import NamedTuple

from stele.gateway import search_path
from stele.gateway.errors import NOT_SUPPORTED, Refusal, refusal_of_syntax
from stele.gateway.parts import ADVICE
from stele.gateway.session import Session
from stele.query.errors import QueryInvalid
from stele.query.postgres.identity import has_identity
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.token_reader import TokenReader
from stele.rules.references import references_of


class Truncate(NamedTuple):
    tables: dict[str, bool]
    """For each table, whether the statement names its schema."""
    restarts: bool
    cascades: bool


def parse(text: str, offset: int) -> Truncate:
    """Raises Refusal."""

    def table() -> tuple[str, bool]:
        reader.take("ONLY")
        is_qualified, name = reader.next_is(".", ahead=1), reader.table_name()
        reader.take("*")
        return name.text, is_qualified

    try:
        reader = TokenReader(text)
        reader.need("TRUNCATE")
        reader.take("TABLE")
        tables, restarts = dict(reader.listed(table)), reader.take_all("RESTART", "IDENTITY")
        reader.take_all("CONTINUE", "IDENTITY")
        behaviour = reader.take("CASCADE", "RESTRICT")
        reader.finish()
    except QueryInvalid as error:
        raise refusal_of_syntax(error, offset) from error
    return Truncate(tables, restarts, behaviour is not None and behaviour.word == "CASCADE")


async def deletes_of(session: Session, truncate: Truncate) -> list[str]:
    """The statements that empty the tables. Raises Refusal and SteleError."""
    if not session.settings.commits_in_parts:
        raise Refusal(NOT_SUPPORTED, f"TRUNCATE is not supported: use DELETE, or {ADVICE}")
    tables = {name: each.declaration for name, each in (await session.tables()).items()}
    for name, is_qualified in truncate.tables.items():
        if name not in tables or not (
            is_qualified or search_path.sees_public(session.settings["search_path"])
        ):
            raise Refusal("42P01", f'relation "{name}" does not exist')
    names = [*truncate.tables]
    for name in names:  # The list grows.
        if truncate.restarts and has_identity(tables[name]):
            raise Refusal(
                NOT_SUPPORTED, f'the numbers of "{name}" are never used again: omit RESTART IDENTITY'
            )
        for other, declaration in tables.items():
            if other in names or all(each.table != name for each in references_of(declaration)):
                continue
            if not truncate.cascades:
                message = f'cannot truncate a table referenced in a foreign key constraint of "{other}"'
                raise Refusal(NOT_SUPPORTED, message)
            names.append(other)
    return [f"DELETE FROM public.{quote_ident(name)}" for name in names]  # noqa: S608
