"""The setting search_path. All tables are in the schema public, so unqualified names need it on the path."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import pairwise

from stele.common.sized_cache import sized_cache
from stele.gateway.errors import INVALID_VALUE, Refusal, refusal_of_syntax, unsupported
from stele.query.postgres import syntax
from stele.query.postgres.sqlstates import Invalid
from stele.query.postgres.statement import nodes_of
from stele.query.postgres.system_relations import is_lacking
from stele.query.postgres.tokens import scan
from stele.query.syntax.tokens import Token
from stele.query.values.names import fold

_SCHEMA = re.compile(r'\s*(?:"((?:[^"]|"")*)"|([^\s,"][^\s,]*))\s*(?:,(?!$)|$)')


def schemas_of(path: str) -> list[str]:
    """Split a value of search_path into schema names. Raises Refusal."""
    schemas, at = [], 0
    while path[at:].strip():
        if (found := _SCHEMA.match(path, at)) is None:
            raise Refusal(INVALID_VALUE, f'invalid value for parameter "search_path": "{path}"')
        schemas.append(fold(found[2]) if found[1] is None else found[1].replace('""', '"'))
        at = found.end()
    return schemas


@sized_cache
def sees_public(path: str) -> bool:
    return "public" in schemas_of(path)


def current_schema(path: str) -> str | None:
    return next((each for each in schemas_of(path) if each in ("public", "pg_catalog")), None)


def check_qualified(text: str, node: syntax.Node | None, offset: int) -> None:
    """Refuse an unqualified table name. `node` is the syntax tree, or None for CREATE, ALTER and DROP."""
    try:
        tokens = [*scan(text)]
    except Invalid as error:
        raise refusal_of_syntax(error, offset) from error
    places = set(_tables_of_definition(tokens) if node is None else _tables_of(node))
    for before, token, after in zip(tokens, tokens[1:], [*tokens[2:], tokens[0]], strict=False):
        if token.word == "CURRENT_SCHEMA":  # The nodes know no search_path.
            raise unsupported("current_schema among other values, while search_path lacks public,")
        if token.at in places and "." not in (before.word, after.word):
            if is_lacking(token.value):
                raise unsupported(f"the system relation {token.value}")
            raise Refusal(
                "42P01",
                f'relation "{token.value}" does not exist',
                H="Tables are in the schema public, which search_path lacks.",
                P=str(offset + token.at + 1),
            )


def _tables_of(node: syntax.Node) -> Iterator[int]:
    nodes = [*nodes_of(node)]
    named = {each.name.text for each in nodes if isinstance(each, syntax.NamedQuery)}
    for each in nodes:
        match each:
            case syntax.Table(name, is_qualified=False) if name.text in named:
                continue
            case syntax.PastTable(kind="CHANGES"):
                continue
            case syntax.Table(name) | syntax.PastTable(name):
                yield name.at


def _tables_of_definition(tokens: Sequence[Token]) -> Iterator[int]:
    """The offsets of the table names in a CREATE, ALTER or DROP.

    A name is recognised by the word before it, because the real parsers need the ledger's tables.
    """
    words = [each for each in tokens if each.word not in ("IF", "NOT", "EXISTS", "ONLY", "CONCURRENTLY")]
    first = [each.word for each in words[:3]]
    leading = ["TABLE", "REFERENCES"]
    if first[0] == "DROP":
        leading += ["INDEX", ","]
    elif first[0] == "TRUNCATE":
        leading += [","] if first[1:2] == ["TABLE"] else ["TRUNCATE", ","]
    elif "INDEX" in first:
        leading += ["ON"]
    return (token.at for before, token in pairwise(words) if before.word in leading)
