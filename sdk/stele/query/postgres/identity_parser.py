"""Parse the definitions of serial and identity columns."""

from __future__ import annotations

from stele.query.postgres.identity import MAXIMA
from stele.query.postgres.query_parser import QueryParser
from stele.query.postgres.sqlstates import INVALID_ARGUMENT, OUT_OF_RANGE
from stele.query.postgres.types import of_field
from stele.rules.declaration import Field
from stele.rules.field_notes import Identity, IdentityKind

SERIALS = {
    **dict.fromkeys(("smallserial", "serial2"), "int2"),
    **dict.fromkeys(("serial", "serial4"), "int4"),
    **dict.fromkeys(("bigserial", "serial8"), "int8"),
}
"""The integer type behind each serial type."""

_NUMBER_LENGTH_MAX = 20


class IdentityParser(QueryParser):
    def generated(self) -> IdentityKind:
        """Parse ALWAYS or BY DEFAULT after GENERATED."""
        if self.take_all("BY", "DEFAULT"):
            return "default"
        self.need("ALWAYS")
        return "always"

    def identity(self, field: Field, table: str, column: str) -> Identity:
        """Parse what follows GENERATED in the definition of this column."""
        at, kind = self.token.at, self.generated()
        self.need("AS")
        if not self.take("IDENTITY"):
            raise self.unsupported("a generated column")
        given = self._sequence_options(f"{table}_{column}_seq") if self.take("(") else {}
        if (limit := MAXIMA.get(of_field(field).name)) is None:
            message = "identity column type must be smallint, integer, or bigint"
            raise self.error(INVALID_ARGUMENT, message, at)
        step, least, most = given.get("INCREMENT", 1), given.get("MINVALUE", 1), given.get("MAXVALUE", limit)
        start = given.get("START", least)
        if step < 0:
            raise self.unsupported("a negative INCREMENT", at)
        if not (-limit - 1 <= least <= start <= most <= limit and least < most):
            message = "START must lie between MINVALUE and MAXVALUE, and all must fit the column's type"
            raise self.error(INVALID_ARGUMENT, message, at)
        if step == 0 or given.get("CACHE", 1) < 1:
            raise self.error(INVALID_ARGUMENT, "INCREMENT and CACHE must be greater than zero", at)
        return Identity(kind, start, step, least, most)

    def _sequence_options(self, sequence: str) -> dict[str, int]:
        given: dict[str, int] = {}
        named: set[str] = set()
        while not (named and self.take(")")):
            if self.next_is("CYCLE", "AS", "OWNED", "RESTART"):
                raise self.unsupported(f"{self.token.word} for an identity column")
            if self.take("SEQUENCE"):
                option = self.need("NAME")
                if self.table_name().text != sequence:
                    raise self.unsupported(f"a SEQUENCE NAME other than {sequence}", option.at)
            elif self.take("NO"):
                option = self.need("MINVALUE", "MAXVALUE", "CYCLE")
            else:
                option = self.need("START", "INCREMENT", "MINVALUE", "MAXVALUE", "CACHE")
                if option.word in ("START", "INCREMENT"):
                    self.take("WITH" if option.word == "START" else "BY")
                given[option.word] = self._signed_number()
            if option.word in named:
                raise self.error("42601", "conflicting or redundant options", option.at)
            named.add(option.word)
        return given

    def restart(self) -> int | None:
        """Parse what follows RESTART. None is the column's START."""
        has_number = self.take("WITH") or not (self.token.kind == "end" or self.next_is(",", ";"))
        return self._signed_number() if has_number else None

    def _signed_number(self) -> int:
        sign, token = self.take("-", "+"), self.token
        if token.kind != "number" or not token.value.isdigit():
            raise self.wrong()
        self.advance()
        number = int(token.value.lstrip("0")[:_NUMBER_LENGTH_MAX] or 0) * (
            -1 if sign and sign.word == "-" else 1
        )
        if not -MAXIMA["int8"] - 1 <= number <= MAXIMA["int8"]:
            raise self.error(OUT_OF_RANGE, "the number is out of range for type bigint", token.at)
        return number
