"""Seeded scripts of ordinary PostgreSQL: tables, rows, then reads and writes with one right answer each."""

# ruff: noqa: S608

from random import Random
from typing import NamedTuple

from tests.query.postgres_expressions import CHANGES, KINDS, SORTABLE, Expressions

STATEMENTS_PER_SCRIPT = 200

# Each column has the type of its values, and its possible declarations.
_TABLES = {
    "accounts": {
        "id": ("int4", "int PRIMARY KEY", "integer NOT NULL PRIMARY KEY"),
        "name": ("text", "text", "text NOT NULL", "varchar(30)", "text DEFAULT 'none'"),
        "balance": ("numeric", "numeric(12,2)", "numeric(12,2) NOT NULL DEFAULT 0", "decimal(18,4)"),
        "level": ("int2", "smallint", "smallint CHECK (level >= 0)"),
        "active": ("bool", "boolean", "boolean NOT NULL DEFAULT true"),
        "opened": ("date", "date"),
        "tags": ("text[]", "text[]"),
        "extra": ("jsonb", "jsonb"),
    },
    "payments": {
        "id": ("int8", "bigint PRIMARY KEY"),
        "account": ("int4", "int", "int NOT NULL"),
        "amount": ("numeric", "numeric(12,2)", "numeric(10,3) CHECK (amount <> 0)"),
        "rate": ("numeric", "numeric", "numeric(20,8)"),
        "score": ("float8", "double precision"),
        "note": ("text", "text", "varchar(12)", "varchar"),
        "booked": ("timestamptz", "timestamptz", "timestamp with time zone DEFAULT '2026-03-08 02:30'"),
        "due": ("timestamp", "timestamp", "timestamp(3)"),
    },
    "items": {
        "id": ("text", "text PRIMARY KEY", "varchar(40) PRIMARY KEY"),
        "account": ("int4", "int", "int UNIQUE"),
        "quantity": ("int4", "int DEFAULT 1", "int CHECK (quantity > -5)"),
        "total": ("int8", "bigint"),
        "ref": ("uuid", "uuid"),
        "body": ("bytea", "bytea"),
        "raw": ("json", "json", "json DEFAULT '{ }'"),
    },
}
_COLUMN_TYPES = {
    "int4": ["int", "int NOT NULL DEFAULT 5", "integer UNIQUE"],
    "int8": ["bigint"],
    "numeric": ["numeric", "numeric(5,1)", "numeric(6)", "numeric(8,2) DEFAULT 1.005"],
    "float8": ["real", "float"],
    "text": ["text", "char(3)", "varchar(3)", "text DEFAULT 'a'"],
    "timestamptz": ["timestamptz(0)", "timestamptz"],
}
_AGGREGATES = [
    "count(*)",
    "count(<T>)",
    "count(DISTINCT <S>)",
    "sum(<int4>)",
    "sum(<int8>)",
    "sum(<numeric>)",
    "sum(<numeric>)",
    "avg(<int4>)",
    "avg(<numeric>)",
    "sum(<int2>::float8)",
    "<min|max>(<int4>)",
    "<min|max>(<text>)",
    "<min|max>(<date>)",
    "<min|max>(<timestamptz>)",
    "<min|max>(round(<numeric>, 2))",
    "<bool_and|bool_or>(<bool>)",
    "count(*) FILTER (WHERE <bool>)",
]
_FRAMES = [
    "",
    "",
    " ROWS BETWEEN 1 PRECEDING AND CURRENT ROW",
    " ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING",
    " ROWS BETWEEN 1 FOLLOWING AND 2 FOLLOWING",
]
_MISTAKES = [
    "SELECT nmae FROM accounts",
    "SELECT * FROM acounts",
    "SELECT id FROM accounts, payments",
    "SELECT name, count(*) FROM accounts",
    "SELECT id FROM accounts WHERE <S>",
    "SELECT id FROM accounts WHERE sum(id) > 1",
    "SELECT <text> + <int4> FROM accounts",
    "SELECT name = <int4> FROM accounts",
    "SELECT <T> = <S> FROM accounts",
    "SELECT <T> <+|-|*|/> <S> FROM accounts",
    "SELECT <sum|avg|min>(<T>) IS NULL FROM accounts",
    "SELECT <length|abs|lower|round>(<T>) FROM accounts",
    "SELECT coalesce(<T>, <S>) FROM accounts",
    "SELECT <T>::<int|numeric|date|boolean|uuid|timestamptz|jsonb|float8> FROM accounts",
    "SELECT <text>::<int|numeric|date|boolean|timestamptz|jsonb|float8>",
    "SELECT (SELECT id FROM accounts)",
    "SELECT id FROM accounts UNION ALL SELECT <T>",
    "SELECT DISTINCT name FROM accounts ORDER BY id",
    "SELECT id FROM accounts ORDER BY <2|0>",
    "SELECT accounts.id FROM accounts a",
    "SELECT id AS n FROM accounts WHERE n = 1",
]


class Statement(NamedTuple):
    text: str
    parameters: tuple = ()
    is_ordered: bool = False
    table: str | None = None
    """The table that the statement changes."""
    is_eager: bool = True
    """False if the plan decides whether an expression that fails is evaluated."""


def script(seed):
    """STATEMENTS_PER_SCRIPT statements for an empty database."""
    random, statements = Random(f"script {seed}"), []
    zone = [*CHANGES][seed % len(CHANGES)]
    statements.append(Statement(f"SET TIME ZONE '{zone}'"))
    tables = {
        table: [(name, each[0]) for name, each in columns.items()] for table, columns in _TABLES.items()
    }
    for table, columns in _TABLES.items():
        declared = ", ".join(f"{name} {random.choice(each[1:])}" for name, each in columns.items())
        statements.append(Statement(f"CREATE TABLE {table} ({declared})", table=table))
        statements += [_Writer(random, tables, zone).index(table) for _ in range(random.randrange(3))]
        statements += [_Writer(random, tables, zone).insert(table, number) for number in range(1, 9)]
    while len(statements) < STATEMENTS_PER_SCRIPT:
        if random.random() < 0.005:  # Rows and defaults keep their instants.
            zone = random.choice([*CHANGES])
            statements.append(Statement(f"SET TIME ZONE '{zone}'"))
        statements += _Writer(random, tables, zone).any(len(statements))
    return statements[:STATEMENTS_PER_SCRIPT]


class _Writer(Expressions):
    """Writes one statement."""

    def __init__(self, random, tables, zone):
        super().__init__(random, with_parameters=random.random() < 0.25, zone=zone)
        self.tables = tables
        self.pick = random.choice

    def any(self, number):
        if self.chance(0.012):
            return self.new_table(f"t{number}")
        weights = {
            self.scalar: 14,
            self.projection: 14,
            self.select: 20,
            self.grouped: 11,
            self.windowed: 6,
            self.nested: 9,
            self.combined: 4,
            self.insert: 7,
            self.update: 7,
            self.delete: 1.5,
            self.mistake: 4,
            self.alter: 0.7,
        }
        return [self.random.choices([*weights], [*weights.values()])[0]()]

    def done(self, text, *, is_eager=False, **more):
        return Statement(text, tuple(self.parameters), is_eager=is_eager, **more)

    def some(self, make, most=3):
        return [make() for _ in range(self.random.randint(1, most))]

    def columns(self, table, alias=None):
        return [(f"{alias}.{name}" if alias else name, kind) for name, kind in self.tables[table]]

    def kind(self, columns, among=KINDS):
        return self.pick([kind for _, kind in columns if kind in among] if self.chance(0.7) else among)

    def outputs(self, columns):
        items = self.some(lambda: self.of(self.kind(columns), columns, self.pick([0, 0, 1, 1, 2])))
        return ", ".join(
            each + self.pick(["", "", "", " AS x", ' AS "Total"', " AS Mixed"]) for each in items
        )

    def where(self, columns, share=0.6):
        return f" WHERE {self.condition(columns)}" if self.chance(share) else ""

    def direction(self):
        return self.pick(["", "", " DESC", " ASC NULLS FIRST", " DESC NULLS LAST"])

    def limit(self):
        return self.pick(
            ["", "", "", " LIMIT 3", " LIMIT 2 OFFSET 1", " OFFSET 2", " FETCH FIRST 2 ROWS ONLY"]
        )

    def source(self):
        """A FROM clause, its columns, and the columns that identify a row."""
        table = self.pick([*self.tables])
        if self.chance(0.65):
            return self.pick([table] * 9 + [f"public.{table}"]), self.columns(table), ["id"]
        other = self.pick(["payments", "items"])
        columns = self.columns("accounts", "a") + self.columns(other, "b")
        join = self.pick(["JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"])
        on = self.pick(["a.id = b.account"] * 4 + ["a.level = b.account", "a.name = b.id::text"])
        if self.chance(0.25):
            on += f" AND ({self.condition(columns, 0)})"
        return f"accounts a {join} {other} b ON {on}", columns, ["a.id", "b.id"]

    def scalar(self):
        depth = self.pick([1, 1, 2])
        text = self.of(self.pick(KINDS), [], depth)
        return self.done(f"SELECT {text}", is_eager=depth == 1 and "NULL" not in text)

    def projection(self):
        table = self.pick([*self.tables])
        columns = self.columns(table)
        return self.done(f"SELECT id, {self.of(self.kind(columns), columns, self.pick([1, 2]))} FROM {table}")

    def mistake(self):
        form = self.pick(_MISTAKES)
        columns = self.columns("accounts") if "FROM" in form and "UNION" not in form else []
        return self.done(self.filled(form, columns), is_eager=True)

    def select(self):
        source, columns, keys = self.source()
        outputs = "*" if self.chance(0.15) else self.outputs(columns)
        text = f"SELECT {outputs} FROM {source}{self.where(columns, 0.85)}"
        if self.chance(0.5):
            return self.done(text)
        first = self.pick([name for name, kind in columns if kind in SORTABLE])
        # The cast of a key can have the key's name, so the keys are qualified.
        keys = [each if "." in each else f"{source}.{each}" for each in keys]
        order = ", ".join(each + self.direction() for each in [first, *keys])
        return self.done(f"{text} ORDER BY {order}{self.limit()}", is_ordered=True)

    def aggregate(self, columns):
        if self.chance(0.1):
            name = self.pick([name for name, kind in columns if kind in ("text", "int4")])
            call = self.pick(
                [
                    f"string_agg({name}::text, ','",
                    *(f"{each}_agg({name}" for each in ("array", "json", "jsonb")),
                ]
            )
            return f"{call} ORDER BY {name}{self.direction()})"
        return self.filled(self.pick(_AGGREGATES), columns, self.pick([0, 0, 1]))

    def grouped(self):
        source, columns, _ = self.source()
        rest = f"FROM {source}{self.where(columns, 0.3)}"
        if self.chance(0.3):
            return self.done(f"SELECT {', '.join(self.some(lambda: self.aggregate(columns)))} {rest}")
        keys = self.some(lambda: self.canonical(self.kind(columns, SORTABLE), columns), 2)
        places = [str(place + 1) for place in range(len(keys))]
        if self.chance(0.2):
            text = f"SELECT DISTINCT {', '.join(keys)} {rest}"
        else:
            outputs = ", ".join(keys + self.some(lambda: self.aggregate(columns), 2))
            by = places if self.chance(0.5) or any(each.lstrip("-").isdigit() for each in keys) else keys
            having = self.pick(["", "", "", " HAVING count(*) > 1"])
            text = f"SELECT {outputs} {rest} GROUP BY {', '.join(by)}{having}"
        if self.chance(0.5):
            return self.done(text)
        order = ", ".join(each + self.direction() for each in places)
        return self.done(f"{text} ORDER BY {order}{self.limit()}", is_ordered=True)

    def windowed(self):
        source, columns, keys = self.source()
        part, first = (self.pick([name for name, kind in columns if kind in SORTABLE]) for _ in range(2))
        partition, order = self.pick(["", f"PARTITION BY {part} "]), f"ORDER BY {first}{self.direction()}"
        total = f"{order}, {', '.join(keys)}"
        if self.chance(0.12):
            text = f"SELECT DISTINCT ON ({first}) {', '.join(keys)} FROM {source} {total}"
            return self.done(text, is_ordered=True)
        aggregate = self.pick([each for each in _AGGREGATES if "DISTINCT" not in each])
        form, window = self.pick(
            [
                ("<row_number()|row_number()|ntile(3)>", total),
                ("<rank|dense_rank|rank|percent_rank|cume_dist>()", order),
                ("<lag|lead>(<S><|, 2|, 1, NULL>)", total),
                ("<first_value|last_value>(<S>)", total + self.pick(_FRAMES)),
                (aggregate, total + self.pick(_FRAMES)),
                (aggregate, self.pick(["", order])),
            ]
        )
        call = f"{self.filled(form, columns)} OVER ({partition}{window})"
        return self.done(f"SELECT {', '.join(keys)}, {call} FROM {source}{self.where(columns, 0.2)}")

    def nested(self):
        other = self.pick(["payments", "items"])
        outer, inner = self.columns("accounts", "a"), self.columns(other, "b")
        kind = self.pick(["int4", "int4", "text", "numeric"])
        related = f"FROM {other} b WHERE b.account = a.id"
        negated = self.pick(["", "NOT "])
        forms = [
            lambda: f"SELECT a.id, (SELECT {self.aggregate(inner)} {related}) FROM accounts a",
            lambda: (
                f"SELECT a.id FROM accounts a WHERE {negated}EXISTS "
                f"(SELECT 1 {related} AND ({self.condition(inner + outer, 0)}))"
            ),
            lambda: self.pick(
                ["SELECT a.id FROM accounts a WHERE {}", "SELECT a.id, {} FROM accounts a"]
            ).format(
                f"({self.of(kind, outer, 0)}) {self.pick(['IN', 'NOT IN', '= ANY', '> ALL', '< ANY'])} "
                f"(SELECT {self.of(kind, inner, 0)} FROM {other} b{self.where(inner)})"
            ),
            lambda: (
                f"WITH s AS (SELECT b.account, {self.aggregate(inner)} AS v FROM {other} b GROUP BY 1) "
                "SELECT a.name, s.* FROM accounts a LEFT JOIN s ON s.account = a.id"
            ),
            lambda: (
                f"SELECT {self.outputs([('k', 'int4'), ('v', kind)])} FROM (SELECT a.id, "
                f"{self.of(kind, outer)} FROM accounts a) s (k, v){self.where([('k', 'int4'), ('v', kind)])}"
            ),
            lambda: (
                f"SELECT a.id, (SELECT {self.of(kind, inner)} {related} ORDER BY b.id LIMIT 1) "
                "FROM accounts a"
            ),
            lambda: f"SELECT * FROM payments {self.pick(['', 'LEFT ', 'FULL '])}JOIN items USING (account)",
            lambda: f"SELECT * FROM (VALUES ({self.constant(kind)}, 1), ({self.untyped(kind)}, 2.5)) v",
            lambda: self.filled(
                self.pick(
                    [
                        "SELECT g, g * <numeric> FROM generate_series(1, <0|3>) g",
                        "SELECT a.id, t FROM accounts a, unnest(a.tags) t",
                        "SELECT a.id, s.n FROM accounts a, LATERAL (SELECT count(*) AS n " + related + ") s",
                        "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 4) "
                        "SELECT n, n * <numeric> FROM r",
                    ]
                ),
                [],
            ),
        ]
        return self.done(self.pick(forms)())

    def combined(self):
        kinds = self.some(lambda: self.pick(SORTABLE), 2)

        def side():
            table = self.pick([*self.tables])
            columns = self.columns(table)
            items = (self.canonical(kind, columns) for kind in kinds)
            items = (
                f"({each})::numeric(40,2)" if kind == "numeric" else each
                for each, kind in zip(items, kinds, strict=True)
            )
            return f"SELECT {', '.join(items)} FROM {table}{self.where(columns, 0.3)}"

        operator = self.pick(
            ["UNION", "UNION", "UNION ALL", "UNION ALL", "INTERSECT", "EXCEPT", "EXCEPT ALL"]
        )
        text = f"{side()} {operator} {side()}"
        if self.chance(0.5):
            return self.done(text)
        order = ", ".join(f"{place + 1}{self.direction()}" for place in range(len(kinds)))
        return self.done(f"{text} ORDER BY {order}{self.limit()}", is_ordered=True)

    def returning(self, table):
        if self.chance(0.55):
            return ""
        return f" RETURNING {'*' if self.chance(0.4) else self.outputs(self.columns(table, table))}"

    def assigned(self, kind, columns):
        if self.chance(0.05):
            return "DEFAULT"
        if self.chance(0.08):
            return self.constant(self.pick(["numeric", "int4", "float8", "date", "timestamptz", kind]))
        return self.of(kind, columns) if self.chance(0.6 if columns else 0.1) else self.untyped(kind)

    def assignments(self, table, columns):
        chosen = self.random.sample(self.tables[table][1:], self.pick([1, 1, 2]))
        return ", ".join(f"{name} = {self.assigned(kind, columns)}" for name, kind in chosen)

    def insert(self, table=None, number=None):
        """With a `number`, one of the table's first rows."""
        table = table or self.pick([*self.tables])
        (_, key_kind), *others = self.tables[table]
        given = [each for each in others if self.chance(0.85)]
        names = ", ".join(["id", *(name for name, _ in given)])
        head = f"INSERT INTO {table}" + ("" if given == others and self.chance(0.5) else f" ({names})")

        def row():
            key = self.untyped("text") if key_kind == "text" else str(number or self.random.randint(1, 16))
            values = (self.untyped(kind, 0.04) if number else self.assigned(kind, []) for _, kind in given)
            return f"({', '.join([key, *values])})"

        if number:
            return self.done(f"{head} VALUES {row()}", table=table, is_eager=True)
        is_copy = self.chance(0.15)
        if is_copy:
            columns = self.columns(table)
            values = ["id || 'x'" if key_kind == "text" else "id + 20"]
            values += [self.of(kind, columns, 0) for _, kind in given]
            text = (
                f"{head} SELECT {', '.join(values)} FROM {table}{self.where(columns, 1)} ORDER BY id LIMIT 2"
            )
        else:
            text = f"{head} VALUES {', '.join(self.some(row, 2))}"
        if self.chance(0.2):
            text += self.pick([" ON CONFLICT DO NOTHING", " ON CONFLICT (id) DO NOTHING"])
        elif self.chance(0.5):
            columns = self.columns(table, table) + self.columns(table, "excluded")
            text += f" ON CONFLICT (id) DO UPDATE SET {self.assignments(table, columns)}"
            text += self.where(columns, 0.25)
        returning = self.returning(table)
        return self.done(text + returning, table=table, is_eager=not is_copy and "CONFLICT" not in text)

    def update(self):
        table = self.pick([*self.tables])
        columns = self.columns(table)
        if table != "accounts" and self.chance(0.15):
            columns = self.columns(table, table) + self.columns("accounts", "a")
            rest = f" FROM accounts a WHERE a.id = {table}.account"
        elif self.chance(0.4):
            rest = f" WHERE id = {self.untyped(columns[0][1])}"
        else:
            rest = self.where(columns, 0.85)
        if self.chance(0.04):
            changes = "id = id || 'y'" if table == "items" else f"id = {table}.id + 1000"
        else:
            changes = self.assignments(table, columns)
        return self.done(f"UPDATE {table} SET {changes}{rest}{self.returning(table)}", table=table)

    def delete(self):
        table = self.pick([*self.tables])
        columns = self.columns(table)
        if self.chance(0.5):
            condition = f"id = {self.untyped(columns[0][1])}"
        else:
            last = f"SELECT id FROM {table} ORDER BY id DESC LIMIT 3"
            condition = f"({self.condition(columns)}) AND id IN ({last})"
        return self.done(f"DELETE FROM {table} WHERE {condition}{self.returning(table)}", table=table)

    def index(self, table):
        names = [name for name, kind in self.tables[table][1:] if kind in SORTABLE]
        chosen = self.random.sample(names, self.pick([1, 1, 2]))
        name = self.pick(["", f"IF NOT EXISTS {table}_by_{chosen[0]} "])
        unique = "UNIQUE " if self.chance(0.1) else ""
        return Statement(f"CREATE {unique}INDEX {name}ON {table} ({', '.join(chosen)})", table=table)

    def declaration(self):
        kind = self.pick(KINDS)
        return kind, self.pick(_COLUMN_TYPES.get(kind, [kind]))

    def alter(self):
        table = self.pick([*self.tables])
        if self.chance(0.25):
            return self.index(table)
        name, kind = self.pick(self.tables[table][1:])
        change = self.pick(
            [
                f"ADD COLUMN added {self.declaration()[1]}",
                f"ADD COLUMN IF NOT EXISTS added {self.declaration()[1]}",
                "DROP COLUMN IF EXISTS added",
                f"ALTER COLUMN {name} {self.pick(['SET', 'DROP'])} NOT NULL",
                f"ALTER COLUMN {name} SET DEFAULT {Expressions(self.random, zone=self.zone).constant(kind)}",
                f"ADD CHECK ({name} IS NOT NULL OR id IS NOT NULL)",
            ]
        )
        return Statement(f"ALTER TABLE {table} {change}", table=table)

    def new_table(self, table):
        """A table with any types and key, some rows, and a query."""
        kinds, declared = zip(*(self.declaration() for _ in range(2)), strict=True)
        key = self.pick(["", ", PRIMARY KEY (a)", ", PRIMARY KEY (a, b)", ", UNIQUE (a, b)"])
        texts = [f"CREATE TABLE {table} (a {declared[0]}, b {declared[1]}{key})"]
        plain = Expressions(self.random, zone=self.zone)
        for _ in range(3):
            values = ", ".join(plain.untyped(kind, 0.3) for kind in kinds)
            texts.append(f"INSERT INTO {table} VALUES ({values}) RETURNING *")
        query = Statement(f"SELECT a, b::text FROM {table} WHERE a <> {plain.untyped(kinds[0])}")
        return [*(Statement(each, table=table) for each in texts), query]
