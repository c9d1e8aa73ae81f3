"""A CHECK is refused, gets a warning, or gives PostgreSQL's verdict on every row."""

# ruff: noqa: F811, S608

from random import Random

import psycopg
import pytest

from stele.query.errors import QueryError
from stele.query.postgres import text_forms
from stele.query.postgres.constraints import Constraints
from stele.query.postgres.statement import plan
from stele.query.postgres.types import of_field
from stele.query.syntax.schema import Table
from stele.rules.conditions import compiled
from stele.rules.errors import DeclarationInvalid
from tests.postgres_server import postgres_server  # noqa: F401

SMALL = ["0", "1", "-2"]
FRACTIONS = [*SMALL, "0.1", "0.2", "1.5"]
TEXTS = ["", " ", "ab", "ab ", "b"]
DAYS = ["2026-01-01", "2026-01-02"]
TIMES = [*DAYS, "2026-01-01 00:00:00.4", "2026-01-01 12:00:00"]
FAMILIES = [
    {
        "s": ("smallint", SMALL),
        "i": ("integer", [*SMALL, "16777216", "16777217"]),
        "b": ("bigint", [*SMALL, "16777217", str(2**53), str(2**53 + 1)]),
        "m": ("numeric(8, 2)", FRACTIONS),
        "n": (
            "numeric",
            [*FRACTIONS, "0.10000000000000000001", "1e-20", "1.00000000000000000001", str(2**53 + 1)],
        ),
        "r": ("real", [*FRACTIONS, "16777216"]),
        "f": ("float8", [*FRACTIONS, "0.10000000149011612", "16777217", str(2**53 - 1)]),
    },
    {"t": ("text", TEXTS), "v": ("varchar(3)", TEXTS), "c": ("char(3)", TEXTS)},
    {"d": ("date", DAYS), "w": ("timestamp", TIMES), "z": ("timestamptz", TIMES)},
    {"u": ("uuid", ["0" * 32, "A" * 32])},
    {"y": ("bytea", ["", "ab", "\\x00", "\\xff"])},
    {"o": ("boolean", ["t", "f"])},
]
COLUMNS = {name: column for each in FAMILIES for name, column in each.items()}
DEFINED = ", ".join(f"{name} {type_}" for name, (type_, _) in COLUMNS.items())


def planned(*checks):
    text = f"CREATE TABLE x ({', '.join([DEFINED, *[f'CHECK ({each})' for each in checks]])})"
    return plan(text, ()).schema_change


def declared(*checks):
    return planned(*checks).steps[0].declaration


def condition(chance):
    family = chance.choice([*FAMILIES, *FAMILIES[:3], *FAMILIES[:1] * 5])

    def constant():
        type_, texts = chance.choice([*family.values()])
        text = chance.choice(texts)
        return chance.choice([f"'{text}'", f"'{text}'::{type_}", *[text] * 3 * (family is FAMILIES[0])])

    def value():
        name, (type_, _) = chance.choice([*family]), chance.choice([*family.values()])
        forms = [name] * 8 + [f"{name}::{type_}"]
        if family is FAMILIES[0]:
            forms += [f"-{name}", f"({name} {chance.choice('+-*')} {chance.choice([constant(), *family])})"]
        return chance.choice(forms)

    compare = chance.choice(["=", "<>", "<", "<=", ">", ">="])
    return chance.choice(
        [
            *[f"{value()} {compare} {value()}", f"{value()} {compare} {constant()}"] * 3,
            f"{constant()} {compare} {value()}",
            f"{value()} IN ({constant()}, {constant()})",
            f"{value()} NOT IN ({constant()}, {constant()}, {chance.choice([constant, value])()})",
            f"{value()} BETWEEN {constant()} AND {constant()}",
            f"length({value()}) {compare} 2 OR {value()} IS NULL",
        ]
    )


def verdicts(connection, seed, count):
    """Generated checks that PostgreSQL can run: whether each agrees on all rows, or None if it need not."""
    chance, declaration = Random(seed), declared()
    rows = [[chance.choice([*texts, *texts, None]) for _, texts in COLUMNS.values()] for _ in range(300)]
    connection.execute(f"SET timezone = UTC; CREATE TEMPORARY TABLE x (place serial, {DEFINED})")
    with connection.cursor().copy(f"COPY x ({', '.join(COLUMNS)}) FROM STDIN") as copy:
        for row in rows:
            copy.write_row(row)
    readers = {each.name: text_forms.reader(of_field(each)) for each in declaration.fields}
    rules = Constraints(Table.new("x", declaration), ())
    typed = [
        {name: text if text is None else readers[name](text) for name, text in zip(COLUMNS, row, strict=True)}
        for row in rows
    ]
    documents = [rules.valid(each).stored for each in typed]
    found = {}
    for text in [condition(chance) for _ in range(count)]:
        try:
            [expected] = connection.execute(f"SELECT array_agg({text} ORDER BY place) FROM x").fetchone()
            change = planned(text)
            holds = compiled(change.steps[0].declaration.checks[0].condition, declaration.fields)
        except (psycopg.DataError, psycopg.ProgrammingError):
            continue
        except (QueryError, DeclarationInvalid):
            found[text] = None
        else:
            found[text] = [*map(holds, documents)] == expected
    return found


@pytest.mark.system
def test_generated_checks_agree_with_postgres(postgres_server):
    with psycopg.connect(postgres_server.dsn, autocommit=True) as connection:
        found = verdicts(connection, 1, 1200)
    assert [text for text, agrees in found.items() if agrees is False] == []
    assert sum(map(bool, found.values())) > 0.7 * len(found) > 600


@pytest.mark.parametrize(
    "text",
    [
        *("r NOT IN (0.1, 0.2)", "b < f", "m * 2 <= f", "b > 1.5::float8", "n > 0::float8", "b + n > -m"),
        *("c <> t", "c <> 'ab '", "length(c) > 1", "z > DATE '2026-01-01'", "x.o"),
        " AND ".join(["i > 0"] * 200),
    ],
)
def test_a_check_whose_casts_are_harmless_is_accepted(text):
    declaration = declared(text)
    assert compiled(declaration.checks[0].condition, declaration.fields)({}) in (None, True)


@pytest.mark.parametrize(
    "text",
    [
        *("i::smallint > 0", "f + 1 > 0", "length(y) > 1", "i > NULL"),
        *("c <> v", "n < f", "n = 0.1::float8", "m * i <= f", "n >= r"),
        *("i IN (SELECT 1)", "i > $1", "z < now()", "t = current_user"),
    ],
)
def test_a_check_that_a_declaration_cannot_express_is_refused(text):
    with pytest.raises(QueryError) as refused:
        declared(text)
    assert refused.value.sqlstate == "0A000"
