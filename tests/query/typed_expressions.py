"""Random expressions of a given type, for Stele and for PostgreSQL.

`«x¦y»` in a text means x for Stele and y for PostgreSQL. These pairs are the deliberate differences, and
the spellings of types and parameters.
"""

from typing import NamedTuple

from tests.query.typed_tables import FIELDS, PYTHON_TYPES, VALUES, kind_of

KINDS = tuple(VALUES)
IN_POSTGRES = {"STRING": "TEXT", "FLOAT": "FLOAT8", "TIMESTAMP": "TIMESTAMPTZ"}
AS_FLOAT = "«¦::FLOAT8»"
"""Stele divides integers as floats, reads 1.5 as a float, and rounds halves to even as for floats."""

_NARROWER = {"FLOAT": "INT", "DECIMAL": "INT", "TIMESTAMP": "DATE"}
_COMPARABLE = {"INT": "DECIMAL", "DECIMAL": "FLOAT", "FLOAT": "DECIMAL", "DATE": "TIMESTAMP"}


class Column(NamedTuple):
    """A column of a table; without `table`, `name` is an aggregate, a window or a grouped expression."""

    table: str | None
    name: str
    kind: str
    is_stored: bool = False


class Scope(NamedTuple):
    """`levels` has the columns of each FROM, innermost first. Expressions use `own` and `outer`."""

    levels: tuple = ()
    own: tuple = ()
    outer: tuple = ()

    def nested(self, columns):
        outer = tuple(each for each in self.own + self.outer if each.table)
        return Scope((tuple(columns), *self.levels), tuple(columns), outer)

    def is_resolved(self, column):
        """Whether the name without its table means this column."""
        named = ([each for each in level if each.name == column.name] for level in self.levels)
        return next(filter(None, named)) == [column]


def spelled(kind):
    return f"«{kind}¦{IN_POSTGRES.get(kind, kind)}»"


class Expressions:
    """`subquery(kind, scope, depth, is_scalar)` writes a query with one column."""

    def __init__(self, dice, subquery):
        self.dice = dice
        self.subquery = subquery
        self.parameters = []
        self.is_repeatable = False
        """Omit parameters and subqueries, so that two copies of a text are the same expression."""

    def pick(self, *choices):
        """One of the choices. Only the chosen function is called."""
        chosen = self.dice.choice(choices)
        return chosen() if callable(chosen) else chosen

    def kind(self, scope):
        return self.dice.choice(scope.own).kind

    def name(self, column, scope):
        is_bare = column.table is None or (scope.is_resolved(column) and self.dice.random() < 0.85)
        return column.name if is_bare else f"{column.table}.{column.name}"

    def column(self, kind, scope):
        """A column, or another value of this type if the scope has none."""
        own, outer = ([each for each in part if each.kind == kind] for part in (scope.own, scope.outer))
        if found := (outer if outer and self.dice.random() < 0.3 else own or outer):
            return self.name(self.dice.choice(found), scope)
        if kind == "DECIMAL":  # Stele has no literal of this type.
            table = self.dice.choice([*FIELDS])
            names = [name for name, each in FIELDS[table].items() if kind_of(each) == kind]
            return f"(SELECT MAX({self.dice.choice(names)}) FROM {table})"  # noqa: S608
        if kind == "TIMESTAMP":  # A literal keeps its offset in Stele, so this one is in UTC.
            return f"{spelled(kind)} '2026-01-31T10:00:00Z'"
        literal = self.literal(kind)
        return f"CAST({literal} AS {spelled(kind)})" if kind == "STRING" else literal

    def literal(self, kind):
        value = self.dice.choice(VALUES[kind])
        match kind:
            case "STRING":
                return f"'{value}'"
            case "TIMESTAMP" if not value.endswith("Z"):  # It would keep its offset, and so its day.
                return f"{spelled(kind)} '{VALUES[kind][0]}'"
            case "DATE" | "TIMESTAMP":
                return f"{spelled(kind)} '{value}'"
            case "DECIMAL":  # A literal has no scale in Stele, so it has no zeros at its end.
                value = f"{float(value):g}"
        text = f"({value})" if str(value).startswith("-") else str(value).upper()
        return text + AS_FLOAT if kind == "FLOAT" else text

    def quoted(self, kind):
        """A constant that takes its neighbour's type. Beside INT, FLOAT and BOOL, it would stay a text."""
        if kind not in PYTHON_TYPES:
            return self.literal(kind)
        others = ("2026-01-31", "2026-01-31 10:00:00", "2026-01-31 11:00+01") if kind == "TIMESTAMP" else ()
        text = self.dice.choice(VALUES[kind] + others)
        # The constant keeps its offset, so write this instant with an offset that has its day in UTC.
        return f"'{text}'".replace("2026-02-01T00:30:00.5+01:00", "2026-01-31T22:30:00.5-01:00")

    def parameter(self, kind, *, is_compared):
        if self.is_repeatable:
            return self.quoted(kind)
        # The type of a result column cannot depend on the decimals of a parameter.
        whole = {"DECIMAL": ("0", "9"), "FLOAT": (1, 7)}
        text = self.dice.choice(VALUES[kind] if is_compared else whole.get(kind, VALUES[kind]))
        is_typed = kind in PYTHON_TYPES and self.dice.random() < 0.7
        self.parameters.append((text, kind.lower() if is_typed else None))
        return f"«?{len(self.parameters) - 1}¦'{text}'::{IN_POSTGRES.get(kind, kind)}»"

    def neighbour(self, kind, scope, depth, *, is_compared=False):
        """An operand that stands beside a value of this type."""
        other = _COMPARABLE if is_compared and self.dice.random() < 0.5 else _NARROWER
        if self.dice.random() < 0.03:
            return "NULL"
        return self.pick(
            *[lambda: self.quoted(kind)] * 3,
            *[lambda: self.value(kind, scope, depth)] * 3,
            lambda: self.literal(kind),
            lambda: self.parameter(kind, is_compared=is_compared),
            lambda: self.value(other.get(kind, kind), scope, depth),
        )

    def value(self, kind, scope, depth):
        """An expression whose type does not depend on its neighbours."""
        if depth <= 0 or self.dice.random() < 0.3:
            return self.column(kind, scope)
        if self.dice.random() < 0.5:
            return self._choice(kind, scope, depth - 1)
        if kind == "BOOL":
            return f"({self.condition(scope, depth - 1)})"
        computed = {"INT": self._int, "STRING": self._string, "DATE": self._date, "TIMESTAMP": self._time}
        return computed[kind](scope, depth - 1) if kind in computed else self._number(kind, scope, depth - 1)

    def _choice(self, kind, scope, depth):
        """An expression that returns one of its operands."""
        if not self.is_repeatable and self.dice.random() < 0.15:
            return f"({self.subquery(kind, scope, depth, True)})"
        operands = [self.value(kind, scope, depth), self.neighbour(kind, scope, depth)]
        if self.dice.random() < 0.15:
            return f"NULLIF({', '.join(operands)})"
        if self.dice.random() < 0.2:
            operands.append(self.neighbour(kind, scope, 0))
        self.dice.shuffle(operands)
        if self.dice.random() < 0.6:
            return f"{self.pick('COALESCE', 'COALESCE', 'GREATEST', 'LEAST')}({', '.join(operands)})"
        otherwise = f" ELSE {operands.pop()}" if self.dice.random() < 0.8 else ""
        if self.dice.random() < 0.7:
            subject, tests = "", [self.condition(scope, depth) for _ in operands]
        else:
            tested = self.kind(scope)
            subject, tests = f" {self.column(tested, scope)}", [self.quoted(tested) for _ in operands]
        branches = "".join(f" WHEN {test} THEN {each}" for test, each in zip(tests, operands, strict=True))
        return f"CASE{subject}{branches}{otherwise} END"

    def _arithmetic(self, kind, scope, depth):
        other = self.pick(
            lambda: self.literal(kind), lambda: self.value(self.pick(kind, "INT"), scope, depth)
        )
        operands = self.dice.sample([self.value(kind, scope, depth), other], 2)
        return f"({operands[0]} {self.pick(*'+-*')} {operands[1]})"

    def _int(self, scope, depth):
        def of(*kinds):
            return self.value(self.pick(*kinds), scope, depth)

        return self.pick(
            *[lambda: self._arithmetic("INT", scope, depth)] * 3,
            lambda: f"({self.pick('ABS', '-')}({of('INT')}))",
            lambda: f"({of('INT')} % {self.pick(2, 3)})",
            lambda: f"CHAR_LENGTH({of('STRING')})",
            lambda: f"CAST({of('DECIMAL', 'FLOAT')}{AS_FLOAT} AS INT)",
            lambda: f"EXTRACT({self.pick('YEAR', 'MONTH', 'DAY')} FROM {of('DATE')})",
            lambda: f"EXTRACT({self.pick('YEAR', 'MONTH', 'DAY')} FROM {self.column('TIMESTAMP', scope)})",
            lambda: f"({of('DATE')} - {of('DATE')})",
        )

    def _number(self, kind, scope, depth):
        def of(*kinds):
            return self.value(self.pick(*kinds), scope, depth)

        if self.dice.random() < 0.5:
            return self._arithmetic(kind, scope, depth)
        if self.dice.random() < 0.3:
            return f"({self.pick('ABS', '-', 'FLOOR', 'CEIL')}({of(kind)}))"
        if kind == "FLOAT":
            return self.pick(
                lambda: f"({of('INT', 'FLOAT')}{AS_FLOAT} / {self.pick(2, 4)})",
                lambda: f"CAST({of('INT')} AS FLOAT)",
            )
        scale = self.dice.randint(0, 3)
        return self.pick(
            lambda: f"ROUND({of(kind)}, {scale})",
            lambda: f"CAST({of(kind)} AS DECIMAL(30, {scale}))",
            lambda: f"ROUND({of(kind)} / NULLIF({of(kind, 'INT')}, 0), {scale})",
        )

    def _string(self, scope, depth):
        def of(*kinds):
            return self.value(self.pick(*kinds), scope, depth)

        return self.pick(
            lambda: f"({of('STRING')} || {self.neighbour('STRING', scope, depth)})",
            lambda: f"{self.pick('TRIM', 'LOWER')}({of('STRING')})",
            lambda: f"SUBSTRING({of('STRING')} FROM {self.pick(1, 2)} FOR {self.pick(1, 2)})",
            lambda: f"CAST({of('INT', 'BOOL', 'DATE')} AS {spelled('STRING')})",
            *[lambda: f"CAST({self._scaled(scope, depth + 1)} AS {spelled('STRING')})"] * 2,
        )

    def _scaled(self, scope, depth):
        """A decimal with a definite scale. SQL leaves open whether MAX or DISTINCT keeps 1.5 or 1.50."""
        stored = [each for each in scope.own + scope.outer if each.kind == "DECIMAL" and each.is_stored]
        if not stored or self.dice.random() < 0.15:
            return f"ROUND({self.value('DECIMAL', scope, depth - 1)}, {self.dice.randint(0, 3)})"
        if depth <= 0 or self.dice.random() < 0.3:
            return self.name(self.dice.choice(stored), scope)
        first = self._scaled(scope, depth - 1)
        other = self.pick(lambda: self._scaled(scope, depth - 1), self.literal("DECIMAL"))
        return self.pick(
            f"({first} {self.pick(*'+-*')} {other})",
            f"COALESCE({first}, {self.pick(other, self.quoted('DECIMAL'))})",
        )

    def _date(self, scope, depth):
        return self.pick(
            lambda: f"({self.value('DATE', scope, depth)} {self.pick(*'+-')} {self.pick(1, 28)})",
            lambda: f"CAST({self.column('TIMESTAMP', scope)} AS DATE)",
        )

    def _time(self, scope, depth):
        start = self.value(self.pick("TIMESTAMP", "DATE"), scope, depth)
        interval = self.pick("'10 hours'", "'30 minutes'", "'1' DAY", "'1' MONTH", "'1' YEAR")
        moved = f"({start} {self.pick(*'+-')} INTERVAL {interval})«¦::TIMESTAMPTZ»"
        return self.pick(moved, moved, f"CAST({start} AS {spelled('TIMESTAMP')})")

    def quotient(self, scope):
        dividend, divisor = (self.pick("INT", "DECIMAL") for _ in range(2))
        as_float = AS_FLOAT if dividend == divisor == "INT" else ""
        below = self.pick("NULLIF({}, 0)", "NULLIF({}, 0)", "{}").format(self.column(divisor, scope))
        return f"{self.value(dividend, scope, 1)}{as_float} / {below}"

    def condition(self, scope, depth):
        kind, negated = self.kind(scope), self.pick("", "", "NOT ")

        def left():
            return self.value(kind, scope, depth)

        def right():
            return self.neighbour(kind, scope, depth - 1, is_compared=True)

        def compared():
            operator = self.pick("=", "<>", "<>", "<", "<=", ">", ">=", f"IS {negated}DISTINCT FROM")
            one, other = left(), right()
            if one.rpartition(".")[2] == other.rpartition(".")[2] and self.dice.random() < 0.7:
                other = self.quoted(kind)  # Few rows pass a comparison of a column with itself.
            return f" {operator} ".join(self.dice.sample([one, other], 2))

        def inner():
            return self.condition(scope, depth - 1)

        choices = [
            *[compared] * 5,
            lambda: f"{left()} {negated}BETWEEN {right()} AND {right()}",
            lambda: f"{left()} {negated}IN ({', '.join(right() for _ in range(self.dice.randint(1, 3)))})",
            lambda: f"{left()} IS {self.pick('', 'NOT ')}NULL",
            lambda: self.pick(
                f"{self.value('STRING', scope, depth)} {negated}LIKE '{self.pick('%0%', '_', 'a%')}'",
                negated + self.column("BOOL", scope),
            ),
        ]
        if depth > 0:
            choices += [lambda: f"{negated}({inner()} {self.pick('AND', 'OR', 'OR')} {inner()})"] * 3
        if depth > 0 and not self.is_repeatable:
            choices += [
                lambda: f"{negated}EXISTS ({self.subquery(None, scope, depth - 1, False)})",
                lambda: f"{left()} {negated}IN ({self.subquery(kind, scope, depth - 1, False)})",
                lambda: f"{left()} {self.pick(*'=<>')} ({self.subquery(kind, scope, depth - 1, True)})",
            ]
        return self.pick(*choices)
