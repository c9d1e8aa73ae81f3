"""Random statements, reads and writes, over the tables of tables.py."""

# ruff: noqa: S608

import re
from typing import NamedTuple

from tests.releases.differential.expressions import NUMBERS, Column, Expressions, Scope
from tests.releases.differential.tables import BLOCKS, REPORT


class Statement(NamedTuple):
    """`mode` is "default", "strict" or "postgres". `target` is the table that it writes, if any."""

    text: str
    parameters: list
    mode: str
    target: str | None
    is_ordered: bool
    traits: list


def statement(dice, ledger, *, writes):
    """Writes do not read histories, because an earlier write may have left different revisions."""
    mode = "default" if writes else dice.choices(("default", "strict", "postgres"), (15, 1, 4))[0]
    maker = _Statements(dice, ledger, mode, writes)
    target, text = maker.write() if writes else (None, maker.read())
    maker.x.traits.add("write" if writes else mode)
    parameters = [maker.x.parameters[int(each)] for each in re.findall(r"\?(\d+)", text)]
    text = re.sub(r"\?\d+", "?", text)
    return Statement(text, parameters, mode, target, maker.is_ordered, sorted(maker.x.traits))


class _Statements:
    def __init__(self, dice, ledger, mode, writes):
        self.dice = dice
        self.ledger = ledger
        self.is_postgres = mode == "postgres"
        self.writes = writes
        self.is_ordered = False
        self.x = Expressions(dice, self.subquery, has_parameters=not self.is_postgres)
        self.pick, self.chance = self.x.pick, self.x.chance

    # FROM and WHERE.

    def table(self, taken=(), *, may_be_past=True):
        """A source, and its columns."""
        table = self.pick(*[each for each in self.ledger.fields if each not in taken])
        fields = self.ledger.fields[table]
        if self.is_postgres:
            fields = [each for each in fields if each.is_declared] or fields
        alias = table[0]
        if may_be_past and self.chance(0.12):
            self.x.traits.add("as of")
            text = f"{table} AS OF SEQ ${self.pick(*BLOCKS)} AS {alias}"
            return text, [Column(alias, each) for each in fields]
        if may_be_past and not self.writes and self.chance(0.1):
            self.x.traits.add("history")
            return f"history({table}) AS {alias}", [Column(f"{alias}.data", each, False) for each in fields]
        if self.chance(0.5):
            return table, [Column(table, each) for each in fields]
        return f"{table} AS {alias}", [Column(alias, each) for each in fields]

    def source(self):
        text, columns = self.table()
        arrays = [each for each in columns if each.field.kind == "ARRAY"]
        if arrays and not self.is_postgres and self.chance(0.1):
            return f"{text}, {arrays[0].prefix}.{arrays[0].field.name} AS tag", Scope(columns)
        if self.chance(0.8):
            return text, Scope(columns)
        other, others = self.table([columns[0].field.table])
        scope = Scope(columns + others)
        on = self.equality(columns, others, scope)
        return f"{text} {self.pick('JOIN', 'JOIN', 'LEFT JOIN')} {other} ON {on}", scope

    def equality(self, columns, others, scope):
        sides = [[each for each in side if each.field.kind == "INT"] for side in (columns, others)]
        return " = ".join(self.x.name(self.pick(*each), scope) for each in sides)

    def where(self, scope, probability=0.6):
        if self.chance(0.05) and (condition := self.contested(scope)):
            return f" WHERE {condition}"
        return f" WHERE {self.x.condition(scope, self.pick(0, 1, 2))}" if self.chance(probability) else ""

    def contested(self, around):
        """A subquery that names a field which the outer table declares, and its own table does not."""
        declared = {each.field.name for each in around.own if each.field.is_declared and each.may_be_bare}
        taken = {each.field.table for each in around.own}
        others = [fields for table, fields in self.ledger.fields.items() if table not in taken]
        found = [
            each for fields in others for each in fields if each.name in declared and not each.is_declared
        ]
        if not found:
            return ""
        field = self.pick(*found)
        scope = Scope([Column(field.table, each) for each in self.ledger.fields[field.table]], around.own)
        name = self.x.name(Column(field.table, field), scope)
        test = self.pick("IS NULL", "IS NOT NULL", lambda: f"<> {self.x.constant(field.kind)}")
        key, inner_key = self.x.name(around.own[0], around), self.x.name(scope.own[0], scope)
        return f"{key} IN (SELECT {inner_key} FROM {field.table} WHERE {name} {test})"

    def subquery(self, kind, around, *, is_scalar):
        self.x.traits.add("subquery")
        text, columns = self.table([each.field.table for each in around.own])
        scope = Scope(columns, around.own)
        terms = [self.equality(columns, around.own, scope)] if self.chance(0.5) else []
        shared = [a for a in columns for b in around.own if a.field[1:3] == b.field[1:3]]
        if shared and self.chance(0.5):
            column = self.pick(*shared)
            terms.append(f"{self.x.name(column, scope)} = {self.x.constant(column.field.kind)}")
        elif self.chance(0.5):
            terms.append(self.x.condition(scope, 0))
        value = self.x.column(kind, scope, is_own=is_scalar)
        if is_scalar and self.chance(0.8):
            value = f"{self.pick('MIN', 'MAX')}({value})"
        return f"SELECT {value} FROM {text}{' WHERE ' * bool(terms)}{' AND '.join(terms)}"

    # Queries.

    def read(self):
        return self.pick(*[self.rows] * 5, *[self.groups] * 3, self.star, self.values, self.combined)

    def named(self, values):
        return ", ".join(f"{each} AS c{place}" for place, each in enumerate(values))

    def ordered(self, count):
        """Sort by all columns, so that only equal rows tie."""
        self.is_ordered = not self.writes and self.chance(0.3)
        keys = ", ".join(f"c{place}{self.pick('', ' DESC')}" for place in range(count))
        return f" ORDER BY {keys}{self.pick('', ' LIMIT 3')}" if self.is_ordered else ""

    def rows(self):
        source, scope = self.source()
        values = [self.x.value(self.x.kind(scope), scope, self.pick(0, 1, 2)) for _ in range(self.pick(1, 2))]
        if not re.search("JOIN|history|,", source) and self.chance(0.15):
            values.append(self.window(scope))
        if is_distinct := self.chance(0.1):
            self.x.traits.add("distinct")
        head = f"SELECT {'DISTINCT ' * is_distinct}{self.named(values)}"
        return f"{head} FROM {source}{self.where(scope)}{self.ordered(len(values))}"

    def window(self, scope):
        kind, key = self.x.kind(scope), self.x.name(scope.own[0], scope)
        call = self.pick(
            "ROW_NUMBER()",
            lambda: self.aggregate(scope),
            lambda: f"LAG({self.x.column(kind, scope)}, 1, {self.x.constant(self.x.beside(kind))})",
        )
        return f"{call} OVER (ORDER BY {key})"

    def aggregate(self, scope):
        def of(kind):
            return self.x.value(kind, scope, self.pick(0, 0, 1))

        def total():
            self.x.traits.add("sum")
            return f"{self.pick('SUM', 'SUM', 'AVG')}({of(self.pick(*NUMBERS))})"

        return self.pick(
            "COUNT(*)", total, total, lambda: f"{self.pick('MIN', 'MAX', 'COUNT')}({of(self.x.kind(scope))})"
        )

    def groups(self):
        source, scope = self.source()
        keys = [self.x.column(self.x.kind(scope), scope)] if self.chance(0.5) else []
        values = [*keys, *[self.aggregate(scope) for _ in range(self.pick(1, 2))]]
        if self.chance(0.1):
            values[-1] += f" FILTER (WHERE {self.x.condition(scope, 0)})"
        if self.chance(0.1):
            values.append(f"COUNT(DISTINCT {self.x.column(self.x.kind(scope), scope)})")
        if self.chance(0.2):
            values.append(f"COALESCE(SUM({self.x.column(self.x.beside('DECIMAL'), scope)}), 0)")
        group = f" GROUP BY {keys[0]}{self.pick('', '', ' HAVING COUNT(*) > 1')}" if keys else ""
        return (
            f"SELECT {self.named(values)} FROM {source}{self.where(scope)}{group}{self.ordered(len(values))}"
        )

    def star(self):
        source, columns = self.table()
        self.x.traits.add("star")
        for each in columns:
            self.x.note(each.field)
        if self.is_postgres and "history" in source:  # Its columns of JSON have times and hashes.
            return f"SELECT COUNT(*) FROM {source}"
        if not self.is_postgres and self.chance(0.3):
            keys = self.pick("= 'k1'", "> 'k3'", "IN ('k0', 'k2', 'k5')")
            return f"SELECT * FROM {source} BY k WHERE k {keys}"
        return f"SELECT * FROM {source}{self.where(Scope(columns))}"

    def values(self):
        if self.is_postgres:
            return self.rows()
        source, scope = self.source()
        one, other = (self.x.value(self.x.kind(scope), scope, 1) for _ in range(2))
        value = self.pick(one, f"[{one}, {other}]", f"{{'b': {one}, 'a': {other}}}")
        self.x.traits.add("array" if value.startswith("[") else "value")
        return f"SELECT VALUE {value} FROM {source}{self.where(scope)}"

    def combined(self):
        self.x.traits.add("distinct")
        (left, own), (right, others) = self.source(), self.source()
        kind = self.x.kind(own)
        arms = [
            f"SELECT {self.x.column(each, scope)} AS c0 FROM {source}{self.where(scope, 0.3)}"
            for source, scope, each in ((left, own, kind), (right, others, self.x.beside(kind)))
        ]
        both = f" {self.pick('UNION', 'UNION ALL', 'INTERSECT', 'EXCEPT')} ".join(arms)
        if kind == "DATE" and self.chance(0.5):
            self.x.traits.add("days")
            return f"SELECT u.c0 + 30 AS c0 FROM ({both}) AS u"
        return both

    # Statements that write.

    def write(self):
        if self.chance(0.3):
            return REPORT, f"INSERT INTO {REPORT} {self.pick(self.rows, self.groups)}"
        source, columns = self.table(may_be_past=False)
        scope, table = Scope(columns), columns[0].field.table
        fields = [each.field for each in columns[1:] if each.field.kind != "ARRAY"]
        if self.chance(0.3):
            return table, f"DELETE FROM {source}{self.where(scope, 1)}"
        if self.chance(0.15):
            names = self.dice.sample(fields, 2)
            values = ", ".join(self.x.constant(each.kind) for each in names)
            return table, f"INSERT INTO {table} ({', '.join(each.name for each in names)}) VALUES ({values})"
        field = self.pick(*fields)
        name = self.pick(field.name, field.name, "extra")
        edit = f"SET {name} = {self.x.value(field.kind, scope, 2)}" if self.chance(0.9) else f"REMOVE {name}"
        returning = f" RETURNING {self.x.name(columns[0], scope)}" if self.chance(0.2) else ""
        return table, f"UPDATE {source} {edit}{self.where(scope, 0.8)}{returning}"
