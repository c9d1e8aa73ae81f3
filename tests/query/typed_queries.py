"""Random queries over the tables of typed_tables.py, whose answers SQL fixes."""

# ruff: noqa: S608

import re
from itertools import count
from typing import NamedTuple

from stele.query.values.parameters import values_of
from tests.query.typed_expressions import KINDS, Column, Expressions, Scope
from tests.query.typed_tables import FIELDS, kind_of

_PAIR = re.compile("«(.*?)¦(.*?)»")
_KEYS = {next(iter(fields)) for fields in FIELDS.values()}
_USES_OF_W_MAX = 2
"""w may join three tables, and a product of nine tables does not fit in memory."""


class Statement(NamedTuple):
    text: str
    parameters: list
    for_postgres: str
    columns: list
    is_ordered: bool
    ends_with_quotient: bool
    """The digits of the last column depend on the database."""


def statement(dice):
    """A query with the columns c0, c1, …."""
    queries = _Queries(dice)
    text, columns, is_ordered, ends_with_quotient = queries.outermost()
    ours = _PAIR.sub(r"\1", text)
    given = [queries.write.parameters[int(each)] for each in re.findall(r"\?(\d+)", ours)]
    types = {str(place): kind for place, (_, kind) in enumerate(given) if kind}
    parameters = values_of([value for value, _ in given], types or None)
    ours = re.sub(r"\?\d+", "?", ours)
    return Statement(ours, parameters, _PAIR.sub(r"\2", text), columns, is_ordered, ends_with_quotient)


class _Queries:
    def __init__(self, dice):
        self.dice = dice
        self.write = Expressions(dice, self.subquery)
        self.pick = self.write.pick
        self.numbers, self.uses_of_w = count(1), count(1)
        self.tables = {
            table: [Column(table, name, kind_of(each), True) for name, each in fields.items()]
            for table, fields in FIELDS.items()
        }

    def chance(self, probability):
        return self.dice.random() < probability

    def kinds(self):
        return self.dice.choices((*KINDS, "DECIMAL", "DECIMAL", "DATE"), k=self.pick(1, 1, 2, 3))

    def outermost(self):
        depth, start = self.pick(0, 1, 1, 1, 2, 2, 3), ""
        if self.chance(0.1):
            head, query, columns = self.derived("w", Scope(), depth - 1)
            self.tables["w"], start = columns, f"WITH {head} AS ({query}) "
        kinds = self.kinds()
        names = [f"c{place}" for place in range(len(kinds) + 1)]
        if self.chance(0.08):
            return start + self.select([*kinds, "QUOTIENT"], names, Scope(), depth), names, False, True
        text = start + self.query(kinds, names[:-1], Scope(), depth)
        is_ordered = self.chance(0.3)
        return text + (self.order(names[:-1]) if is_ordered else ""), names[:-1], is_ordered, False

    def direction(self):
        return self.pick("", "", " DESC") + self.pick("", "", " NULLS FIRST", " NULLS LAST")

    def order(self, names):
        """Sort by all columns, so that only equal rows tie."""
        keys = [f"{self.pick(name, place)}{self.direction()}" for place, name in enumerate(names, 1)]
        self.dice.shuffle(keys)
        return f" ORDER BY {', '.join(keys)}{self.pick('', '', ' LIMIT 3', ' LIMIT 4 OFFSET 1')}"

    def query(self, kinds, names, outer, depth):
        if self.chance(0.85):
            return self.select(kinds, names, outer, depth, is_distinct=self.chance(0.15))
        arms = [
            self.select(kinds, names, outer, depth - 1, is_in_set=True),
            self.select(kinds, names, outer, depth - 1, is_in_set=True, has_constants=self.chance(0.6)),
        ]
        operator = self.pick("UNION", "UNION", "UNION ALL", "INTERSECT", "EXCEPT", "EXCEPT ALL")
        return f" {operator} ".join(self.dice.sample(arms, 2))

    def select(self, kinds, names, outer, depth, *, is_distinct=False, is_in_set=False, has_constants=False):
        source, scope = self.source(outer, depth)
        rest, items = self.where(scope, depth), []
        is_merged = is_distinct or is_in_set
        is_grouped = self.chance(0.3)
        if is_grouped:
            rows = scope
            rest, items, scope = self.grouped(rest, kinds, None if is_merged else names[0], scope, depth)
        elif self.chance(0.15):
            scope = scope._replace(own=tuple(self.window(each, scope) for each in kinds if each in KINDS))
        for kind in kinds[len(items) :]:
            if kind == "QUOTIENT":
                averaged = self.pick("INT", "FLOAT", "DECIMAL")
                items.append(
                    f"AVG({self.argument(averaged, rows)})" if is_grouped else self.write.quotient(scope)
                )
            elif has_constants and self.chance(0.6):
                items.append(self.write.quoted(kind))
            else:
                item = self.write.value(kind, scope, depth)
                items.append(item)
        columns = ", ".join(f"{each} AS {name}" for each, name in zip(items, names, strict=True))
        return f"SELECT {'DISTINCT ' * is_distinct}{columns} FROM {source}{rest}"

    def where(self, scope, depth):
        terms = [self.write.condition(scope, depth)] if self.chance(0.45) else []
        if scope.outer and self.chance(0.6):
            terms += self.equality(scope.own, scope.outer, scope)
        tables = [[each for each in scope.own if each.table == name] for name in _tables_of(scope.own)]
        if len(tables) > 1 and self.chance(0.15):
            terms += self.equality(*self.dice.sample(tables, 2), scope)
        return f" WHERE {' AND '.join(terms)}" if terms else ""

    def equality(self, left, right, scope):
        """A list with a comparison of two columns, or an empty one if no types match."""
        pairs = [(one, other) for one in left for other in right if one.kind == other.kind]
        chosen = self.dice.sample(pairs, min(len(pairs), 1))
        return [
            " = ".join(self.write.name(each, scope) for each in self.dice.sample(pair, 2)) for pair in chosen
        ]

    def source(self, outer, depth):
        """A FROM clause and its scope. JOIN binds more tightly than a comma."""
        text, columns = self.table(outer, [], depth)
        joined = columns
        for _ in range(self.pick(0, 0, 0, 1) if outer.levels else self.pick(0, 0, 0, 1, 1, 2)):
            table, added = self.table(outer, columns, depth)
            join = self.pick(",", ",", "JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN")
            if join == ",":
                text, joined = f"{text}, {table}", []
            else:
                scope = outer.nested(joined + added)
                terms = self.equality(joined, added, scope)
                # PostgreSQL needs an equality for FULL JOIN.
                if self.chance(0.3) and (terms or join != "FULL JOIN"):
                    terms = terms * (join == "FULL JOIN" or self.chance(0.5))
                    terms.append(self.write.condition(scope, min(depth, 1)))
                text += f" {join} {table} ON {' AND '.join(terms) or 'TRUE'}"
            columns, joined = columns + added, joined + added
        return text, outer.nested(columns)

    def table(self, outer, earlier, depth):
        alias = f"t{next(self.numbers)}"
        if depth > 0 and self.chance(0.15):
            head, query, columns = self.derived(alias, outer, depth - 1)
            return f"({query}) AS {head}", columns
        is_w = "w" in self.tables and self.chance(0.5) and next(self.uses_of_w) <= _USES_OF_W_MAX
        table = "w" if is_w else self.pick(*FIELDS)
        is_taken = any(each.table == table for level in (earlier, *outer.levels) for each in level)
        if not is_taken and self.chance(0.8):
            return table, self.tables[table]
        return f"{table} AS {alias}", [each._replace(table=alias) for each in self.tables[table]]

    def derived(self, alias, outer, depth):
        """The name with or without a list of columns, the query, and its columns."""
        kinds = self.kinds()
        inner, listed = ([f"v{next(self.numbers)}" for _ in kinds] for _ in range(2))
        query = self.query(kinds, inner, outer, depth) + (self.order(inner) if self.chance(0.15) else "")
        head, names = self.pick((alias, inner), (alias, inner), (f"{alias} ({', '.join(listed)})", listed))
        return head, query, [Column(alias, name, kind) for name, kind in zip(names, kinds, strict=True)]

    def grouped(self, where, kinds, alias, scope, depth):
        """The clauses after FROM, the first columns of the result, and the scope of the other columns."""
        keys, items = [], []
        if self.chance(0.8):
            keys = self.dice.sample(scope.own, min(len(scope.own), self.pick(1, 1, 2)))
        texts = [self.write.name(each, scope) for each in keys]
        if keys and any(each.kind == kinds[0] for each in scope.own) and self.chance(0.7):
            self.write.is_repeatable = True
            items = [self.write.value(kinds[0], scope._replace(outer=()), min(depth, 2))]
            self.write.is_repeatable = False
            keys[0] = Column(None, items[0], kinds[0])
            texts[0] = self.pick(items[0], "1", alias) if alias else items[0]
        totals = [
            Column(None, self.aggregate(each, scope), each) for each in (*kinds, "INT") if each in KINDS
        ]
        scope = scope._replace(own=(*keys, *totals))
        clauses = where + (f" GROUP BY {', '.join(texts)}" if keys else "")
        if self.chance(0.3):  # Without a key or an aggregate, HAVING would not make a group.
            clauses += f" HAVING {self.write.condition(scope, min(depth, 1))}" + " AND COUNT(*) >= 0" * (
                not keys
            )
        return clauses, items, scope

    def argument(self, kind, scope):
        """An aggregate of outer columns alone would belong to the outer query."""
        own = [each for each in scope.own if each.kind == kind]
        if own and scope.outer and self.chance(0.4):
            first = self.write.name(self.dice.choice(own), scope)
            return f"{self.pick('COALESCE', 'LEAST')}({first}, {self.write.value(kind, scope, 1)})"
        return self.write.value(kind, scope._replace(outer=()), self.pick(0, 0, 1))

    def aggregate(self, kind, scope, over=""):
        distinct = "DISTINCT " if not over and self.chance(0.2) else ""
        end = over
        if self.chance(0.1):
            end = f" FILTER (WHERE {self.write.condition(scope._replace(outer=()), 0)}){over}"
        if kind == "BOOL":  # PostgreSQL has no MIN and MAX for it.
            return f"(COUNT(*){end} > 1)"
        if kind == "INT" and self.chance(0.5):
            counted = self.pick("*", lambda: distinct + self.argument(self.write.kind(scope), scope))
            return f"COUNT({counted}){end}"
        argument = distinct + self.argument(kind, scope)
        if kind == "DECIMAL" and self.chance(0.15):
            return f"ROUND(AVG({argument}){end}, 3)"
        sums = ("SUM", "SUM") if kind in ("INT", "FLOAT", "DECIMAL") else ()
        return f"{self.pick('MIN', 'MAX', *sums)}({argument}){end}"

    def window(self, kind, scope):
        def sorted_by(columns):
            return "ORDER BY " + ", ".join(
                self.write.name(each, scope) + self.direction() for each in columns
            )

        def over(*parts):
            partition = self.pick("", f"PARTITION BY {self.write.name(self.dice.choice(scope.own), scope)}")
            return f" OVER ({' '.join(filter(None, (partition, *parts)))})"

        first = self.dice.choice(scope.own)
        choices = [lambda: self.aggregate(kind, scope, over(self.pick("", sorted_by([first]))))]
        if kind == "INT":
            choices.append(lambda: f"{self.pick('RANK', 'DENSE_RANK')}(){over(sorted_by([first]))}")
        if all(each.is_stored for each in scope.own):  # Only the keys of all tables leave no ties.
            order = sorted_by([first, *(each for each in scope.own if each.name in _KEYS)])
            value = self.write.value(kind, scope, self.pick(0, 1))
            function = self.pick("LAG", "LEAD", "FIRST_VALUE", "LAST_VALUE")
            choices += [
                lambda: self.aggregate(kind, scope, over(order, "ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING")),
                lambda: f"{function}({value}){over(order)}",
                lambda: "ROW_NUMBER()" + over(order) if kind == "INT" else f"LAG({value}, 2){over(order)}",
            ]
        return Column(None, self.pick(*choices), kind)

    def subquery(self, kind, outer, depth, is_scalar):
        """A query with one column of this type; without a type, a query for EXISTS."""
        name = f"v{next(self.numbers)}"
        if kind and not is_scalar and self.chance(0.4):
            return self.query([kind], [name], outer, depth)
        source, scope = self.source(outer, depth)
        rest = f"FROM {source}{self.where(scope, depth)}"
        if kind is None:
            return f"SELECT {self.pick('*', '1') if len(_tables_of(scope.own)) == 1 else '1'} {rest}"
        if is_scalar and self.chance(0.6):
            return f"SELECT {self.aggregate(kind, scope)} {rest}"
        value = self.write.value(kind, scope, depth)
        if is_scalar:
            return f"SELECT {value} AS {name} {rest} ORDER BY {name}{self.direction()} LIMIT 1"
        return f"SELECT {value} {rest}"


def _tables_of(columns):
    return [*dict.fromkeys(each.table for each in columns)]
