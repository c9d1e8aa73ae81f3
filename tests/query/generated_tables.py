"""Random definitions of tables in both dialects. A table references only itself."""

from random import Random
from typing import NamedTuple

_NUMBER = (
    "{} >= 0", "{} BETWEEN -5 AND 900", "{} IN (1, 2, 5)", "{} NOT IN (7)", "NOT ({} = 3)", "{} <> 1.50",
    "{0} > 0 AND ({0} < 9 AND {0} <> 4)", "{0} IS NULL OR {0} NOT BETWEEN 1 AND 2",
    "{0} BETWEEN 1 AND 9 AND {0} <> 4", "({0} > 1) = ({0} < 9)", "{} < 1e30",
)  # fmt: skip
_EXACT = (*_NUMBER, "-{} < 5", "{0} * 2 - ({0} - 1) > -1")
_TEXT = ("length({}) > 0", "{} IN ('open', 'it''s')", "{} <> ''")
_TIME = ("{} > '2020-01-01'", "{} BETWEEN '2020-01-01' AND '2040-01-01'")
_BOOL = ("{}", "NOT {}", "{} = TRUE")
_FLOAT = (*_NUMBER, "{} > 1e-20", "{} > 0.1")

# Each row has types, a default that fits them, and checks.
_POSTGRES = (
    (("smallint", "int", "bigint", "numeric", "numeric(10,2)"), "5", _EXACT),
    (("real", "double precision"), "1.5", _FLOAT),
    (("text", "varchar", "varchar(4)", "char(4)"), "'open'", _TEXT),
    (("timestamp", "timestamptz", "timestamp(0)", "timestamptz(3)"), "now()", _TIME),
    (("date", "timestamptz"), "'2026-03-29'", _TIME),
    (("boolean",), "true", _BOOL),
    (("uuid",), "gen_random_uuid()", ()),
    (("json", "jsonb", "bytea"), "'{}'", ()),
    (("int[]", "varchar(4)[]", "numeric[]"), "'{}'", ("cardinality({}) < 9",)),
    (("serial", "bigserial", "int GENERATED ALWAYS AS IDENTITY (START 5)"), "", _EXACT),
)
_NATIVE = (
    (("INT", "DECIMAL(38, 2)", "DECIMAL(19, 0) MIRRORS 'int8'"), "", _EXACT),
    (("FLOAT",), "", _FLOAT),
    (("STRING", "STRING MIRRORS 'varchar(4)'"), "", _TEXT),
    (("DATE", "TIMESTAMP"), "", _TIME),
    (("BOOL",), "", _BOOL),
    (("OBJECT", "ARRAY", "ARRAY<ARRAY<INT NOT NULL>>"), "", ()),
    (("OBJECT<a INT NOT NULL, b OBJECT<c DATE>>",), "", ("{}.a > 0",)),
    (("ARRAY<OBJECT<a DECIMAL(9, 2)> NOT NULL>",), "", ("SUM({}[*].a) = 0",)),
)
_NAMES = (
    "a", "Big", "two words", "é", "a/b", "a.b", "check", "constraint", "primary", "unique", "default", "date",
    "true", "null", "length", "index", "order", "timestamp", "not", "references", "current_date",
)  # fmt: skip


class Generated(NamedTuple):
    name: str
    columns: list[str]
    constraints: list[str]
    options: str

    @property
    def statement(self) -> str:
        definitions = ", ".join(self.columns + self.constraints)
        return f"CREATE TABLE IF NOT EXISTS {self.name} ({definitions}){self.options}"


def generated_table(dice: Random, name: str, *, is_postgres: bool) -> Generated:
    def maybe(text: str) -> str:
        return text if dice.random() < 0.4 else ""

    columns, constraints = [], []
    for place, column in enumerate(f'"{each}"' for each in dice.sample(_NAMES, dice.randint(1, 6))):
        types, default, checks = dice.choice(_POSTGRES if is_postgres else _NATIVE)
        kind, check = dice.choice(types), dice.choice([*checks, "{} IS NOT NULL"]).format(column)
        text = f"{column} {kind}{maybe(' NOT NULL')}{default and maybe(f' DEFAULT {default}')}"
        text += maybe(f"{maybe(f' CONSTRAINT {column}')} CHECK ({check})")
        if is_postgres and kind != "json":
            text += maybe(f"{maybe(f' CONSTRAINT {name}_u{place}')} UNIQUE")
        columns.append(text)
    kind = dice.choice(("int", "bigint", "uuid", "varchar(9)") if is_postgres else ("INT", "STRING"))
    key = f"{maybe(f'CONSTRAINT {name}_pk ')}PRIMARY KEY"
    target = f"REFERENCES {name}{maybe(' ON DELETE RESTRICT')}{maybe(' DEFERRABLE INITIALLY DEFERRED')}"
    if (key_length := dice.randrange(3)) == 1:
        columns += [f"id {kind} {key}", f"up {kind} {target}"]
    elif key_length == 2:
        columns += [f"{each} {kind} NOT NULL" for each in ("tenant", "id", "up")]
        constraints += [f"{key} (tenant, id)", f"FOREIGN KEY (tenant, up) {target}"]
    return Generated(
        name, columns, constraints, maybe(f" WITH ({dice.choice(('closed', 'write_once'))} = TRUE)")
    )
