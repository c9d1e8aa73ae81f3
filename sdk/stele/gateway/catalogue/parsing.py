"""Parses a catalogue query with sqlglot, without its translations between dialects."""

from __future__ import annotations

from typing import Any, ClassVar

from sqlglot import exp
from sqlglot.dialects.postgres import Postgres
from sqlglot.errors import ParseError, SqlglotError
from sqlglot.parsers.postgres import PostgresParser
from sqlglot.tokenizer_core import Token, TokenType

from stele.gateway.catalogue.messages import NOT_SUPPORTED, CatalogueError


class _Dialect(Postgres):
    INDEX_OFFSET = 0
    """The base of array indexes. With 0, sqlglot does not shift the subscripts that it parses."""


class _Parser(PostgresParser):
    """A sqlglot parser that keeps function calls (as `Anonymous`) and type names untranslated."""

    FUNCTIONS: ClassVar[Any] = {}
    FUNCTION_PARSERS: ClassVar[Any] = {
        name: PostgresParser.FUNCTION_PARSERS[name] for name in ("CAST", "SUBSTRING", "TRIM")
    }

    def _parse_types(self, *_: Any, **__: Any) -> exp.Expr | None:
        if (
            not self._prev
            or not self._curr
            or self._prev.token_type not in (TokenType.DCOLON, TokenType.ALIAS)
        ):
            return None
        is_quoted = self._curr.token_type == TokenType.IDENTIFIER
        name = f'"{self._curr.text}"' if is_quoted else self._curr.text.lower()
        self._advance()
        if self._match_pair(TokenType.L_BRACKET, TokenType.R_BRACKET):
            name += "[]"
        return exp.DataType(this=exp.DataType.Type.USERDEFINED, kind=name)


def parsed(statement: str) -> exp.Expr:
    """The tree of one statement. Raises CatalogueError."""
    dialect = _Dialect()
    try:
        trees = _Parser(dialect=dialect).parse(_prepared(dialect.tokenize(statement)), statement)
    except SqlglotError as error:
        near = (
            f" near {error.errors[0]['highlight']!r}"
            if isinstance(error, ParseError) and error.errors
            else ""
        )
        raise CatalogueError(
            NOT_SUPPORTED, f"a catalogue query has wrong or unsupported syntax{near}", is_unparsable=True
        ) from error
    found = [each for each in trees if each is not None and not isinstance(each, exp.Semicolon)]
    if len(found) != 1:
        raise CatalogueError("42601", "send one catalogue query at a time")
    return found[0]


def _is_keyword(token: Token) -> bool:
    """Whether the token is a keyword. NOT is excluded, or `AS NOT MATERIALIZED` would parse as an alias."""
    return _Dialect.tokenizer_class.KEYWORDS.get(token.text.upper()) == token.token_type != TokenType.NOT


def _prepared(tokens: list[Token]) -> list[Token]:
    """Drop `pg_catalog.`, turn `OPERATOR(~)` into `~`, and make a keyword after AS or a dot a name."""
    found: list[Token] = []
    for token in tokens:
        if token.token_type == TokenType.DOT and found and found[-1].text.lower() == "pg_catalog":
            found.pop()
        elif token.token_type == TokenType.R_PAREN and [each.token_type for each in found[-3:-1]] == [
            TokenType.OPERATOR,
            TokenType.L_PAREN,
        ]:
            del found[-3:-1]
        else:
            if found and found[-1].token_type in (TokenType.ALIAS, TokenType.DOT) and _is_keyword(token):
                token.token_type = TokenType.VAR
            found.append(token)
    return found
