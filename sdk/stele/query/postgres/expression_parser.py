"""Parse expressions with PostgreSQL's grammar and precedence."""

from __future__ import annotations

import re
from dataclasses import replace
from functools import cached_property

from stele.query.errors import QueryInvalid
from stele.query.postgres import syntax
from stele.query.postgres.syntax import Call, Cast, Constant, Logic, Node, Number, Operator, TypeName
from stele.query.postgres.token_reader import DEPTH_MAX, TokenReader
from stele.query.postgres.tokens import RESERVED
from stele.query.values.names import words

PARAMETERS_MAX = 65_535

_OR, _AND, _NOT, _IS, _COMPARISON, _PATTERN, _OTHER, _SUM, _PRODUCT, _POWER, _ZONE, _COLLATE, _SIGN = range(
    1, 14
)
_POWERS = {
    "OR": _OR,
    "AND": _AND,
    **dict.fromkeys(("IS", "ISNULL", "NOTNULL"), _IS),
    **dict.fromkeys(("=", "<>", "<", ">", "<=", ">="), _COMPARISON),
    **dict.fromkeys(("BETWEEN", "IN", "LIKE", "ILIKE", "SIMILAR"), _PATTERN),
    **dict.fromkeys("+-", _SUM),
    **dict.fromkeys("*/%", _PRODUCT),
    "^": _POWER,
    "COLLATE": _COLLATE,
}
_OPERATOR_CHARACTERS = frozenset("-+*/<>=~!@#%^&|`?")
_QUANTIFIERS = ("ANY", "SOME", "ALL")
_BEHIND_QUERY = words(") ; UNION INTERSECT EXCEPT ORDER LIMIT OFFSET FETCH FOR ON RETURNING")
_WITHOUT_PARENTHESES = words(
    "CURRENT_DATE CURRENT_TIME CURRENT_TIMESTAMP LOCALTIME LOCALTIMESTAMP CURRENT_USER CURRENT_ROLE "
    "SESSION_USER USER CURRENT_CATALOG CURRENT_SCHEMA"
)
_CLOCK_TYPES = {
    "CURRENT_TIMESTAMP": "timestamptz",
    "LOCALTIMESTAMP": "timestamp",
    "CURRENT_TIME": "timetz",
    "LOCALTIME": "time",
}
"""The types of the clock keywords that take a precision, as in CURRENT_TIMESTAMP(3)."""
_LONG_TYPES = words("TIMESTAMP TIME DOUBLE CHAR CHARACTER VARCHAR NUMERIC DECIMAL DEC FLOAT PG_CATALOG")
"""Words that can begin a type of several tokens."""

_INTERVAL_PARTS = ("years", "months", "weeks", "days", "hours", "mins", "secs")
_TRIMS = {"BOTH": "btrim", "LEADING": "ltrim", "TRAILING": "rtrim"}
_is_whole = re.compile(r"[+-]?[0-9]+").fullmatch


def negated(node: Node) -> Node:
    return Logic("NOT", (node,), at=node.at)


class ExpressionParser(TokenReader):
    def query(self) -> syntax.Query:
        raise NotImplementedError

    @cached_property
    def _closing(self) -> dict[int, int]:
        """Maps the token index of each opening parenthesis to that of its closing parenthesis."""
        found: dict[int, int] = {}
        opened: list[int] = []
        for place, token in enumerate(self.tokens):
            if token.word == "(":
                opened.append(place)
            elif token.word == ")" and opened:
                found[opened.pop()] = place
        return found

    def begins_query(self, ahead: int = 0) -> bool:
        """Whether a query follows, rather than an expression or a join that begins with a subquery."""
        while self.next_is("(", ahead=ahead):
            behind = self.tokens[self._closing.get(self.place + ahead, -2) + 1]
            if ahead > DEPTH_MAX or (behind.word not in _BEHIND_QUERY and behind.kind != "end"):
                return False
            ahead += 1
        is_values = self.next_is("VALUES", ahead=ahead) and self.next_is("(", ahead=ahead + 1)
        return is_values or self.next_is("SELECT", "WITH", "TABLE", ahead=ahead)

    def subquery(self) -> syntax.Query:
        self.need("(")
        found = self.query()
        self.need(")")
        return found

    # Operators.

    def expression(self, above: int = 0) -> Node:
        """Parse an expression whose operators bind more tightly than `above`."""
        self.enter()
        left = self._prefixed()
        while (power := self._power()) > above:
            left = self._infix(left, power)
        self.depth -= 1
        return left

    def operand(self) -> Node:
        """Parse an expression without comparisons and keywords."""
        return self.expression(_PATTERN)

    def _power(self) -> int:
        word = self.token.word
        if word == "NOT":
            return _PATTERN if _POWERS.get(self.peek(1).word) == _PATTERN else 0
        if word == "AT":
            return _ZONE if self.next_is("TIME", ahead=1) else 0
        return _POWERS.get(word, _OTHER if word[:1] in _OPERATOR_CHARACTERS else 0)

    def _prefixed(self) -> Node:
        _, _, at, word = self.token
        if self.take("NOT"):
            return Logic("NOT", (self.expression(_NOT),), at=at)
        if self.take("+", "-"):
            operand = self.expression(_SIGN)
            if word == "-" and isinstance(operand, Number):
                return Number(f"-{operand.text}".removeprefix("--"), at=at)
            return Operator(word, (operand,), at=at)
        if self._power() == _OTHER:
            self.advance()
            return Operator(word, (self.expression(_OTHER),), at=at)
        found = self.primary()
        while (token := self.take("::")) is not None:
            found = Cast(found, self.type_name(), at=token.at)
        return found

    def _infix(self, left: Node, power: int) -> Node:
        _, _, at, word = self.advance()
        if power in (_OR, _AND):
            operands = [left, self.expression(power)]
            while self.take(word):
                operands.append(self.expression(power))
            return Logic(word, tuple(operands), at=at)
        if power == _IS:
            return self._test(left, word, at)
        if power == _PATTERN:
            return self._predicate(left, self.advance().word if word == "NOT" else word, word == "NOT", at)
        if power == _ZONE:
            self.need("TIME")
            self.need("ZONE")
            return Call("timezone", (self.expression(power), left), at=at)
        if power == _COLLATE:
            self.take_schema("pg_catalog")
            if (collation := self.label().text) not in ("C", "POSIX", "default"):
                raise self.unsupported('a collation other than "C"', at)
            return syntax.Collated(left, collation == "default", at=at)
        if self.next_is(*_QUANTIFIERS):
            return self._quantified(word, left, at)
        return Operator(word, (left, self._right(power)), at=at)

    def _right(self, power: int) -> Node:
        """The right operand. Comparisons do not associate: `a < b < c` is an error."""
        found = self.expression(power)
        if power <= _PATTERN and self._power() == power:
            raise self.wrong()
        return found

    def _test(self, left: Node, word: str, at: int) -> Node:
        if word != "IS":
            return syntax.Is(left, "NULL", word == "NOTNULL", at=at)
        is_negated = self.take("NOT") is not None
        if self.take_all("DISTINCT", "FROM"):
            found = syntax.IsDistinct(left, self._right(_IS), at=at)
            return negated(found) if is_negated else found
        return syntax.Is(left, self.need("NULL", "TRUE", "FALSE", "UNKNOWN").word, is_negated, at=at)

    def _predicate(self, left: Node, word: str, is_negated: bool, at: int) -> Node:
        found: Node
        if word == "SIMILAR":
            raise self.unsupported("SIMILAR TO", at)
        if word in ("LIKE", "ILIKE"):
            name = "!" * is_negated + "~~" + "*" * (word == "ILIKE")
            if self.next_is(*_QUANTIFIERS):
                return self._quantified(name, left, at)
            pattern = self._right(_PATTERN)
            if self.take("ESCAPE"):
                pattern = Call("like_escape", (pattern, self._right(_PATTERN)), at=at)
            return Operator(name, (left, pattern), at=at)
        if word == "BETWEEN":
            found = self._between(left, at)
        elif self.begins_query(ahead=1):
            found = syntax.Quantified("=", left, self.subquery(), at=at)
        else:
            found = syntax.InList(left, self.enclosed(self.expression), at=at)
        return negated(found) if is_negated else found

    def _between(self, value: Node, at: int) -> Node:
        def within(least: Node, most: Node) -> Node:
            both = Operator(">=", (value, least), at=at), Operator("<=", (value, most), at=at)
            return Logic("AND", both, at=at)

        which = self.take("SYMMETRIC", "ASYMMETRIC")
        low = self._low_bound()
        self.need("AND")
        high = self._right(_PATTERN)
        if which is not None and which.word == "SYMMETRIC":
            return Logic("OR", (within(low, high), within(high, low)), at=at)
        return within(low, high)

    def _low_bound(self) -> Node:
        """The first bound of BETWEEN, in which operators that are words need parentheses."""
        begin, depth = self.place, 0
        found = self.expression(_IS)
        end = self.place
        for self.place in range(begin, end):
            depth += self.next_is("(", "[", "CASE") - self.next_is(")", "]", "END")
            if not depth and (self.next_is("NOT") or self._power() in (_PATTERN, _ZONE, _COLLATE)):
                raise self.wrong()
        self.place = end
        return found

    def _quantified(self, operator: str, left: Node, at: int) -> Node:
        is_all = self.advance().word == "ALL"
        self.need("(")
        among = self.query() if self.begins_query() else self.expression()
        self.need(")")
        return syntax.Quantified(operator, left, among, is_all, at=at)

    # Operands.

    def primary(self) -> Node:
        kind, value, at, word = self.token
        if kind in ("number", "text"):
            self.advance()
            return Number(value, at=at) if kind == "number" else Constant(value, at=at)
        if word.startswith("$"):
            if len(word) > len(f"${PARAMETERS_MAX}") or not 0 < int(word[1:]) <= PARAMETERS_MAX:
                raise self.error("42P02", f"there is no parameter {word:.20}")
            return self._subscripted(syntax.Parameter(int(self.advance().word[1:]) - 1, at=at))
        if word == "(":
            if self.begins_query(ahead=1):
                return self._subscripted(syntax.Subquery(self.subquery(), at=at))
            items = self.enclosed(self.expression)
            return self._subscripted(items[0]) if len(items) == 1 else syntax.Row(items, at=at)
        if self.take("NULL", "TRUE", "FALSE"):
            return Constant(None if word == "NULL" else word == "TRUE", at=at)
        if self.take("CASE"):
            return self._case(at)
        if self.take("ARRAY"):
            return syntax.Subquery(self.subquery(), "array", at=at) if self.next_is("(") else self._array(at)
        if word in _WITHOUT_PARENTHESES and not self.next_is("(", ahead=1):
            return Call(self.advance().value, at=at)
        if word in _CLOCK_TYPES:
            clock = Call(self.advance().value, at=at)
            return Cast(clock, TypeName(_CLOCK_TYPES[word], self.enclosed(self.whole_number), at=at), at=at)
        return self._typed_constant() or self._named()

    def _subscripted(self, operand: Node) -> Node:
        while isinstance(operand, syntax.ColumnName) and self.take("."):
            operand = replace(operand, members=(*operand.members, self.label().text))
        if self.next_is("."):
            raise self.unsupported("a field of this value")
        while (token := self.take("[")) is not None:
            index = None if self.next_is(":") else self.expression()
            if index is None or self.next_is(":") or isinstance(operand, syntax.Subscript):
                raise self.unsupported("a slice or a second subscript")
            self.need("]")
            operand = syntax.Subscript(operand, index, at=token.at)
        return operand

    def _array(self, at: int) -> Node:
        self.need("[")
        if self.next_is("["):
            raise self.unsupported("an array with several dimensions")
        items = () if self.next_is("]") else self.listed(self.expression)
        self.need("]")
        return syntax.Array(items, at=at)

    def _case(self, at: int) -> Node:
        subject = None if self.next_is("WHEN") else self.expression()
        branches: list[tuple[Node, Node]] = []
        while not branches or self.next_is("WHEN"):
            self.need("WHEN")
            when = self.expression()
            self.need("THEN")
            branches.append((when, self.expression()))
        otherwise = self.expression() if self.take("ELSE") else Constant(None, at=at)
        self.need("END")
        return syntax.Case(subject, tuple(branches), otherwise, at=at)

    def _typed_constant(self) -> Node | None:
        """Parse `DATE '2026-12-24'`, if a type and a text follow."""
        begin, (_, _, at, word) = self.place, self.token
        if not self.next_is_name() or not (self.peek(1).kind == "text" or word in _LONG_TYPES):
            return None
        try:
            name, modifiers = self.simple_type()
        except QueryInvalid:  # It is the name of a column or function.
            name, modifiers = "", ()
        if not name or self.token.kind != "text":
            self.place = begin
            return None
        if name == "bpchar" and self.tokens[self.place - 1].word != ")":
            modifiers = ()
        text = self.advance()
        unit = self.take("YEAR", "MONTH", "DAY", "HOUR", "MINUTE", "SECOND") if word == "INTERVAL" else None
        if unit is not None and (not _is_whole(text.value) or self.next_is("TO", "(")):
            raise self.unsupported("an interval with fields, other than a whole number of one unit,", at)
        value = text.value if unit is None else f"{text.value} {unit.value}"
        return Cast(Constant(value, at=text.at), TypeName(name, modifiers, at=at), at=at)

    def _named(self) -> Node:
        """Parse a column reference or a function call."""
        is_qualified = self.next_is("(", ahead=3) and self.take_schema("pg_catalog")
        _, _, at, word = self.token
        if self.next_is("(", ahead=1) and (word not in RESERVED or word == "CAST" or is_qualified):
            name = self.label().text
            return self._special("" if is_qualified else word, at) or self._call(name, at)
        if self.next_is(".", ahead=3):
            self.take_schema("public")
        first = self.name().text
        if self.next_is("=>"):
            raise self.unsupported("a named argument", at)
        if not self.take("."):
            return self._subscripted(syntax.ColumnName(None, first, at=at))
        if self.take("*"):
            return syntax.ColumnName(first, None, at=at)
        second = self.label().text
        if self.next_is("("):
            raise self.error("42883", f"function {first}.{second} does not exist", at)
        return self._subscripted(syntax.ColumnName(first, second, at=at))

    # Calls.

    def _special(self, word: str, at: int) -> Node | None:
        """Parse the parentheses of a call that has a syntax of its own."""
        found: Node
        if word == "EXISTS":
            return syntax.Subquery(self.subquery(), "exists", at=at)
        if word == "ROW":
            return syntax.Row(self.enclosed(self.expression), at=at)
        if word == "MAKE_INTERVAL":
            return self._interval_parts(at)
        if word not in ("CAST", "EXTRACT", "POSITION", "SUBSTRING", "OVERLAY", "TRIM"):
            return None
        self.need("(")
        if word == "CAST":
            operand = self.expression()
            self.need("AS")
            found = Cast(operand, self.type_name(), at=at)
        elif word == "EXTRACT":
            unit = self.advance().value if self.token.kind == "text" else self.name().text
            self.need("FROM")
            found = Call("extract", (Constant(unit, at=at), self.expression()), at=at)
        elif word == "POSITION":
            wanted = self.operand()
            self.need("IN")
            found = Call("position", (self.operand(), wanted), at=at)
        else:
            found = self._trim(at) if word == "TRIM" else self._part_of_text(word.lower(), at)
        self.need(")")
        return found

    def _interval_parts(self, at: int) -> Node:
        """The arguments of make_interval, which may have names: `days => 3`."""
        given: dict[str, Node] = {}

        def argument() -> None:
            unnamed = _INTERVAL_PARTS[len(given) :] if tuple(given) == _INTERVAL_PARTS[: len(given)] else ()
            name = self.name().text if self.next_is("=>", ahead=1) else next(iter(unnamed), "")
            self.take("=>")
            if name in given or name not in _INTERVAL_PARTS:
                raise self.error("42883", f"make_interval takes {', '.join(_INTERVAL_PARTS)}, each once", at)
            given[name] = self.expression()

        self.enclosed(argument)
        parts = [given.get(each, Number("0", at=at)) for each in _INTERVAL_PARTS]
        return Call("make_interval", tuple(parts), at=at)

    def _trim(self, at: int) -> Node:
        side = self.take(*_TRIMS)
        given = () if self.next_is("FROM") else self.listed(self.expression)
        if len(given) < 2 and self.take("FROM"):
            given = (*self.listed(self.expression), *given)
        return Call(_TRIMS[side.word if side else "BOTH"], given, at=at)

    def _part_of_text(self, name: str, at: int) -> Node:
        """`SUBSTRING(text FROM start FOR count)`, or OVERLAY with PLACING, or either with commas."""
        given = self.listed(self.expression)
        if len(given) > 1:
            return Call(name, given, at=at)
        if name == "overlay":
            self.need("PLACING")
            given += (self.expression(),)
        parts: dict[str, Node] = {}
        while (token := self.take(*{"FROM", "FOR"}.difference(parts))) is not None:
            parts[token.word] = self.expression()
        if [*parts] == ["FOR"] and name == "substring":
            parts = {"FROM": Number("1", at=at), "FOR": Cast(parts["FOR"], TypeName("int4"), at=at)}
        return Call(name, (*given, *[parts[each] for each in ("FROM", "FOR") if each in parts]), at=at)

    def _call(self, name: str, at: int) -> Call:
        self.need("(")
        found = Call(name, has_star=self.take("*") is not None, at=at)
        if not found.has_star and not self.next_is(")"):
            which = self.take("DISTINCT", "ALL")
            distinct = which is not None and which.word == "DISTINCT"
            found = Call(name, self.listed(self.expression), distinct=distinct, order=self.order(), at=at)
        self.need(")")
        if self.next_is("WITHIN"):
            raise self.unsupported("WITHIN GROUP")
        if self.take_all("FILTER", "(", "WHERE"):
            found = replace(found, filter=self.expression())
            self.need(")")
        if self.take("OVER"):
            is_name = not self.next_is("(")
            over = syntax.Window(self.name().text, is_enclosed=False, at=at) if is_name else self.window()
            found = replace(found, over=over)
        return found

    def order(self) -> tuple[syntax.Sort, ...]:
        """Parse an optional ORDER BY."""
        return self.listed(self._sort) if self.take_all("ORDER", "BY") else ()

    def _sort(self) -> syntax.Sort:
        expression = self.expression()
        if self.next_is("USING"):
            raise self.unsupported("ORDER BY with USING")
        direction = self.take("ASC", "DESC")
        nulls = self.need("FIRST", "LAST").word == "FIRST" if self.take("NULLS") else None
        descending = direction is not None and direction.word == "DESC"
        return syntax.Sort(expression, descending, nulls, at=expression.at)

    def window(self) -> syntax.Window:
        at = self.need("(").at
        has_base = self.next_is_name() and not self.next_is("PARTITION", "ROWS", "RANGE", "GROUPS")
        base = self.name().text if has_base else None
        partition = self.listed(self.expression) if self.take_all("PARTITION", "BY") else ()
        order, frame = self.order(), None
        if (unit := self.take("ROWS", "RANGE", "GROUPS")) is not None:
            has_end = self.take("BETWEEN")
            start = self._frame_bound()
            end = self._frame_bound() if has_end and self.need("AND") else syntax.FrameBound(0)
            is_endless = (start.side, start.distance) == (1, None) or (end.side, end.distance) == (-1, None)
            if is_endless or start.side > end.side:
                raise self.error("42P20", "the frame cannot start after its end", unit.at)
            frame = unit.word, start, end
        if self.next_is("EXCLUDE") and not self.take_all("EXCLUDE", "NO", "OTHERS"):
            raise self.unsupported("EXCLUDE in a frame")
        self.need(")")
        return syntax.Window(base, partition, order, frame, at=at)

    def _frame_bound(self) -> syntax.FrameBound:
        at = self.token.at
        if self.take_all("CURRENT", "ROW"):
            return syntax.FrameBound(0, at=at)
        distance = None if self.take("UNBOUNDED") else self.operand()
        side = 1 if self.need("PRECEDING", "FOLLOWING").word == "FOLLOWING" else -1
        return syntax.FrameBound(side, distance, at=at)
