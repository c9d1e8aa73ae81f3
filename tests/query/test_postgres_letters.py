"""PostgreSQL with C.UTF-8 judges what is a letter, a space, and a letter's other case."""

import unicodedata

import psycopg
import pytest

from stele.query.errors import QueryError
from stele.query.postgres.statement import plan
from tests.postgres_server import postgres_server  # noqa: F401

SAMPLE = "aIkS_1 üÜßẞıİſKÅµÿǄǅǆΣσςᾳᾼΐŉЖжԱაⓐⒶⅷ𐐀ªº²½٣中あकि्ี\u0301\u0345€😀\x1c\x85\xa0\u2003\u2007\u2028\u3000"
EXPRESSIONS = (
    *("upper($1)", "lower($1 || 'Σ')", "initcap('a' || $1 || 'A ' || $1)", r"$1 ~ '\w'", r"$1 ~ '[^\s]'"),
    *(r"$1 ~* '[\W]'", "$1 ~* '[a-z]'", "$1 ~* '[^üΣ]'", "$1 ~* 'ı|ǅ|ς'", "upper($1) ILIKE $1"),
    *("'I' ILIKE $1", "$1 ILIKE '_'", "regexp_replace('aÜ' || $1, 'ü.', '', 'i')"),
)


def answer(expression, text):
    [[found]] = plan(f"SELECT ({expression})::text", (), parameter_types=["text"]).rows({}, [text])
    return found


@pytest.mark.system
def test_letters_agree_with_postgres(postgres_server):  # noqa: F811
    with psycopg.connect(postgres_server.dsn) as connection:
        for expression in EXPRESSIONS:
            query = f"SELECT c, ({expression.replace('$1', 'c')})::text FROM unnest(%s::text[]) c"  # noqa: S608
            expected = dict(connection.execute(query, [[*SAMPLE]]).fetchall())
            assert {each: answer(expression, each) for each in SAMPLE} == expected, expression
        old = "".join(each for each in map(chr, range(1, 0x250)) if unicodedata.ucd_3_2_0.name(each, ""))
        for name in ("upper", "lower", "initcap"):
            assert (answer(f"{name}($1)", old),) == connection.execute(f"SELECT {name}(%s)", [old]).fetchone()


@pytest.mark.parametrize(
    "expression",
    ['upper($1 COLLATE "C")', '$1 ILIKE ($1 COLLATE "POSIX")', """$1 COLLATE "C" ILIKE ANY (ARRAY['u'])"""],
)
def test_the_collation_c_takes_only_ascii_where_case_matters(expression):
    assert answer(expression, "u") in ("U", "true")
    with pytest.raises(QueryError) as refused:
        answer(expression, "ü")
    assert refused.value.sqlstate == "0A000"
    assert answer('upper($1 COLLATE "default") COLLATE "C"', "ü") == "Ü"
