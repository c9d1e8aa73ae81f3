"""Parse expressions by precedence climbing over one table of operators."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from decimal import Decimal
from difflib import get_close_matches

from stele.query.errors import LiteralInvalid, QueryInvalid
from stele.query.syntax import comparisons, ion
from stele.query.syntax.other_databases import INSTEAD_OF_FUNCTION
from stele.query.syntax.schema import quoted
from stele.query.syntax.tokens import RESERVED, Token, tokenize
from stele.query.syntax.tree import (
    Aggregate,
    Call,
    Case,
    Cast,
    Collection,
    Each,
    Field,
    In,
    Index,
    IsType,
    Like,
    Literal_,
    Name,
    Node,
    Object,
    Operation,
    Parameter,
    PastTable,
    Path,
    Select,
    SetOperation,
)
from stele.query.values.model import MISSING, Literals, Value, is_number
from stele.query.values.names import fold, words
from stele.query.values.static_types import NUMBERS, Type
from stele.query.values.timestamps import Timestamp
from stele.query.values.truncation import UNIT_UNKNOWN, UNITS

JSON_LITERALS = Literals(ion.read_fraction, ion.read)

NESTING_MAX = 50
"""Levels of nested parentheses and similar. Each uses stack frames of Python when parsed and evaluated."""

_POWERS = {"OR": 1, "AND": 2, "=": 4, "<>": 4, "!=": 4, "<": 4, ">": 4, "<=": 4, ">=": 4}
_POWERS |= {
    "IS": 4,
    "IN": 4,
    "LIKE": 4,
    "ILIKE": 4,
    "BETWEEN": 4,
    "||": 5,
    "+": 6,
    "-": 6,
    "*": 7,
    "/": 7,
    "%": 7,
}
_NOT_POWER, PREDICATE_POWER = 3, 4
_COMPARISONS = frozenset(("=", "<>", "<", ">", "<=", ">="))

AGGREGATES = frozenset(("COUNT", "SUM", "MIN", "MAX", "AVG", "ANY", "SOME", "EVERY"))
WINDOW_FUNCTIONS = words(
    "ROW_NUMBER RANK DENSE_RANK PERCENT_RANK CUME_DIST NTILE LAG LEAD FIRST_VALUE LAST_VALUE NTH_VALUE"
)
"""Functions that need OVER. Aggregates may have it, too."""

TYPES = words(
    "BOOL BOOLEAN SMALLINT INT2 INTEGER2 INT4 INTEGER4 INT INTEGER INT8 INTEGER8 BIGINT FLOAT REAL DOUBLE "
    "DECIMAL NUMERIC CHAR CHARACTER VARCHAR STRING TEXT SYMBOL BLOB CLOB DATE TIME TIMESTAMP STRUCT TUPLE "
    "LIST ARRAY BAG SEXP ANY NULL MISSING"
)
TRUTHS = words("TRUE FALSE UNKNOWN")
"""Literals allowed after IS."""

MEANT = RESERVED - {"CASE", "CAST"}
"""Keywords for spelling hints. CASE and CAST resemble common table names, such as cars."""

_WORDS = sorted(MEANT | {"COUNT", "VALUE"})


class Parser:
    """A cursor over the tokens of a statement."""

    def __init__(self, text: str, literals: Literals | None = None) -> None:
        self.text = text
        self.literals = literals or JSON_LITERALS
        self.tokens = tokenize(text)
        self.place = 0
        self.depth = 0
        self.parameters = self.placeholders = 0
        self.past_tables: dict[str, PastTable] = {}
        """Sources such as `t AS OF …` and `history(t)`, by their generated names in the tree."""

    # Words.

    @property
    def token(self) -> Token:
        return self.tokens[self.place]

    def wrong(self, expected: str, token: Token | None = None) -> QueryInvalid:
        token = token or self.token
        found = token.value if token.kind == "end" else repr(token.value)
        near = get_close_matches(token.word, _WORDS, 1, 0.75) if token.kind == "name" else []
        hint = f"; did you mean {near[0]}?" if near and near[0] != token.word else ""
        if token.word in RESERVED and ("name" in expected or expected == "an expression"):
            hint = f'; a field or table of this name is "{token.value}", in quotes'
        return QueryInvalid(f"expected {expected}, found {found}{hint}", self.text, token.at)

    def take(self, *words: str) -> Token | None:
        """Consume the next token if it is one of these."""
        token = self.tokens[self.place]
        if token.word in words:
            self.place += 1
            return token
        return None

    def take_all(self, *words: str) -> bool:
        """Consume the next tokens if they are exactly these."""
        found = tuple(each.word for each in self.tokens[self.place : self.place + len(words)])
        if found == words:
            self.place += len(words)
        return found == words

    def need(self, *words: str) -> Token:
        token = self.take(*words)
        if token is None:
            raise self.wrong(" or ".join(words))
        return token

    def next_is(self, *words: str, ahead: int = 0) -> bool:
        place = min(self.place + ahead, len(self.tokens) - 1)
        return self.tokens[place].word in words

    def enter(self) -> None:
        self.depth += 1
        if self.depth > NESTING_MAX:
            raise QueryInvalid(f"nested more than {NESTING_MAX} levels deep", self.text, self.token.at)

    def name(self, what: str = "a name") -> Name:
        token = self.token
        if token.kind not in ("name", "quoted") or token.word in RESERVED:
            raise self.wrong(what)
        self.place += 1
        return _name_of(token)

    # Expressions.

    def expression(self, power: int = 0) -> Node:
        """Parse an expression whose operators bind more tightly than `power`."""
        if power:  # The few levels of precedence do not count as nesting.
            return self.operations(power)
        self.enter()
        found = self.operations()
        self.depth -= 1
        return found

    def operations(self, power: int = 0) -> Node:
        """Parse an expression whose operators bind more tightly than `power`, adding no nesting depth."""
        left = self.negation() if power < _NOT_POWER and self.next_is("NOT") else self.operand()
        while True:
            token = self.token
            negated = token.word == "NOT" and self.next_is("IN", "LIKE", "ILIKE", "BETWEEN", ahead=1)
            word = self.tokens[self.place + 1].word if negated else token.word
            next_power = _POWERS.get(word, 0)
            if next_power <= power:
                break
            self.place += 2 if negated else 1
            left = self.operation(left, word, next_power, token.at)
            if negated:
                left = Operation("NOT", (left,), at=token.at)
        return left

    def negation(self) -> Node:
        at = self.need("NOT").at
        self.enter()
        operand = self.operations(_NOT_POWER - 1)
        self.depth -= 1
        return Operation("NOT", (operand,), at=at)

    def operation(self, left: Node, word: str, power: int, at: int) -> Node:
        match word:
            case "IS":
                return self.is_type(left, at)
            case "IN":
                return self.compared("IN", left, self.collection_operand(), at)
            case "LIKE" | "ILIKE":
                pattern = self.expression(PREDICATE_POWER)
                escape = self.expression(PREDICATE_POWER) if self.take("ESCAPE") else None
                if word == "LIKE":
                    return Like(left, pattern, escape, at=at)
                return Like(_lower(left), _lower(pattern), escape and _lower(escape), at=at)
            case "BETWEEN":
                low = self.expression(PREDICATE_POWER)
                self.need("AND")
                high = self.expression(PREDICATE_POWER)
                if comparisons.is_row(left):
                    sides = self.compared(">=", left, low, at), self.compared("<=", left, high, at)
                    return Operation("AND", sides, at=at)
                return Operation("BETWEEN", (left, low, high), at=at)
        if word in ("+", "-") and self.next_is_interval():
            return self.shifted(left, -1 if word == "-" else 1)
        operator = "<>" if word == "!=" else word
        if self.next_is("ANY", "SOME", "ALL") and self.next_is("(", ahead=1):
            if self.next_is("SELECT", ahead=2):
                detail = (
                    f"{self.token.word} takes no query here: = ANY (SELECT …) is IN (SELECT …), and "
                    "< ANY (SELECT a …) is < (SELECT MAX(a) …)"
                )
                raise QueryInvalid(detail, self.text, self.token.at)
            if self.next_is("ARRAY", "[", "?", ahead=2) or self.is_foreign_parameter(self.place + 2):
                detail = f"{self.token.word} takes no array here: write x IN [1, 2], x IN ? or x NOT IN ?"
                raise QueryInvalid(detail, self.text, self.token.at)
        right = self.expression(power)
        if word in ("+", "-"):
            right, left = (left, right) if word == "+" and comparisons.is_date(right) else (right, left)
            days = right.value if isinstance(right, Literal_) else None
            if comparisons.is_date(left) and (word == "+" or type(days) is int):
                # So that CURRENT_DATE - 30 is known to be a date.
                count = right if word == "+" else Literal_(-int(days or 0))
                return Call("DATE_ADD", (count, left), "DAY", at=at)
        if operator in _COMPARISONS:
            return self.compared(operator, left, right, at)
        return Operation(operator, (left, right), at=at)

    def compared(self, operator: str, left: Node, right: Node, at: int) -> Node:
        """Build the node for a comparison, IN or IS DISTINCT FROM."""
        if self.literals.are_exact:
            return In(left, right, at=at) if operator == "IN" else Operation(operator, (left, right), at=at)
        try:
            if operator in _COMPARISONS:
                return comparisons.compared(operator, left, right, at)
            return (comparisons.among if operator == "IN" else comparisons.distinct)(left, right, at)
        except ValueError as error:
            raise QueryInvalid(str(error), self.text, at) from None

    def alike(self, *sides: Node) -> list[Node]:
        """Coerce all operands to times if any is known to be a time. Ion dialects coerce nothing."""
        return [*sides] if self.literals.are_exact else comparisons.alike(*sides)

    def next_is_interval(self) -> bool:
        return self.next_is("INTERVAL") and self.tokens[self.place + 1].kind in ("text", "number")

    def shifted(self, moment: Node, sign: int) -> Node:
        """Parse `INTERVAL '1 day'`, `INTERVAL '1' DAY` or `INTERVAL 1 DAY`, and add it to a time."""
        at = self.need("INTERVAL").at
        text = self.token.value
        self.place += 1
        if text.strip().lstrip("+-").isdigit():
            text += " " + self.token.value
            self.place += 1
        found = moment if comparisons.is_date(moment) else Cast(moment, "TIMESTAMP", at=moment.at)
        parts = _INTERVAL_PART.findall(text)
        if not parts or _INTERVAL_PART.sub("", text).strip():
            raise QueryInvalid("write an interval as in '1 day' or '2 hours 30 minutes'", self.text, at)
        if self.next_is("*", "/", "%"):
            detail = "an interval cannot be multiplied or divided: write DATE_ADD(day, -2 * n, time)"
            raise QueryInvalid(detail, self.text, self.token.at)
        for count, unit in parts:
            part, times = ("DAY", 7) if unit.upper() == "WEEK" else (unit.upper(), 1)
            found = Call("DATE_ADD", (Literal_(sign * int(count) * times), found), part, at=at)
        return found

    def collection_operand(self) -> Node:
        """Parse the right side of IN. `(x)` is a one-item list; in `(?)`, the parameter may be a list."""
        begin = self.token
        operand = self.expression(PREDICATE_POWER)
        is_list = begin.word == "(" and not isinstance(operand, (Collection, Select, SetOperation))
        return (
            Collection((operand,), is_row=isinstance(operand, Parameter), at=begin.at) if is_list else operand
        )

    def is_type(self, left: Node, at: int) -> Node:
        negated = self.take("NOT")
        token = self.token
        if self.take_all("DISTINCT", "FROM"):
            other = self.expression(PREDICATE_POWER)
            differs = self.compared("IS DISTINCT FROM", left, other, at)
            return Operation("NOT", (differs,), at=at) if negated else differs
        if token.word not in TYPES | TRUTHS:
            raise self.wrong("a type such as NULL, MISSING or INT")
        self.place += 1
        if (
            token.word == "NULL"
            and isinstance(left, Collection)
            and left.is_row
            and not self.literals.are_exact
        ):
            return comparisons.is_not_null(left, at) if negated else comparisons.is_null(left, at)
        found: Node = IsType(left, token.word, self.type_arguments(token), at=at)
        return Operation("NOT", (found,), at=at) if negated else found

    def type_arguments(self, type_: Token) -> tuple[int, ...]:
        """Parse arguments of a type, as in DECIMAL(5, 2)."""
        if type_.word == "DOUBLE":
            self.take("PRECISION")
        if type_.word in ("CHAR", "CHARACTER"):
            self.take("VARYING")
        if type_.word == "TIMESTAMP":
            self.take_all("WITH", "TIME", "ZONE")
        if not self.next_is("("):
            return ()
        if type_.word not in (
            "DECIMAL",
            "NUMERIC",
            "CHAR",
            "CHARACTER",
            "VARCHAR",
            "FLOAT",
            "TIME",
            "TIMESTAMP",
        ):
            raise self.wrong(f"nothing more of the type {type_.word}")
        self.need("(")
        numbers = [self.whole_number()]
        if type_.word in ("DECIMAL", "NUMERIC") and self.take(","):
            numbers.append(self.whole_number())
        self.need(")")
        return tuple(numbers)

    def whole_number(self) -> int:
        token = self.token
        if token.kind != "number" or not token.value.isdigit():
            raise self.wrong("a whole number")
        value: int = self.number(token)
        self.place += 1
        return value

    def operand(self) -> Node:
        """Parse an operand, with its sign and the path after it."""
        sign = self.take("-", "+")
        if sign is None:
            return self.steps(self.primary())
        self.enter()
        operand = self.operand()
        self.depth -= 1
        if isinstance(operand, Literal_) and is_number(operand.value):
            value = operand.value
            if sign.word == "-" and value:
                # `-` would round a long decimal.
                value = type(value)(value.copy_negate()) if isinstance(value, Decimal) else -value
            return Literal_(value, at=sign.at)
        return Operation(sign.word, (operand,), at=sign.at)

    def steps(self, root: Node) -> Node:
        """Parse the path after an operand."""
        steps: list[Node] = []
        while True:
            at = self.token.at
            if self.next_is(".") and not self.next_is("[", "{", ahead=1):
                if self.next_is("*", ahead=1):
                    self.place += 2
                    steps.append(Each(of_object=True, at=at))
                    continue
                self.place += 1
                steps.append(Field(self.field_name(), at=at))
            elif (
                self.next_is(":") and self.next_is(":", ahead=1) and self.tokens[self.place + 1].at == at + 1
            ):
                self.place += 2
                root = Cast(Path(root, tuple(steps), at=root.at) if steps else root, *self.type(), at=at)
                steps = []
            elif self.take("["):
                if self.take("*"):
                    steps.append(Each(of_object=False, at=at))
                else:
                    steps.append(Index(self.expression(), at=at))
                self.need("]")
            else:
                break
        return Path(root, tuple(steps), at=root.at) if steps else root

    def field_name(self) -> Name:
        """Parse a field name after a dot: any word, or a string literal, which is case-sensitive."""
        token = self.token
        if token.kind == "text":
            self.place += 1
            return Name(token.value, True, False, token.value, at=token.at)
        if token.kind not in ("name", "quoted"):
            raise self.wrong("the name of a field")
        self.place += 1
        return _name_of(token)

    def primary(self) -> Node:
        token = self.token
        if token.kind == "number":
            value = self.number(token)
            self.place += 1
            return Literal_(value, at=token.at)
        if token.kind == "text":
            self.place += 1
            return Literal_(token.value, at=token.at)
        if token.kind == "ion":
            self.place += 1
            if token.value.isidentifier() and not self.literals.are_exact and token.value not in _ION_WORDS:
                detail = f"backticks contain Ion values: write {quoted(token.value)} for a name"
                raise QueryInvalid(f"{detail}, '{token.value}' for a text", self.text, token.at)
            try:
                return Literal_(self.literals.ion(token.value), at=token.at)
            except ValueError as error:
                raise LiteralInvalid(f"the Ion value cannot be read: {error}", self.text, token.at) from error
        if token.word in INSTEAD_OF_FUNCTION and self.next_is("(", ahead=1):
            message = f"there is no function {token.word}: {INSTEAD_OF_FUNCTION[token.word]}"
            raise QueryInvalid(message, self.text, token.at)
        special = _SPECIAL.get(token.word)
        if special is not None and (token.word not in _CALLED or self.next_is("(", ahead=1)):
            return special(self, token)
        if token.kind == "name" and self.next_is("(", ahead=1) and token.word not in RESERVED:
            return self.call(token)
        if token.word in ("DATE", "TIMESTAMP") and self.tokens[self.place + 1].kind == "text":
            return self.time_literal(token)
        if token.word == "TIMESTAMP" and self.next_is("WITH", "WITHOUT", ahead=1):
            return self.time_literal(token)
        if self.literals.are_lifted and token.word.startswith("$"):
            return self.placeholder(token)
        if self.is_foreign_parameter(self.place):
            detail = "a parameter is a question mark, ?, and the values are given in their order"
            raise QueryInvalid(detail, self.text, token.at)
        return self.name("an expression")

    def is_foreign_parameter(self, place: int) -> bool:
        """Whether a parameter in the form of another database begins here: $1, :id, %s or %(id)s."""
        token = self.tokens[place]
        return token.word in (":", "%") or (token.word[:1] == "$" and token.word[1:].isdigit())

    def number(self, token: Token) -> Value:
        if token.value.isdigit():
            try:
                return int(token.value)
            except ValueError:  # int() refuses more than 4,300 digits by default.
                raise LiteralInvalid("a number is too large", self.text, token.at) from None
        try:
            return self.literals.fraction(token.value)
        except ValueError as error:
            raise LiteralInvalid(str(error), self.text, token.at) from None

    def constant(self, token: Token) -> Node:
        self.place += 1
        value = {"NULL": None, "MISSING": MISSING, "TRUE": True, "FALSE": False}[token.word]
        return Literal_(value, at=token.at)

    def now(self, token: Token) -> Node:
        """`CURRENT_TIMESTAMP` and `CURRENT_DATE`, with or without parentheses."""
        self.place += 1
        self.take_all("(", ")")
        found = Call("UTCNOW", (), at=token.at)
        return Cast(found, "DATE", at=token.at) if token.word == "CURRENT_DATE" else found

    def parameter(self, token: Token) -> Node:
        self.place += 1
        self.parameters += 1
        return Parameter(self.parameters - 1, at=token.at)

    def placeholder(self, token: Token) -> Node:
        """Parse a template's `$NUMBER_KIND_SCALE`. Only a string's content needs checks in each run."""
        self.place += 1
        self.placeholders += 1
        number, kind, scale = token.word[1:].split("_")
        index = int(number) - 1
        inferred = Type(kind, scale=int(scale), parameter=None if kind in NUMBERS else index)
        return Parameter(index, at=token.at, inferred=inferred)

    def scoped(self, token: Token) -> Node:
        self.place += 1
        name = self.name("the name of a variable")
        return Name(name.folded, name.is_quoted, True, name.text, at=token.at)

    def parenthesised(self, token: Token) -> Node:
        """Parse an expression in parentheses, or a list of several."""
        self.place += 1
        if self.take(")"):
            return Collection((), at=token.at)
        first = self.statement()
        is_closed = self.tokens[self.place - 1].word == ")"
        if isinstance(first, Select | SetOperation) and first.limit and not (first.offset or is_closed):
            # MySQL's LIMIT offset, count.
            first = replace(first, limit=self.expression(), offset=first.limit) if self.take(",") else first
        if not self.next_is(","):
            self.need(")")
            return first
        return Collection((first, *self.rest_of_items(")")), is_row=True, at=token.at)

    def statement(self) -> Node:
        """Parse a query or an expression."""
        return self.expression()

    def rest_of_items(self, end: str) -> list[Node]:
        items: list[Node] = []
        while self.take(","):
            items.append(self.expression())
        self.need(end)
        return items

    def collection(self, token: Token) -> Node:
        self.place += 1
        end = {"[": "]", "<<": ">>"}[token.word]
        is_bag = token.word == "<<"
        if self.take(end):
            return Collection((), is_bag, at=token.at)
        first = self.statement()
        return Collection((first, *self.rest_of_items(end)), is_bag, at=token.at)

    def object(self, token: Token) -> Node:
        self.place += 1
        pairs: list[tuple[Node, Node]] = []
        while not self.take("}"):
            if pairs:
                self.need(",")
            key = self.token
            if key.kind == "name" and self.next_is(":", ahead=1):
                self.place += 1
                name: Node = Literal_(key.value, at=key.at)
            else:
                name = self.expression()
            self.need(":")
            pairs.append((name, self.statement()))
        return Object(tuple(pairs), at=token.at)

    def case(self, token: Token) -> Node:
        self.place += 1
        subject = None if self.next_is("WHEN") else self.expression()
        branches: list[tuple[Node, Node]] = []
        while self.take("WHEN"):
            condition = self.expression()
            self.need("THEN")
            branches.append((condition, self.expression()))
        if not branches:
            raise self.wrong("WHEN")
        otherwise = self.expression() if self.take("ELSE") else None
        self.need("END")
        if subject is not None:
            subject, *values = self.alike(subject, *[value for value, _ in branches])
            branches = [(value, then) for value, (_, then) in zip(values, branches, strict=True)]
        results = self.alike(*[then for _, then in branches], *([] if otherwise is None else [otherwise]))
        branches = [(condition, then) for (condition, _), then in zip(branches, results, strict=False)]
        return Case(subject, tuple(branches), None if otherwise is None else results[-1], at=token.at)

    def cast(self, token: Token) -> Node:
        self.place += 1
        self.need("(")
        operand = self.expression()
        self.need("AS")
        type_, arguments = self.type()
        self.need(")")
        return Cast(operand, type_, arguments, at=token.at)

    def type(self) -> tuple[str, tuple[int, ...]]:
        """Parse a type and its arguments."""
        type_ = self.token
        if type_.word not in TYPES:
            raise self.wrong("a type such as INT or STRING")
        self.place += 1
        return type_.word, self.type_arguments(type_)

    def time_literal(self, token: Token) -> Node:
        self.place += 1
        zone = None
        if self.take("WITH", "WITHOUT"):
            zone = self.tokens[self.place - 1].word == "WITH"
            self.need("TIME")
            self.need("ZONE")
        text = self.token
        if text.kind != "text":
            raise self.wrong("a text such as '2026-12-22'")
        self.place += 1
        try:
            return Literal_(_moment(text.value, is_date=token.word == "DATE", zone=zone), at=token.at)
        except ValueError as error:
            raise LiteralInvalid(f"not a {token.word.lower()}: {error}", self.text, text.at) from error

    # Functions.

    def call(self, token: Token) -> Node:
        self.place += 2
        self.enter()
        made = self.aggregate(token) if token.word in AGGREGATES else self.function(token)
        self.depth -= 1
        return made

    def aggregate(self, token: Token) -> Node:
        if token.word == "COUNT" and self.take("*"):
            self.need(")")
            rows = self.filtered(Literal_(1, at=token.at))
            return Aggregate("COUNT", None if isinstance(rows, Literal_) else rows, at=token.at)
        distinct = self.take("DISTINCT", "ALL")
        argument = self.expression()
        self.need(")")
        is_distinct = distinct is not None and distinct.word == "DISTINCT"
        return Aggregate(token.word, self.filtered(argument), is_distinct, at=token.at)

    def filtered(self, argument: Node) -> Node:
        """Parse an optional `FILTER (WHERE c)`, giving `CASE WHEN c THEN argument END`.

        Other rows then yield NULL, which aggregates ignore.
        """
        if not self.take_all("FILTER", "(", "WHERE"):
            return argument
        condition = self.expression()
        self.need(")")
        return Case(None, ((condition, argument),), None, at=argument.at)

    def function(self, token: Token) -> Node:
        special = _FORMS.get(token.word)
        if special is not None:
            return special(self, token)
        option = ""
        if token.word.startswith("COLL_"):
            found = self.take("DISTINCT", "ALL")
            option = "" if found is None else found.word
        arguments: list[Node] = []
        while not self.take(")"):
            if arguments:
                self.need(",")
            arguments.append(self.statement())
        if token.word in comparisons.CHOOSING:
            arguments = self.alike(*arguments)
        return Call(token.word, tuple(arguments), option, at=token.at)

    def trim(self, token: Token) -> Node:
        """`TRIM([[LEADING|TRAILING|BOTH] [characters] FROM] text)`"""
        found = self.take("LEADING", "TRAILING", "BOTH")
        option = "BOTH" if found is None else found.word
        if self.take("FROM"):
            arguments = (self.expression(),)
        else:
            first = self.expression()
            if self.take("FROM"):
                arguments = (self.expression(), first)  # type: ignore[assignment]
            elif found is not None:
                raise self.wrong("FROM")
            else:
                arguments = (first,)
        self.need(")")
        return Call("TRIM", arguments, option, at=token.at)

    def substring(self, token: Token) -> Node:
        """`SUBSTRING(text FROM start [FOR length])`, or with commas."""
        arguments = [self.expression()]
        separators = ("FROM", "FOR") if self.next_is("FROM") else (",", ",")
        for each in separators:
            if not self.take(each):
                break
            arguments.append(self.expression())
        self.need(")")
        return Call("SUBSTRING", tuple(arguments), at=token.at)

    def position(self, token: Token) -> Node:
        """`POSITION(part IN text)`, or with a comma."""
        part = self.expression(PREDICATE_POWER)
        self.need("IN", ",")
        text = self.expression(PREDICATE_POWER)
        self.need(")")
        return Call("POSITION", (part, text), at=token.at)

    def overlay(self, token: Token) -> Node:
        """`OVERLAY(text PLACING other FROM start [FOR length])`"""
        arguments = [self.expression()]
        self.need("PLACING", ",")
        arguments.append(self.expression())
        self.need("FROM", ",")
        arguments.append(self.expression())
        if self.take("FOR", ","):
            arguments.append(self.expression())
        self.need(")")
        return Call("OVERLAY", tuple(arguments), at=token.at)

    def date_part(self, token: Token) -> Node:
        """`DATE_ADD(part, count, time)`, `DATE_DIFF(part, time, time)`"""
        part = self.token.value.upper()  # Some databases take it in quotes.
        if part not in _DATE_PARTS or not self.next_is(",", ahead=1) or self.next_is("INTERVAL", ahead=2):
            return self.date_with_interval(token)
        self.place += 1
        arguments = self.rest_of_items(")")
        return Call(token.word, tuple(arguments), part, at=token.at)

    def date_with_interval(self, token: Token) -> Node:
        """`DATE_ADD(time, INTERVAL 1 DAY)` and `DATE_SUB`, as in MySQL"""
        part = self.token
        moment = self.expression()
        if token.word == "DATE_DIFF" or not self.take(",") or not self.next_is_interval():
            raise self.wrong("YEAR, MONTH, DAY, HOUR, MINUTE or SECOND", part)
        found = self.shifted(moment, -1 if token.word == "DATE_SUB" else 1)
        self.need(")")
        return found

    def date_trunc(self, token: Token) -> Node:
        """`DATE_TRUNC('month', time)`, or without quotes as in DATE_ADD"""
        first = self.token
        if first.kind == "name" and first.value.lower() in UNITS and self.next_is(",", ahead=1):
            self.place += 1
            unit: Node = Literal_(first.value, at=first.at)
        else:
            unit = self.expression()
        if isinstance(unit, Literal_) and isinstance(unit.value, str) and unit.value.lower() not in UNITS:
            raise QueryInvalid(UNIT_UNKNOWN, self.text, unit.at)
        return Call("DATE_TRUNC", (unit, *self.rest_of_items(")")), at=token.at)

    def extract(self, token: Token) -> Node:
        """`EXTRACT(part FROM time)`"""
        part = self.token
        if part.word not in (*_DATE_PARTS, "TIMEZONE_HOUR", "TIMEZONE_MINUTE"):
            raise self.wrong("YEAR, MONTH, DAY, HOUR, MINUTE, SECOND, TIMEZONE_HOUR or TIMEZONE_MINUTE")
        self.place += 1
        self.need("FROM")
        argument = self.expression()
        self.need(")")
        return Call("EXTRACT", (argument,), part.word, at=token.at)


_DATE_PARTS = ("YEAR", "MONTH", "DAY", "HOUR", "MINUTE", "SECOND")
_INTERVAL_PART = re.compile(
    r"([+-]?(?<!\d)\d{1,15})\s*(year|month|week|day|hour|minute|second)s?\b", re.IGNORECASE
)

_SPECIAL: dict[str, Callable[[Parser, Token], Node]] = {
    **dict.fromkeys(("NULL", "MISSING", "TRUE", "FALSE"), Parser.constant),
    **dict.fromkeys(("CURRENT_DATE", "CURRENT_TIMESTAMP"), Parser.now),
    "?": Parser.parameter,
    "@": Parser.scoped,
    "(": Parser.parenthesised,
    "[": Parser.collection,
    "<<": Parser.collection,
    "{": Parser.object,
    "CASE": Parser.case,
    "CAST": Parser.cast,
}
_ION_WORDS = frozenset(("null", "true", "false", "nan"))
_CALLED = frozenset(("CAST",))
_FORMS: dict[str, Callable[[Parser, Token], Node]] = {
    "TRIM": Parser.trim,
    "SUBSTRING": Parser.substring,
    "POSITION": Parser.position,
    "OVERLAY": Parser.overlay,
    "DATE_ADD": Parser.date_part,
    "DATE_DIFF": Parser.date_part,
    "DATE_SUB": Parser.date_part,
    "DATE_TRUNC": Parser.date_trunc,
    "EXTRACT": Parser.extract,
}


def _lower(text: Node) -> Node:
    return Call("LOWER", (text,), at=text.at)


def _name_of(token: Token) -> Name:
    is_quoted = token.kind == "quoted"
    return Name(token.value if is_quoted else fold(token.value), is_quoted, False, token.value, at=token.at)


def _moment(text: str, *, is_date: bool, zone: bool | None) -> Timestamp:
    """Parse the string of a DATE or TIMESTAMP literal. Raises ValueError."""
    if is_date:
        if len(text) != 10:
            raise ValueError("write it as 2026-12-22")
        found = Timestamp.parse(text)
        return Timestamp(found.year, found.month, found.day, precision="day", is_date=True)
    found = Timestamp.parse(text)
    if len(text) < len("2026-12-22"):
        raise ValueError("write it as 2026-12-22 18:00:00")
    if zone is not None and zone == (found.offset_min is None):
        raise ValueError("it has no time zone" if zone else "it has a time zone")
    return found.replaced(precision="second")
