"""Parses COPY, with the old and the new syntax of its options."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from stele.gateway.copy.options import Argument, Options, options_of
from stele.gateway.errors import NOT_SUPPORTED, Refusal, refusal_of_syntax
from stele.query.errors import QueryInvalid
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.token_reader import TokenReader


class Copy(NamedTuple):
    """A parsed COPY of a `table`, or of a `query` that begins at `query_offset` of the statement."""

    is_from: bool
    options: Options
    table: str
    table_in_sql: str
    columns: tuple[str, ...]
    query: str
    query_offset: int


def quoted(names: Iterable[str]) -> str:
    """Join names with commas, quoted as SQL identifiers where necessary."""
    return ", ".join(map(quote_ident, names))


def parse(text: str, offset: int) -> Copy:
    """Parse a COPY statement that begins at `offset` of the client's text. Raises Refusal."""
    try:
        return _Parser(text).copy()
    except QueryInvalid as error:
        raise refusal_of_syntax(error, offset) from error


class _Parser(TokenReader):
    def copy(self) -> Copy:
        self.need("COPY")
        pairs: list[tuple[str, Argument]] = []
        table, columns, query, query_offset = "", tuple[str, ...](), "", 0
        schema = ""
        if self.take("("):
            query_offset, query = self.token.at, self._query()
        else:
            pairs += [("format", "binary")] if self.take("BINARY") else []
            schema = "public." if self.next_is(".", ahead=1) else ""
            table = self.table_name().text
            columns = self.enclosed(self._column) if self.next_is("(") else ()
        is_from = (self.need("FROM", "TO") if table else self.need("TO")).word == "FROM"
        if self.next_is("PROGRAM") or self.token.kind == "text":
            hint = "Use STDIN or STDOUT, as psql's \\copy does."
            raise Refusal(NOT_SUPPORTED, "COPY cannot use a file or program on the server", H=hint)
        self.need("STDIN", "STDOUT")
        if self.take_all("USING", "DELIMITERS") or self.take("DELIMITERS"):
            pairs.append(("delimiter", self._text()))
        self.take("WITH")
        if self.next_is("("):
            pairs += self.enclosed(self._option)
        else:
            while self.token.kind == "name" and not self.next_is("WHERE"):
                pairs.append(self._old_option())
        if self.next_is("WHERE"):
            raise self.unsupported("WHERE in COPY")
        self.finish()
        options = options_of(pairs, is_from=is_from)
        for names in (columns, *options.forced.values()):
            if len({*names}) < len(names):
                raise Refusal("42701", "a column is specified more than once")
        return Copy(is_from, options, table, schema + quoted([table]), columns, query, query_offset)

    def _query(self) -> str:
        if not self.next_is("SELECT", "VALUES", "TABLE", "WITH", "(", "INSERT", "UPDATE", "DELETE"):
            raise self.wrong()
        start, depth = self.token.at, 1
        while depth:
            last = self.advance()
            depth += (last.word == "(") - (last.word == ")")
        return self.text[start : last.at]

    def _column(self) -> str:
        return self.name().text

    def _text(self) -> str:
        if self.token.kind != "text":
            raise self.wrong()
        return self.advance().value

    def _word(self) -> str:
        return self._text() if self.token.kind == "text" else self.label().text

    def _option(self) -> tuple[str, Argument]:
        name = self.label().text
        if self.next_is(",", ")"):
            return name, None
        if self.next_is("("):
            return name, self.enclosed(self._word)
        if self.token.kind == "number" or self.next_is("-"):
            return name, self.whole_number()
        return name, () if self.take("*") else self._word()

    def _old_option(self) -> tuple[str, Argument]:
        if found := self.take("BINARY", "CSV"):
            return "format", found.value
        if found := self.take("HEADER", "FREEZE"):
            return found.value, None
        if self.take_all("FORCE", "QUOTE"):
            return "force_quote", () if self.take("*") else self.listed(self._column)
        if self.take_all("FORCE", "NOT", "NULL"):
            return "force_not_null", self.listed(self._column)
        if self.take_all("FORCE", "NULL"):
            return "force_null", self.listed(self._column)
        name = self.need("DELIMITER", "NULL", "QUOTE", "ESCAPE", "ENCODING").value
        self.take("AS")
        return name, self._text()
