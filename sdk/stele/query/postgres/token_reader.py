"""Read the tokens of a statement: keywords, names, and the names of types."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from stele.query.errors import QueryInvalid
from stele.query.postgres.sqlstates import Invalid, Unparsable
from stele.query.postgres.syntax import Identifier, TypeName
from stele.query.postgres.tokens import FUNCTION_WORDS, RESERVED, tokenize
from stele.query.syntax.tokens import Token

DEPTH_MAX = 100
"""The nesting limit of expressions and queries."""

_DIGITS_MAX = 9
_FLOAT4_BITS, _FLOAT8_BITS = 24, 53

_TYPE_WORDS = {
    "INT": "int4",
    "INTEGER": "int4",
    "SMALLINT": "int2",
    "BIGINT": "int8",
    "REAL": "float4",
    "BOOLEAN": "bool",
    "DECIMAL": "numeric",
    "DEC": "numeric",
    "CHAR": "bpchar",
    "CHARACTER": "bpchar",
}

_UNSUPPORTED = (
    ") OVERLAPS", "TABLESAMPLE", "VARIADIC", "OPERATOR (", "COLLATION FOR", "ROWS FROM", "ROW ( )",
    "IS DOCUMENT", "NOT DOCUMENT", "IS NORMALIZED", "NOT NORMALIZED", "NFC NORMALIZED", "NFD NORMALIZED",
    "NFKC NORMALIZED", "NFKD NORMALIZED", "BIT VARYING", "NATIONAL CHARACTER", "NATIONAL CHAR",
)  # fmt: skip
"""Valid PostgreSQL phrases that are reported as unsupported rather than as syntax errors."""

_Item = TypeVar("_Item")

DRIZZLE_SCHEMA = "drizzle"
"""The schema of Drizzle's list of migrations. That one table may be qualified with it, and is in public."""


class TokenReader:
    """A cursor over a statement's tokens, and the base of the parsers. Methods raise QueryInvalid."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.tokens = tokenize(text)
        self.place = 0
        self.depth = 0

    @property
    def token(self) -> Token:
        return self.tokens[self.place]

    def peek(self, ahead: int) -> Token:
        return self.tokens[min(self.place + ahead, len(self.tokens) - 1)]

    def advance(self) -> Token:
        if self.token.kind == "end":
            raise self.wrong()
        self.place += 1
        return self.tokens[self.place - 1]

    def next_is(self, *words: str, ahead: int = 0) -> bool:
        return self.peek(ahead).word in words

    def take(self, *words: str) -> Token | None:
        return self.advance() if self.token.word in words else None

    def take_all(self, *words: str) -> bool:
        """Take these words if all follow in this order."""
        found = all(self.next_is(word, ahead=ahead) for ahead, word in enumerate(words))
        self.place += len(words) * found
        return found

    def need(self, *words: str) -> Token:
        if self.token.word not in words:
            raise self.wrong()
        return self.advance()

    def listed(self, item: Callable[[], _Item]) -> tuple[_Item, ...]:
        """Parse one or more items with commas between them."""
        found = [item()]
        while self.take(","):
            found.append(item())
        return tuple(found)

    def enclosed(self, item: Callable[[], _Item]) -> tuple[_Item, ...]:
        """Parse a comma-separated list in parentheses."""
        self.need("(")
        found = self.listed(item)
        self.need(")")
        return found

    def enter(self) -> None:
        """Begin a nested part. The caller lowers `depth` at its end."""
        self.depth += 1
        if self.depth > DEPTH_MAX:
            raise self.error("54001", f"a statement is nested at most {DEPTH_MAX} deep")

    def error(self, sqlstate: str, message: str, at: int | None = None) -> QueryInvalid:
        return Invalid(sqlstate, message, self.token.at if at is None else at)

    def wrong(self) -> QueryInvalid:
        """The error for the next token: "not supported" in a known SQL phrase, else a syntax error."""
        for phrase in _UNSUPPORTED:
            parts = phrase.split()
            for start in range(max(self.place - len(parts) + 1, 0), self.place + 1):
                if [each.word for each in self.tokens[start : start + len(parts)]] == parts:
                    return self.unsupported(phrase.strip("() "))
        where = "end of input" if self.token.kind == "end" else f'or near "{self.token.value:.60}"'
        return Unparsable(f"syntax error at {where}", self.token.at)

    def unsupported(self, what: str, at: int | None = None, advice: str = "") -> QueryInvalid:
        return self.error("0A000", f"{what} is not supported{advice and ': '}{advice}", at)

    def finish(self) -> None:
        """Check that the statement ends here."""
        while self.take(";"):
            pass
        if self.token.kind != "end":
            raise self.wrong()

    # Names.

    def next_is_name(self) -> bool:
        kind, _, _, word = self.token
        return kind == "quoted" or (kind == "name" and word not in RESERVED and word not in FUNCTION_WORDS)

    def name(self) -> Identifier:
        if not self.next_is_name():
            raise self.wrong()
        return self.label()

    def label(self) -> Identifier:
        """Parse a name, allowing reserved words."""
        if self.token.kind not in ("name", "quoted"):
            raise self.wrong()
        token = self.advance()
        return Identifier(token.value, at=token.at)

    def names(self) -> tuple[Identifier, ...]:
        """Parse `(a, b)`, if it follows."""
        return self.enclosed(self.name) if self.next_is("(") else ()

    def take_schema(self, schema: str) -> bool:
        """Take `schema.` if it follows."""
        found = self.token.value == schema and self.token.kind != "text" and self.next_is(".", ahead=1)
        self.place += 2 * found
        return found

    def table_name(self) -> Identifier:
        """Parse `[public.]name`."""
        is_qualified = self.take_schema("public") or (
            self._is_drizzles() and self.take_schema(DRIZZLE_SCHEMA)
        )
        found = self.label() if is_qualified else self.name()
        if self.take("."):
            raise self.error("42P01", f'relation "{found.text}.{self.label().text}" does not exist', found.at)
        return found

    def _is_drizzles(self) -> bool:
        return self.next_is(".", ahead=1) and self.tokens[self.place + 2].value == "__drizzle_migrations"

    # Types.

    def type_name(self) -> TypeName:
        at = self.token.at
        name, modifiers = self.simple_type()
        is_array = self.take("ARRAY") is not None
        while self.take("["):
            is_array = True
            self.place += self.token.kind == "number"
            self.need("]")
        return TypeName(name, modifiers, is_array, at=at)

    def simple_type(self) -> tuple[str, tuple[int, ...]]:
        if self.take_all("DOUBLE", "PRECISION"):
            return "float8", ()
        word = "" if self.take_schema("pg_catalog") or self.take_schema("public") else self.token.word
        name = _TYPE_WORDS.get(word, self.name().text)
        if not word and name == "char":
            raise self.unsupported('type "char"')
        if not word and name.upper() in _TYPE_WORDS:  # These are keywords, which have no quotes or schema.
            raise self.error("42704", f'type "{name}" does not exist')
        if word in ("CHAR", "CHARACTER") and self.take("VARYING"):
            name = "varchar"
        modifiers = self.enclosed(self.whole_number) if self.next_is("(") else ()
        if word == "FLOAT":
            bits = modifiers[0] if modifiers else _FLOAT8_BITS
            if len(modifiers) > 1 or not 0 < bits <= _FLOAT8_BITS:
                raise self.error("22023", f"precision for type float must be 1 to {_FLOAT8_BITS} bits")
            return "float4" if bits <= _FLOAT4_BITS else "float8", ()
        if word in ("TIMESTAMP", "TIME") and not self.take_all("WITHOUT", "TIME", "ZONE"):
            name += "tz" * self.take_all("WITH", "TIME", "ZONE")
        if word == "INTERVAL" and self.next_is("YEAR", "MONTH", "DAY", "HOUR", "MINUTE", "SECOND"):
            raise self.unsupported("an interval type with fields")
        return name, modifiers or ((1,) if name == "bpchar" and word in _TYPE_WORDS else ())

    def whole_number(self) -> int:
        sign = -1 if self.take("-") else 1
        kind, digits, _, _ = self.token
        if kind != "number" or not digits.isdigit() or len(digits) > _DIGITS_MAX:
            raise self.wrong()
        return sign * int(self.advance().value)
