"""Parse CREATE TABLE and ALTER TABLE: definitions of fields and checks, and a table's options."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import cached_property
from typing import Any, TypeVar

from msgspec.structs import replace

from stele.query.syntax.alterations import (
    Action,
    AddCheck,
    AddField,
    AddPrimaryKey,
    AddReference,
    ChangeField,
    Constraint,
    DropConstraint,
    DropPrimaryKey,
    SetClosed,
    applied,
)
from stele.query.syntax.checks import CheckParser, FieldPath
from stele.query.syntax.schema import CreateTable
from stele.query.syntax.tokens import Token
from stele.query.syntax.tree import Literal_, Name
from stele.query.values.model import plain
from stele.query.values.names import words
from stele.rules.declaration import (
    CHECKS_MAX,
    FIELDS_MAX,
    KEY_FIELDS_MAX,
    PRECISION_MAX,
    REFERENCES_MAX,
    Field,
    Type,
)
from stele.rules.redeclaration import retyped

ACTIONS_MAX = 2 * FIELDS_MAX
"""Maximum actions in one ALTER TABLE."""

_Item = TypeVar("_Item")
_CONSTRAINTS = ("CHECK", "PRIMARY", "FOREIGN", "REFERENCES")

_SYNONYMS: dict[Type, str] = {
    "STRING": "TEXT VARCHAR",
    "INT": "INTEGER BIGINT INT8 INTEGER8",
    "FLOAT": "REAL DOUBLE",
    "BOOL": "BOOLEAN",
    "DECIMAL": "NUMERIC",
    "DATE": "",
    "TIMESTAMP": "",
    "OBJECT": "STRUCT TUPLE",
    "ARRAY": "LIST",
}
_TYPES = {word: kind for kind, others in _SYNONYMS.items() for word in (kind, *others.split())}

_LIMITED_TEXT = "write STRING, and for a length CHECK (LENGTH(name) <= 80)"
_AMOUNT = f"write DECIMAL({PRECISION_MAX}, 2) for up to {PRECISION_MAX} digits, of which 2 are decimals"
_GENERATED = "INSERT generates a key for each document, and no other values"


def _same_advice(names: str, instead: str) -> dict[str, str]:
    return dict.fromkeys(words(names), instead)


_INSTEAD_OF_TYPE = {
    **_same_advice("CHAR CHARACTER NCHAR NVARCHAR VARCHAR2", _LIMITED_TEXT),
    **_same_advice(
        "TINYINT SMALLINT INT2 INTEGER2 INT4 INTEGER4",
        "write INT, and for a range CHECK (name BETWEEN -32768 AND 32767)",
    ),
    **_same_advice("SERIAL BIGSERIAL", f"write INT; {_GENERATED}"),
    **_same_advice("MONEY NUMBER", _AMOUNT),
    **_same_advice("DATETIME TIMESTAMPTZ", "write TIMESTAMP"),
    **_same_advice("TIME UUID SYMBOL CLOB BLOB BYTEA", "write STRING"),
    **_same_advice("ENUM", "write STRING CHECK (name IN ('a', 'b'))"),
    **_same_advice("BAG SEXP", "write ARRAY"),
    **_same_advice("ANY JSON JSONB", "write OBJECT or ARRAY, or leave the field undeclared"),
}
_INSTEAD_OF_CONSTRAINT = {
    "UNIQUE": "UNIQUE is not part of a declaration: write CREATE UNIQUE INDEX ON t (field)",
    **_same_advice("KEY INDEX", "an index is not part of a declaration: write CREATE INDEX ON t (field)"),
    "DEFAULT": "there is no DEFAULT: write the value in each document, or read COALESCE(field, value). "
    "PostgreSQL's dialect has defaults (\\dialect postgres)",
    **_same_advice(
        "GENERATED AUTO_INCREMENT AUTOINCREMENT IDENTITY",
        f"{_GENERATED}: write them in each document. PostgreSQL's dialect has SERIAL (\\dialect postgres)",
    ),
    "COLLATE": "there is no COLLATE: texts compare by code point",
}


class DefinitionParser(CheckParser):
    @cached_property
    def _counts(self) -> Counter[str]:
        return Counter()

    def _count(self, what: str, limit: int) -> None:
        self._counts[what] += 1
        if self._counts[what] > limit:
            raise self.here().invalid(f"a table or statement has at most {limit} {what}")

    def create_table(self) -> CreateTable:
        """Parse what follows CREATE TABLE."""
        is_optional = self.take_all("IF", "NOT", "EXISTS")
        table = self.name("the name of a table")
        place = self.here()
        actions: list[Action] = []
        if self.take("(") and not self.take(")"):
            actions += self.definitions()
            self.need(")")
        options = self._options("WRITE_ONCE", "CLOSED", "AWS_TAGS") if self.take("WITH") else {}
        declaration = applied(None, [*actions, SetClosed(options.get("CLOSED", False))], place)
        tags, write_once = options.get("AWS_TAGS", {}), options.get("WRITE_ONCE", False)
        return CreateTable(table.text, tags, is_optional, declaration, write_once)

    def alter_table(self) -> tuple[Name, list[Action], bool | None]:
        """Parse ALTER TABLE: the table, the changes of its declaration, and `write_once` if it is set."""
        self.need("ALTER")
        self.need("TABLE")
        table = self.name("the name of a table")
        actions: list[Action] = []
        write_once = None
        while True:
            self._count("actions", ACTIONS_MAX)
            word = self.need("ADD", "ALTER", "DROP", "SET").word
            if word == "SET":
                options = self._options("WRITE_ONCE", "CLOSED")
                write_once = options.get("WRITE_ONCE", write_once)
                actions += [SetClosed(options["CLOSED"])] if "CLOSED" in options else []
            else:
                actions.append({"ADD": self._add, "ALTER": self._alter, "DROP": self._drop}[word]())
            if not self.take(","):
                return table, actions, write_once

    def _add(self) -> Action:
        # A field may be named `column`: `ADD column STRING`.
        if self.next_is(*_TYPES, ahead=1) and not self.next_is(*_TYPES, *_INSTEAD_OF_TYPE, ".", ahead=2):
            return self._definition()
        self.take("COLUMN")
        return self._definition(is_optional=self.take_all("IF", "NOT", "EXISTS"))

    def _alter(self) -> Action:
        self.take("COLUMN")
        place, path = self.here(), self.declared_path()
        if self.take_all("SET", "DATA", "TYPE") or self.take("TYPE"):
            nested: list[Constraint] = []
            new = self._type(path, nested)
            if nested:
                raise place.invalid("TYPE takes no constraints: write ADD FOREIGN KEY (a.b) REFERENCES t")
            return ChangeField(place, path, lambda old: retyped(old, new), is_type=True)
        if (word := self.take("SET", "DROP")) is None:
            raise self.wrong("SET NOT NULL, DROP NOT NULL or TYPE")
        self._refuse_constraint()
        self.need("NOT")
        self.need("NULL")
        return ChangeField(place, path, lambda old: replace(old, not_null=word.word == "SET"))

    def _drop(self) -> Action:
        place = self.here()
        if self.take_all("PRIMARY", "KEY"):
            return DropPrimaryKey(place)
        if self.take_all("FOREIGN", "KEY"):
            return DropConstraint(place, self.field_name())
        has_name = self._is_name(ahead=1)
        kind = self.take("CONSTRAINT", "COLUMN") if has_name else None
        if has_name and kind is None:
            self._refuse_constraint()
        is_optional = self.take_all("IF", "EXISTS")
        place = self.here()
        if kind is not None and kind.word == "CONSTRAINT":
            return DropConstraint(place, self.field_name(), is_optional)
        return ChangeField(place, self.declared_path(), lambda old: None, is_optional)

    def _is_name(self, ahead: int) -> bool:
        return self.tokens[min(self.place + ahead, len(self.tokens) - 1)].kind in ("name", "quoted")

    def _options(self, *names: str) -> dict[str, Any]:
        """Parse `(closed = TRUE, …)`."""
        found: dict[str, Any] = {}
        self.need("(")
        while not found or self.take(","):
            place = self.here()
            name = self.need(*names).word
            if name in found:
                raise place.invalid(f"{name.lower()} is given twice")
            self.need("=")
            found[name] = self._tags() if name == "AWS_TAGS" else self.need("TRUE", "FALSE").word == "TRUE"
        self.need(")")
        return found

    def _tags(self) -> dict[str, str]:
        """Parse the value in ``aws_tags = `{'team': 'a'}` ``, which QLDB's clients send."""
        place = self.here()
        node = self.operand()
        given = plain(node.value) if isinstance(node, Literal_) else None
        if not isinstance(given, dict) or not all(isinstance(plain(each), str) for each in given.values()):
            raise place.invalid("tags are texts with names, such as `{'team': 'a'}`")
        return {name: str(plain(value)) for name, value in given.items()}

    # Fields and checks.

    def definitions(self) -> list[Action]:
        """Parse one or more definitions with commas between them."""
        found = [self._definition()]
        while self.take(","):
            found.append(self._definition())
        return found

    def _definition(self, *, is_optional: bool = False) -> Action:
        if (constraint := self._constraint(())) is not None:
            return constraint
        if not self.next_is(*_TYPES, *_INSTEAD_OF_TYPE, ".", ":", ahead=1):
            self._refuse_constraint()
        place, path = self.here(), self.declared_path()
        self.take(":")
        constraints: list[Constraint] = []
        return AddField(place, path, self._field(path, constraints), constraints, is_optional)

    def _constraint(self, path: FieldPath) -> Constraint | None:
        """Parse an optional constraint of the field at `path`, or of the table.

        Keywords such as CHECK and PRIMARY can also be field names, so the parser looks ahead.
        """
        name = None
        if self.next_is("CONSTRAINT") and self.next_is(*_CONSTRAINTS, *_INSTEAD_OF_CONSTRAINT, ahead=2):
            self.place += 1
            name = self.field_name().text
            self._refuse_constraint()
        place = self.here()
        if self.take_all("PRIMARY", "KEY"):
            return AddPrimaryKey(place, [path] if path else self._listed(self.declared_path))
        if path and self.next_is("REFERENCES"):
            return self._reference(name, [path])
        if not path and self.take_all("FOREIGN", "KEY"):
            return self._reference(name, self._listed(self.declared_path))
        if name is None and not (self.next_is("CHECK") and self.next_is("(", ahead=1)):
            return None
        self._count("checks", CHECKS_MAX)
        self.need("CHECK")
        return AddCheck(name, self.check_condition())

    def _reference(self, name: str | None, paths: list[FieldPath]) -> AddReference:
        place = self.here()
        self._count("references", REFERENCES_MAX)
        self.need("REFERENCES")
        table = self.name("the name of a table")
        key = [each.text for each in self._listed(self.field_name)] if self.next_is("(") else []
        while self.take("ON"):
            self.need("DELETE", "UPDATE")
            if not (self.take("RESTRICT") or self.take_all("NO", "ACTION")):
                raise self.here().invalid(
                    "a referenced table refuses deletes, and keys never change: omit ON, or add the foreign "
                    "key in PostgreSQL's dialect"
                )
        if self.take("DEFERRABLE"):
            self.take_all("INITIALLY", "DEFERRED")
        return AddReference(place, name, paths, table.text, tuple(key))

    def _listed(self, parse: Callable[[], _Item]) -> list[_Item]:
        self.need("(")
        found = [parse()]
        while self.take(","):
            if len(found) == KEY_FIELDS_MAX:
                raise self.here().invalid(f"a key has at most {KEY_FIELDS_MAX} fields")
            found.append(parse())
        self.need(")")
        return found

    def _refuse_constraint(self) -> None:
        if (instead := _INSTEAD_OF_CONSTRAINT.get(self.token.word)) is not None:
            raise self.here().invalid(instead)

    def _field(self, path: FieldPath, constraints: list[Constraint], *, is_nested: bool = False) -> Field:
        """Parse a field's type, and append its inline constraints to `constraints`."""
        self._count("declared fields", FIELDS_MAX)
        field = self._type(path, constraints)
        if not is_nested and self.take("MIRRORS"):
            field = field.with_note("mirrors", str(self.token.value))
            if self.token.kind != "text" or not field.mirrors:
                raise self.wrong("a type of PostgreSQL, such as 'int4' or 'numeric(12,2)'")
            self.place += 1
        not_null = None
        while True:
            place = self.here()
            self._refuse_constraint()
            if (constraint := self._constraint(path)) is not None:
                if is_nested and isinstance(constraint, AddCheck):
                    raise place.invalid("write the check after the outermost type, as in CHECK (a.b > 0)")
                constraints.append(constraint)
            elif (word := self.take("NOT", "NULL")) is not None:
                if word.word == "NOT":
                    self.need("NULL")
                if not_null is not None:
                    raise place.invalid("a field has either NULL or NOT NULL, once")
                not_null = word.word == "NOT"
            else:
                return replace(field, not_null=bool(not_null))

    def _type(self, path: FieldPath, constraints: list[Constraint]) -> Field:
        place, word = self.here(), self.token.word
        if self.next_is("CHAR", "CHARACTER") and self.next_is("VARYING", ahead=1):
            self.place, word = self.place + 1, "VARCHAR"
        if word in _INSTEAD_OF_TYPE:
            raise place.invalid(f"a field cannot be declared {word}: {_INSTEAD_OF_TYPE[word]}")
        if word not in _TYPES:
            raise self.wrong(f"a type ({', '.join(_SYNONYMS)})")
        self.place += 1
        field = Field(_TYPES[word])
        if word == "DOUBLE":
            self.take("PRECISION")
        if field.type == "DECIMAL":
            if not self.take("("):
                raise place.invalid(f"{word} needs a precision and a scale: {_AMOUNT}")
            precision, scale = self.whole_number(), self.whole_number() if self.take(",") else 0
            if not 1 <= precision <= PRECISION_MAX or scale > precision:
                raise place.invalid(
                    f"{word} needs a precision from 1 to {PRECISION_MAX}, and a scale from 0 to the precision"
                )
            self.need(")")
            field = replace(field, precision=precision, scale=scale)
        elif field.type == "TIMESTAMP":
            if [each.value for each in self.tokens[self.place : self.place + 3]] == ["(", "6", ")"]:
                self.place += 3
            if not self.take_all("WITH", "TIME", "ZONE") and self.next_is("(", "WITHOUT"):
                raise place.invalid("write TIMESTAMP, which is stored in UTC with six decimals")
        elif field.type in ("OBJECT", "ARRAY") and self.take("<"):
            field = self._members(field, path, constraints)
        if self.next_is("("):
            instead = {"STRING": _LIMITED_TEXT, "OBJECT": "write OBJECT<a INT>", "ARRAY": "write ARRAY<INT>"}
            raise place.invalid(f"{word} takes no (…): {instead.get(field.type, f'write {field.type}')}")
        if self.next_is("[", "ARRAY"):
            raise place.invalid(f"for an array, write ARRAY<{word}>")
        return field

    def _members(self, field: Field, path: FieldPath, constraints: list[Constraint]) -> Field:
        """Parse what follows `OBJECT<` or `ARRAY<`."""
        self.enter()
        if field.type == "ARRAY":
            field = replace(field, items=self._field((*path, None), constraints, is_nested=True))
        while field.type == "OBJECT" and (not field.fields or self.take(",")):
            name = self.field_name()
            self.take(":")
            member = self._field((*path, name), constraints, is_nested=True)
            field = replace(field, fields=(*field.fields, replace(member, name=name.text)))
        self.depth -= 1
        if self.next_is(">>"):  # The token that ends a bag closes two nested types here.
            self.tokens[self.place] = Token("operator", ">", self.token.at + 1, ">")
        else:
            self.need(">")
        return field
