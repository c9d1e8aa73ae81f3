"""Random statements in the shapes that the planner rewrites, over the tables of keyed_tables.py.

`«x¦y»` is x in PartiQL and y in PostgreSQL's dialect. `⟦t⟧` is a table that may be read as of the past, and
`⟨7⟩` is a number that may become a parameter.
"""

# ruff: noqa: S608

from itertools import count
from typing import NamedTuple

from tests.query.keyed_tables import IDS, PARENTS, ROWS
from tests.query.typed_expressions import Column, Expressions, Scope
from tests.query.typed_tables import FIELDS, kind_of


class Shaped(NamedTuple):
    text: str
    is_sorted: bool
    tied_by: list
    """The places of the sort keys among the columns, if different rows can tie. Otherwise empty."""
    may_fail: bool
    reads_history: bool


class Source(NamedTuple):
    """A FROM clause. Rows that agree in the columns `unique` are equal."""

    text: str
    columns: list
    unique: list

    def of_kind(self, kind):
        return [each for each in self.columns if each.kind == kind]


def name(column):
    return f"{column.table}.{column.name}"


def names(columns):
    return ", ".join(map(name, columns))


class Shapes:
    """Writes one statement. `keys` are the primary keys, and `moments` some (block, time) of the past."""

    def __init__(self, dice, keys, moments):
        self.dice, self.keys, self.moments = dice, keys, moments
        self.write = Expressions(dice, None)
        self.write.is_repeatable = True
        self.pick, self._numbers, self._named = self.write.pick, count(1), []
        self._is_sorted = self._may_fail = self._reads_history = False
        self._tied_by = []

    def statement(self):
        shapes = [
            *[self.page, self.joined_page, self.derived_page] * 3,
            *[self.semi_join, self.tuples, self.change, self.admin_page, self.children] * 2,
            *[self.exists, self.ends, self.union_page, self.grouped_page, self.values_join, self.history],
        ]
        text = self.pick(*shapes)
        start = f"WITH {', '.join(self._named)} " if self._named else ""
        return Shaped(start + text, self._is_sorted, self._tied_by, self._may_fail, self._reads_history)

    def chance(self, probability):
        return self.dice.random() < probability

    # Sources.

    def table(self, table=None, *, is_target=False):
        table = table or self.pick(*"abbc")
        alias = f"{table}{next(self._numbers)}"
        columns = [Column(alias, each, kind_of(kind), True) for each, kind in FIELDS[table].items()]
        unique = [each for key in self.keys[table] for each in columns if each.name == key]
        return Source(f"{table if is_target else f'⟦{table}⟧'} AS {alias}", columns, unique)

    def family(self, **options):
        """A child table, its parent, and a condition that usually follows the foreign key."""
        table = self.pick(*"bbc")
        child, parent = self.table(table, **options), self.table("a")
        link = f"{child.columns[0].table}.{PARENTS[table]}", name(parent.columns[self.chance(0.15)])
        return child, parent, " = ".join(self.dice.sample(link, 2))

    def link(self, one, other):
        """An equality of two sources."""
        pairs = [(left, right) for left in one.columns for right in other.of_kind(left.kind)]
        numbers = [each for each in pairs if each[0].kind == "INT"]
        return " = ".join(map(name, self.dice.choice(numbers if self.chance(0.8) else pairs)))

    def join(self, left, right, condition):
        kind = self.pick(*["JOIN", "LEFT JOIN"] * 5, "RIGHT JOIN", "FULL JOIN")
        if self.chance(0.2):
            condition += f" AND {self.term(self.pick(left, right))}"
        text = f"{left.text} {kind} {right.text} ON {condition}"
        return Source(text, left.columns + right.columns, left.unique + right.unique)

    def joined(self):
        child, parent, condition = self.family()
        source = self.join(*self.pick((child, parent), (child, parent), (parent, child)), condition)
        if self.chance(0.25):
            third = self.table(self.pick(*"aac"))
            source = self.join(source, third, self.link(source, third))
        return source

    def derived(self, depth=1):
        """A subquery in FROM or WITH. Its first column is a number."""
        source = self.pick(*[self.table] * 4, self.joined, lambda: self.derived(0) if depth else self.table())
        where, alias = self.where(source, 0, 0, 1), f"x{next(self._numbers)}"
        shown = [source.of_kind("INT")[0], *self.dice.choices(source.columns, k=2)]
        items, kinds, rest = [*map(name, shown)], [each.kind for each in shown], ""
        form = self.pick(*["plain"] * 4, "star", "computed", "grouped", "union", "distinct", "page", "window")
        if form == "star" and len({each.table for each in source.columns}) == 1:
            columns, unique = ([each._replace(table=alias) for each in part] for part in source[1:])
            return Source(self.enclosed(f"SELECT * FROM {source.text}{where}", alias), columns, unique)
        if form == "computed":
            number = name(self.dice.choice(source.of_kind("INT")))
            items[2] = self.pick("1", f"COALESCE({number}, 0)", f"{number} + 1", lambda: self.failing(source))
            kinds[2] = "INT"
        elif form == "grouped":
            items[2], kinds[2], rest = "COUNT(*)", "INT", f" GROUP BY {names(dict.fromkeys(shown[:2]))}"
        elif form == "window":
            items[2], kinds[2] = f"COUNT(*) OVER (PARTITION BY {items[1]})", "INT"
        elif form == "page":
            rest = f" ORDER BY {self.order(shown[1:2], source.unique)}{self.limit()}"
        query = f"SELECT {'DISTINCT ' * (form == 'distinct')}{_listed(items)} FROM {source.text}{where}{rest}"
        if form == "union":
            query += f" {self.pick(*['UNION ALL'] * 4, 'UNION', 'EXCEPT')} {self.arm(kinds)}"
        columns = [Column(alias, f"c{place}", kind) for place, kind in enumerate(kinds)]
        return Source(self.enclosed(query, alias), columns, columns)

    def enclosed(self, query, alias):
        if self.chance(0.6):
            return f"({query}) AS {alias}"
        self._named.append(f"{alias} AS ({query})")
        return alias

    def arm(self, kinds):
        """A query with columns of these types, for a set operator."""
        fitting = [each for each in FIELDS if {*kinds} <= {*map(kind_of, FIELDS[each].values())}]
        source = self.table(self.dice.choice(fitting or [*FIELDS]))
        items = [self.write.column(each, _scope(source)) for each in kinds]
        if kinds[0] == "INT" and self.chance(0.7):
            items[0] = name(source.columns[0])
        return f"SELECT {_listed(items)} FROM {source.text}{self.where(source, 0, 0, 1)}"

    def values(self):
        alias = f"v{next(self._numbers)}"
        numbers = self.dice.sample(range(12), self.pick(1, 2, 3))
        rows = [f"({each}, {self.dice.randrange(4)})" for each in numbers + ["NULL"] * self.chance(0.2)]
        columns = [Column(alias, each, "INT") for each in ("k", "w")]
        return Source(f"(VALUES {', '.join(rows)}) AS {alias} (k, w)", columns, columns)

    # Clauses.

    def constant(self, column):
        if self.chance(0.03):
            return "NULL"
        if column.kind == "INT":
            return f"⟨{self.dice.randrange(ROWS['c'] if column.name in IDS.values() else 8)}⟩"
        return self.write.quoted(column.kind)

    def failing(self, source):
        """A number whose evaluation fails for some rows. A statement has one such expression at most."""
        number = name(self.dice.choice(source.of_kind("INT")))
        if self._may_fail:
            return number
        self._may_fail = True
        casts = [f"CAST({name(each)} AS INT)" for each in source.of_kind("STRING")]
        return self.pick(f"(12 % ({number} - {self.dice.randrange(8)}))", *casts[:1])

    def term(self, source):
        column = self.dice.choice(source.of_kind("INT") if self.chance(0.3) else source.columns)
        left, right = name(column), lambda: self.constant(column)
        return self.pick(
            *[lambda: f"{left} = {right()}"] * 5,
            *[lambda: f"{left} {self.pick('<', '<=', '>', '>=', '<>')} {right()}"] * 5,
            lambda: f"{left} BETWEEN {right()} AND {right()}",
            lambda: f"{left} IN ({right()}, {right()}, {right()})",
            lambda: f"{left} IS {self.pick('', 'NOT ')}NULL",
            lambda: f"({left} = {right()} OR {self.term(source)})",
            lambda: f"{self.failing(source)} < 3",
            *[lambda: self.write.condition(_scope(source), 1)] * 2,
        )

    def where(self, source, *counts, also=()):
        terms = [*also, *(self.term(source) for _ in range(self.pick(*counts)))]
        self.dice.shuffle(terms)
        return f" WHERE {' AND '.join(terms)}" if terms else ""

    def order(self, first, unique):
        way = self.pick("", " DESC")
        ways = [way] * 8 + ["", " DESC", " NULLS FIRST", " DESC NULLS LAST"]
        return ", ".join(name(each) + self.pick(*ways) for each in dict.fromkeys(first + unique))

    def limit(self):
        return (
            f" LIMIT ⟨{self.pick(0, 1, 1, 2, 2, 3, 3, 3, 5, 5, 8, 40)}⟩{self.pick('', '', '', ' OFFSET ⟨2⟩')}"
        )

    def select(self, source, where, first=None):
        """A query that is usually a page, sorted by `first` and then by the unique columns."""
        first = first or self.dice.sample(source.columns, self.pick(0, 1, 1, 1, 1, 2))
        has_ties, shown = bool(first) and self.chance(0.35), self.dice.sample(source.columns, 2)
        items = [*map(name, dict.fromkeys(source.unique + shown + first * has_ties))]
        if self.chance(0.06):
            items.append(self.failing(source))
        text = f"SELECT {_listed(items)} FROM {source.text}{where}"
        if self.chance(0.2):
            return text
        self._is_sorted, self._tied_by = True, [items.index(name(each)) for each in first * has_ties]
        order = self.order(first, [] if has_ties else source.unique)
        return f"{text} ORDER BY {order}{self.limit() if self.chance(0.9) else ''}"

    # Statements.

    def page(self):
        source = self.table()
        return self.select(source, self.where(source, 0, 1, 1, 2))

    def ends(self):
        source = self.table()
        column = self.dice.choice([each for each in source.columns if each.kind != "BOOL"])
        items = [f"{each}({name(column)})" for each in self.dice.sample(("MIN", "MAX"), 2)]
        items += self.pick([], [], [f"MAX({name(source.columns[0])})"], ["COUNT(*)"])
        return f"SELECT {_listed(items)} FROM {source.text}{self.where(source, 0, 0, 1)}"

    def joined_page(self):
        source = self.joined()
        first = [self.dice.choice(source.columns[:7])] if self.chance(0.6) else None
        return self.select(source, self.where(source, 0, 0, 1, 1, 2), first)

    def admin_page(self):
        """A page of a table with its parent, filtered and sorted by that table alone."""
        child, parent, condition = self.family()
        joined = f"{child.text} {self.pick('JOIN', 'LEFT JOIN')} {parent.text} ON {condition}"
        source = Source(joined, child.columns + parent.columns, child.unique + parent.unique)
        if name(parent.columns[0]) in condition.split():
            source = source._replace(unique=child.unique)
        return self.select(source, self.where(child, 0, 0, 1), [self.dice.choice(child.columns[2:])])

    def children(self):
        """A few parents with their children, which a wide condition filters. Ties show the join's order."""
        child, parent, _ = self.family()
        wide = child.columns[1]  # Of two indexes, the planner prefers the earlier one.
        values = range(ROWS["a"]) if wide.kind == "INT" else [self.constant(wide) for _ in range(12)]
        pairs = [(one, other) for one in child.columns[2:] for other in parent.of_kind(one.kind)]
        link = " = ".join(map(name, self.dice.choice(pairs)))
        source = self.join(parent, child, f"{link} AND {name(wide)} IN ({', '.join(map(str, values))})")
        few = f"{name(parent.columns[0])} IN (⟨{self.dice.randrange(4)}⟩, ⟨{self.dice.randrange(4, 9)}⟩)"
        self._is_sorted, self._tied_by = True, [0]
        return (
            f"SELECT {_listed(map(name, source.unique))} FROM {source.text}"
            f"{self.where(source, 0, 0, 1, also=[few])} ORDER BY {name(parent.columns[0])}"
            f"{self.pick('', ' DESC')}{self.limit() if self.chance(0.7) else ''}"
        )

    def derived_page(self):
        source = self.derived()
        if self.chance(0.35):
            is_named = " " not in source.text and self.chance(0.3)
            other = _renamed(source, f"y{next(self._numbers)}") if is_named else self.table()
            source = self.join(*self.dice.sample([source, other], 2), self.link(source, other))
        return self.select(source, self.where(source, 0, 1, 1, 2))

    def union_page(self):
        kinds = ["INT", self.pick("INT", "STRING", "DATE")]
        arms = " UNION ALL ".join(self.arm(kinds) for _ in range(self.pick(2, 2, 3)))
        places = self.pick([0, 1], [0, 1], [1, 0], [0], [1])
        self._is_sorted, self._tied_by = True, places if len(places) == 1 else []
        keys = [f"c{each}" for each in places]
        return f"{arms} ORDER BY {', '.join(each + self.pick('', ' DESC') for each in keys)}{self.limit()}"

    def grouped_page(self):
        child, parent, condition = self.family()
        source, keys = (
            self.join(parent, child, condition),
            parent.unique + parent.columns[4:5] * self.chance(0.5),
        )
        totals = [f"COUNT({name(child.columns[0])})", self.pick("COUNT(*)", f"SUM({name(child.columns[2])})")]
        having = f" HAVING {totals[0]} > ⟨{self.pick(0, 2)}⟩" if self.chance(0.25) else ""
        order = self.pick("", "", "", "", f"{totals[0]}, ", f"{totals[1]}, ") + self.order([], parent.unique)
        self._is_sorted = True
        return (
            f"SELECT {_listed([*map(name, keys), *totals])} FROM {source.text}{self.where(source, 0, 0, 1)} "
            f"GROUP BY {names(keys)}{having} ORDER BY {order}{self.limit()}"
        )

    def exists(self):
        source = self.pick(self.table, self.table, self.joined, self.derived)
        rest, first = f"FROM {source.text}{self.where(source, 0, 1, 1)}", name(source.columns[0])
        items = "1", first, "COUNT(*)", f"DISTINCT {first}", lambda: self.failing(source)
        return "SELECT " + self.pick(
            *[lambda: f"EXISTS (SELECT {self.pick(*items)} {rest}{self.pick('', '', self.limit)}) AS c0"] * 3,
            lambda: f"(SELECT {first} {rest} ORDER BY {self.order([], source.unique)} LIMIT 1) AS c0",
        )

    def related(self, outer, inner, condition):
        """A condition of `outer` with a subquery."""
        negated = self.pick("", "", "", "NOT ")
        if self.chance(0.8):
            where = self.where(inner, 0, 1, 1, also=[condition] * self.chance(0.9))
            end = self.pick("", "", "", " LIMIT 1", self.limit)
            return f"{negated}EXISTS (SELECT {self.pick('1', '*')} FROM {inner.text}{where}{end})"
        left, right = self.link(outer, inner).split(" = ")
        return f"{left} {negated}IN (SELECT {right} FROM {inner.text}{self.where(inner, 0, 1)})"

    def semi_join(self):
        child, parent, condition = self.family()
        outer, inner = self.pick((child, parent), (child, parent), (parent, child))
        test = self.related(outer, inner, condition)
        test = self.pick(*[test] * 5, lambda: f"({test} OR {self.term(outer)})")
        return self.select(outer, self.where(outer, 0, 0, 1, also=[test]))

    def values_join(self):
        source, values = self.table(), self.values()
        condition = f"{name(self.dice.choice(source.of_kind('INT')))} = {name(values.columns[0])}"
        source = self.join(*self.dice.sample([source, values], 2), condition)
        return self.select(source, self.where(source, 0, 0, 1))

    def tuple_test(self, source):
        columns = source.unique if len(source.unique) > 1 and self.chance(0.7) else None
        columns = columns or [self.dice.choice(source.columns[1:]), source.columns[self.chance(0.3)]]

        def row():
            return f"({', '.join(map(self.constant, columns))})"

        def equalities(some):
            return " AND ".join(f"{name(each)} = {self.constant(each)}" for each in some)

        def several(write, separator):
            return separator.join(write() for _ in range(self.pick(1, 3, 12)))

        operator, last = self.pick("<", "<=", ">", ">="), columns[-1]
        return columns, self.pick(
            *[lambda: f"({names(columns)}) {self.pick('', '', '', 'NOT ')}IN ({several(row, ', ')})"] * 2,
            lambda: f"({several(lambda: f'({equalities(columns)})', ' OR ')})",
            *[lambda: f"({names(columns)}) {operator} {row()}"] * 2,
            lambda: f"{equalities(columns[:-1])} AND {name(last)} {operator} {self.constant(last)}",
            lambda: equalities(columns[:1]),
        )

    def tuples(self):
        source = self.table(self.pick(*"bc"))
        columns, test = self.tuple_test(source)
        return self.select(source, self.where(source, 0, 0, 1, also=[test]), self.pick(columns, None))

    def change(self):
        target, other, condition = self.family(is_target=True)
        table, _, alias = target.text.split()
        form = self.pick("join", "join", "values", "related", "tuples", "insert")
        if form == "insert":
            absent = f"NOT EXISTS (SELECT 1 FROM {other.text}{self.where(other, 1, 2)})"
            source = self.pick("", " FROM (VALUES (1)) AS v (k)")
            return f"INSERT INTO a (no, n) SELECT 99 AS no, 1 AS n{source} WHERE {absent} RETURNING no, n"
        if form == "values":
            other = self.values()
            condition = f"{name(target.columns[0])} = {name(other.columns[0])}"
        if form in ("join", "values"):
            both = Source("", target.columns + other.columns, [])
            where = self.where(self.pick(other, both), 0, 1, 1, also=[condition])
            joined, value = other.text, name(other.columns[1]) if form == "values" else "3"
        else:
            test = self.related(target, other, condition) if form == "related" else self.tuple_test(target)[1]
            where, joined, value = self.where(target, 0, 0, 1, also=[test]), "", "3"
        returning = f" RETURNING {alias}.{IDS[table]}, {alias}.amt"
        if self.chance(0.3):
            return f"DELETE FROM {target.text}{joined and ' USING '}{joined}{where}{returning}"
        return f"UPDATE {target.text} SET amt = {value}{joined and ' FROM '}{joined}{where}{returning}"

    def history(self):
        self._reads_history, table = True, self.pick(*"abbc")
        block = 'h.«blockAddress.sequenceNo¦"blockAddress"."sequenceNo"»'
        time, field = 'h.metadata.«txTime¦"txTime"»', f"h.data.{IDS[table]}"

        def term():
            (seq, at), operator = self.dice.choice(self.moments), self.pick("<", "<=", "=", ">", ">", ">=")
            by_block, by_time = f"{block} {operator} ⟨{seq}⟩", f"{time} {operator} «TIMESTAMP ¦»'{at}'"
            return self.pick(by_block, by_block, by_time, by_time, f"{field} > 3", "h.metadata.version > 0")

        terms = [term() for _ in range(self.pick(0, 1, 1, 2))]
        since = self.pick("", "", "", f", '{self.dice.choice(self.moments)[1]}'")
        items = _listed(["h.metadata.id", "h.metadata.version", block, field])
        text = (
            f"SELECT {items} FROM history({table}{since}) AS h{' WHERE ' * bool(terms)}{' AND '.join(terms)}"
        )
        if self.chance(0.3):
            return text
        self._is_sorted, self._tied_by = True, [2]  # Times ascend with the blocks.
        order = f"{self.pick(block, time)}{self.pick('', ' DESC', ' DESC')}{self.pick('', ', h.metadata.id')}"
        return f"{text} ORDER BY {order}{self.limit()}"


def _listed(items):
    return ", ".join(f"{each} AS c{place}" for place, each in enumerate(items))


def _scope(source):
    """A scope in which every name needs its table, as other sources may have the same names."""
    return Scope(((*source.columns, *source.columns),), tuple(source.columns))


def _renamed(source, alias):
    """A second use of a query in WITH."""
    return Source(
        f"{source.text} AS {alias}", *([each._replace(table=alias) for each in part] for part in source[1:])
    )
