"""Random expressions. They note their traits, by which entries.py recognises a kind of difference."""

from typing import NamedTuple

from tests.releases.differential.tables import VALUES, Field

NUMBERS = ("INT", "FLOAT", "DECIMAL")
TIMES = ("DATE", "TIMESTAMP")
SCALARS = (*NUMBERS, *TIMES, "STRING", "BOOL")
IMPOSSIBLE_DATES = ("0000-00-00", "2026-02-30")


class Column(NamedTuple):
    """A field, and the path before its name. `may_be_bare`: a statement may leave out that path."""

    prefix: str
    field: Field
    may_be_bare: bool = True


class Scope(NamedTuple):
    """The columns of a query, and those of the query around it."""

    own: list
    outer: list = ()


class Expressions:
    """`subquery(kind, scope, is_scalar)` writes a query with one column."""

    def __init__(self, dice, subquery, *, has_parameters):
        self._dice = dice
        self._subquery = subquery
        self._has_parameters = has_parameters
        self.parameters = []
        self.traits = set()

    def chance(self, probability):
        return self._dice.random() < probability

    def pick(self, *choices):
        """One of the choices. Only the chosen function is called."""
        chosen = self._dice.choice(choices)
        return chosen() if callable(chosen) else chosen

    def kind(self, scope):
        return self.pick(*[each.field.kind for each in scope.own if each.field.kind in SCALARS])

    def name(self, column, scope):
        field = column.field
        self.note(field)
        name = field.name.upper() if self.chance(0.05) else field.name
        if not column.may_be_bare or self.chance(0.35):
            return f"{column.prefix}.{name}"
        own = [each.field for each in scope.own if each.field.name == field.name]
        outer = [each.field for each in scope.outer if each.field.name == field.name]
        is_joined = len({each.prefix for each in scope.own}) > 1
        if is_joined and any(each.is_declared for each in own):
            self.traits.add("declared name in a join")
        if scope.outer and any(each.is_declared for each in own):
            self.traits.add("declared name in a subquery")
        if any(each.is_declared for each in outer) and all(map(_may_be_undeclared, own)):
            presence = max([each.presence for each in own], default=0)
            self.traits.add({0: "outer name", 1: "inner name"}.get(presence, "name of two levels"))
        return name

    def note(self, field):
        self.traits.add(f"declared {field.kind}" if field.is_declared else "undeclared")
        if field.is_declared_late:
            self.traits.add("declared late")

    def column(self, kind, scope, *, is_own=False):
        """A field of this kind, or a constant if the scope has none."""
        columns = scope.outer if scope.outer and not is_own and self.chance(0.25) else scope.own
        found = [each for each in columns if each.field.kind == kind]
        return self.name(self.pick(*found), scope) if found else self.constant(kind)

    def constant(self, kind, *, may_be_impossible=False):
        value = self.pick(*VALUES[kind])
        if may_be_impossible and kind in TIMES and self.chance(0.15):
            self.traits.add("impossible date")
            return self._parameter("json", self.pick(*IMPOSSIBLE_DATES))
        if self._has_parameters and kind in ("DECIMAL", "DATE") and self.chance(0.1):
            self.parameters.append((kind.lower(), value))
            return f"?{len(self.parameters) - 1}"
        if kind == "DECIMAL":
            return f"'{value}'" if self.chance(0.2) else f"({value})"
        return self._parameter("json", value)

    def _parameter(self, kind, value):
        if self._has_parameters and self.chance(0.15):
            self.parameters.append((kind, value))
            return f"?{len(self.parameters) - 1}"
        return f"'{value}'" if isinstance(value, str) else f"({str(value).upper()})"

    def value(self, kind, scope, depth):
        if depth <= 0 or self.chance(0.4):
            return self.column(kind, scope)
        if self.chance(0.3):
            return self.choice(kind, scope, depth - 1)
        if self.chance(0.1) and not scope.outer:
            return f"({self._subquery(kind, scope, is_scalar=True)})"
        compute = {"STRING": self._text, "BOOL": self.condition, "DATE": self._date, "TIMESTAMP": self._time}
        return compute[kind](scope, depth - 1) if kind in compute else self._number(kind, scope, depth - 1)

    def beside(self, kind):
        """A kind whose values can stand beside those of `kind`."""
        family = NUMBERS if kind in NUMBERS else TIMES if kind in TIMES else (kind,)
        if kind in (*NUMBERS, *TIMES):
            self.traits.add("choice of numbers" if kind in NUMBERS else "choice of times")
        return self.pick(kind, *family)

    def choice(self, kind, scope, depth):
        first, other_kind = self.value(kind, scope, depth), self.beside(kind)
        is_column = self.chance(0.6)
        other = self.column(other_kind, scope) if is_column else self.constant(kind, may_be_impossible=True)
        first, other = self._dice.sample((first, other), 2) if is_column else (first, other)
        return self.pick(
            f"COALESCE({first}, {other})",
            f"COALESCE({first}, {other})",
            f"NULLIF({first}, {other})",
            lambda: f"CASE WHEN {self.condition(scope, 0)} THEN {first} ELSE {other} END",
        )

    def _number(self, kind, scope, depth):
        left = self.value(kind, scope, depth)
        if kind == "INT" and self.chance(0.3):
            return self.pick(
                lambda: f"CHAR_LENGTH({self.value('STRING', scope, depth)})",
                lambda: f"EXTRACT(MONTH FROM {self.value(self.pick(*TIMES), scope, depth)})",
                lambda: f"({self._days(scope, depth)} - {self.column('DATE', scope)})",
            )
        if self.chance(0.25):
            return self.pick(f"ABS({left})", f"ROUND({left}, 1)", f"(-{left})", f"FLOOR({left})")
        operator, other_kind = self.pick("+", "-", "*", "/"), self.pick("INT", kind)
        self.traits.add("arithmetic")
        return f"({left} {operator} {self.pick(self.column(other_kind, scope), self.constant(other_kind))})"

    def _text(self, scope, depth):
        text = self.value("STRING", scope, depth)
        return self.pick(
            f"UPPER({text})",
            lambda: f"({text} || {self.column('STRING', scope)})",
            lambda: f"CAST({self.column(self.kind(scope), scope)} AS VARCHAR)",
        )

    def _days(self, scope, depth):
        """An operand of arithmetic with days."""
        self.traits.add("days")
        return self.choice("DATE", scope, 0) if self.chance(0.6) else self.value("DATE", scope, depth)

    def _date(self, scope, depth):
        return f"({self._days(scope, depth)} {self.pick('+', '-')} 30)"

    def _time(self, scope, depth):
        return f"({self.value('TIMESTAMP', scope, depth)} + INTERVAL '{self.pick('1 day', '8 hours')}')"

    def condition(self, scope, depth):
        if depth > 0 and self.chance(0.3):
            left, right = self.condition(scope, depth - 1), self.condition(scope, depth - 1)
            return self.pick(f"({left} AND {right})", f"({left} OR {right})", f"(NOT {left} AND {right})")
        kind = self.kind(scope)
        value = self.value(kind, scope, depth - 1)
        if depth > 0 and not scope.outer and self.chance(0.35):
            query = self._subquery(kind, scope, is_scalar=False)
            return self.pick(f"({value} IN ({query}))", f"({value} NOT IN ({query}))", f"EXISTS ({query})")

        def constant():
            return self.constant(kind, may_be_impossible=True)

        return self.pick(
            lambda: f"({value} {self.pick('=', '<>')} {constant()})",
            lambda: f"({value} {self.pick('=', '<>')} {constant()})",
            lambda: f"({value} {self._order()} {constant()})",
            lambda: f"({value} {self.pick('=', '<>', '<')} {self.column(kind, scope)})",
            lambda: f"({value} {self._order('BETWEEN')} {constant()} AND {constant()})",
            lambda: f"({value} {self.pick('IN', 'NOT IN')} ({constant()}, {constant()}))",
            lambda: f"({value} IS {self.pick('NULL', 'NOT NULL')})",
            lambda: f"({self.column('STRING', scope)} LIKE '{self.pick('B%', '%n', '_')}')",
        )

    def _order(self, operator=None):
        self.traits.add("order")
        return operator or self.pick("<", "<=", ">", ">=")


def _may_be_undeclared(field):
    return not field.is_declared or field.is_declared_late
