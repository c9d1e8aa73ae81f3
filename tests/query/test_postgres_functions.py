"""PostgreSQL judges every listed cast, operator and function on edge values.

Calls with constants are computed when they are resolved, so most need no statement.
STELE_TEST_CASES sets the number of cases for each entry.
"""

import itertools
import os
import random
from pathlib import Path

import pytest

from stele.query.errors import QueryError
from stele.query.postgres import aggregates, casts, functions, operators, text_forms, types
from stele.query.postgres.sqlstates import NOT_SUPPORTED, Invalid
from stele.query.postgres.statement import plan
from stele.query.postgres.types import TEXT, UNKNOWN, Type, Typed
from stele.query.syntax.tree import Literal_
from tests.postgres_server import postgres_server  # noqa: F401

CASES_PER_ENTRY = int(os.environ.get("STELE_TEST_CASES", "12"))

TIMES = (
    "2024-02-29 23:59:59.9999995|2023-01-31 12:00:00.5"
    "|1999-12-31 23:59:59.5+05:30|2000-01-01|2021-01-03T01:02:03Z"
    "|0001-01-01|9999-12-31 24:00|1969-07-20 20:17:40.123456-08|2020-03-01 +00|20260131|1900-3-4 1:2:3.000123"
)
TEXTS = '|a| a b |Zebra ß|äÖ€😀|a_b%|a\\b|2020-01-01T00:00:00Z|12|,|a,b,,c|b|NULL|it\'s "x"'
EDGES = {
    "bool": "t|f",
    "int2": "0|1|-1|7|32767|-32768",
    "int4": "0|1|-1|2|3|-2|10|65|2147483647|-2147483648",
    "int8": "0|-1|3|9007199254740993|9223372036854775807|-9223372036854775808|16777217",
    "numeric": (
        "0|0.00|1|-2.5|0.5|10.50|3|9999|10000|0.0001|0.00009999|-123456789.987654321|1e25|1e-30|2147483647.5"
    ),
    "float4": "0|-0|0.1|2.5|-3.5|1e6|123456|16777216|3.4e38|1e-45|1.17549435e-38|33554448|0.00001",
    "float8": "0|-0|0.1|2.5|-3.5|1e15|123456789012345.6|1e23|1.7e308|5e-324|0.0001|1e-5|7|2147483647.5",
    "text": TEXTS,
    "varchar": TEXTS,
    "bpchar": TEXTS,
    "date": TIMES,
    "timestamp": TIMES,
    "timestamptz": TIMES,
    "time": "0:00|24:00|23:59:59.9999995|12:00:00.5 AM|1:02 pm|9:5:60|2000-01-01 10:11:12.345678+02|13:00 PM",
    "inet": "10.0.0.1|10.0.0.1/8|10.0.0.0/9|0.0.0.0/0|::1|::FFFF:1.2.3.4/120|2001:db8::/32|::2:3|1:0:2::/0",
    "cidr": "10.0.0.1|10.0.0.0/8|0.0.0.0/0|::1|::FFFF:1.2.3.0/120|2001:db8::/32|10.0.0.1/8",
    "interval": (
        "0|1 mon|30 days|-1 year 2 mons -3 days 04:05:06.7"
        "|1.5 years 2.25 weeks|25:00|1 -0:00:01.5|P1Y2M3DT4H5.5S"
        "|@ 3 hours 1 min ago|1.33 mons 0.7 days|-1.5 s|1234 years|1 day 2 ms"
    ),
    "jsonb": (
        'null|1.50|"a"|true|[]|{}|[1,"a",null,[2],{"a":1}]'
        '|{"b":1e2,"a":null,"aa":{"a":[1,"é\\n\\u007f"]}}|[1]|{"a":1}|1'
    ),
    "json": (
        ' null |1.50|"a"|true|[ ]|{}|[1,"a" , null,[2 ],{"a":1}]'
        '|{"aa":{"a":[1,"é\\n"]}, "aa":1e2,"\\u0061":null}|{"a":"\\ud83d"}|["\\u0000"]'
    ),
    "uuid": "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11|{00000000000000000000000000000001}",
    "_text": '{}|{a}|{aa,a,-1}|{ a b ,"",NULL,"null","\\"\\\\"}|{4,a}|{0}',
    "bytea": "|abc|\\x00 fF|é\\\\\\001|\\x0|a\\b|" + "x" * 57 + "|" + "y" * 60,
    "_int4": "{}|{1}|{1,2,NULL}|{2,1}",
    "_numeric": "{1.0}|{1.55,NULL}",
}
WRONG = (
    "| |x|1x|1.5| +12 |-|1e3|.5|5.|1e400|1e-400|99999999999999999999"
    "|tr|o|OFF|2023-02-29|2020-13-01|{1,}|{|[1,]|{a,{b}}|1 day 1 day"
)
UNITS = (
    "microseconds|MS|second|minute|hour|day|week|month"
    "|quarter|year|decade|century|millennium|dow|isodow|doy|isoyear"
    "|epoch|timezone|timezone_hour|timezone_minute|eon"
)
PATTERNS = "|a|^a.b|b$|^$|[^a-z]|^\\d{4}-\\d{2}|\\s\\w|z?e(br)*a|[A-Z]{1,2}e|\\W\\S|(a*)*c|ö|[,_-]|a\\\\|()"
SPECIAL = {
    **dict.fromkeys(("extract", "date_part", "date_trunc"), (0, UNITS)),
    "timezone": (0, "UTC|europe/dublin|Asia/Kathmandu|CET|pdt|UTC+3|-03:30|5|Mars/Olympus"),
    "encode": (1, "hex|BASE64"),
    "decode": (1, "hex"),
    "to_char": (
        1,
        '|YYYY-MM-DD"T"HH24:MI:SS.US|Day, FMDD FMMonth yyyy|dy MON YY HH12 am PM'
        "|IYYY IW ID Q DDD D MS|FMHH FMMS FMUS FMYY FMMI|TZ tz OF TZH:TZM",
    ),
}
MODIFIED = [
    ("numeric", (4, 1)),
    ("numeric", (2, 2)),
    ("varchar", (2,)),
    ("bpchar", (4,)),
    ("timestamptz", (0,)),
    ("time", (0,)),
]
JUDGE = """
CREATE OR REPLACE FUNCTION judged(expression text) RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE found text[];
BEGIN
    EXECUTE 'SELECT ARRAY[pg_typeof(x)::oid::text, CASE WHEN x IS NOT NULL THEN format(''%s'', x) END]'
        || ' FROM (SELECT ' || expression || ' AS x) t' INTO found;
    RETURN found;
EXCEPTION WHEN OTHERS THEN RETURN ARRAY['error', SQLSTATE];
END $$"""


def constant(name, text):
    """The SQL of a constant, and a function that resolves it."""
    sql = "NULL" if text is None else "'" + text.replace("'", "''") + "'"
    if name == "unknown":
        return sql, lambda: Typed(Literal_(text), UNKNOWN)
    type_ = types.type_named(name, (5,) if name == "bpchar" else ())
    return f"({sql}::{type_})", lambda: casts.coerce(Typed(Literal_(text), UNKNOWN), type_, "explicit")


def edges(name):
    return [constant(name, each) for each in [*EDGES.get(name, "1|a|{1}").split("|"), None]]


def some(choices, count=CASES_PER_ENTRY):
    every = [*itertools.product(*choices)]
    return random.Random(len(every)).sample(every, min(count, len(every)))


def called(name, arguments):
    def resolve():
        given = [each() for _, each in arguments]
        return (functions.call if name.isidentifier() else operators.operator)(name, given)

    sql = [each for each, _ in arguments]
    if not name.isidentifier():
        return " ".join([*sql[:-1], name, sql[-1]]), resolve
    is_keyword = name in ("coalesce", "nullif", "greatest", "least")
    return f"{'' if is_keyword else 'pg_catalog.'}{name}({', '.join(sql)})", resolve


def cast(value, type_):
    return f"{value[0]}::{type_}", lambda: casts.coerce(value[1](), type_, "explicit")


def of_casts():
    targets = [Type(each) for each in EDGES if each != "bpchar"] + [
        types.type_named(*each) for each in MODIFIED
    ]
    for name, target in itertools.product(EDGES, targets):
        yield from (cast(each, target) for (each,) in some([edges(name)], CASES_PER_ENTRY // 3))
    for name in EDGES.keys() - {"bpchar"}:
        yield from edges(name)
        yield from (constant(name, each) for each in WRONG.split("|"))


def of_lists():
    for name, signatures in [*operators.OPERATORS.items(), *functions.FUNCTIONS.items()]:
        for each in signatures:
            if Type("money") in each.parameters:
                continue  # Only mirrored columns have this type, and no statement can name it.
            choices = [edges(parameter.name) for parameter in each.parameters]
            if name in ("to_date", "to_timestamp") and len(choices) == 2:
                continue
            if len(choices) == 3 and name == "date_trunc":
                choices[2] = [constant("text", text) for text in SPECIAL["timezone"][1].split("|")]
            if name in SPECIAL and each.parameters[SPECIAL[name][0]] == TEXT:
                place, texts = SPECIAL[name]
                choices[place] = [constant("text", text) for text in texts.split("|")]
            if name == "regexp_replace" or (each.parameters == (TEXT, TEXT) and name == "substring"):
                continue
            if name == "make_interval":  # PostgreSQL 15 overflows silently.
                choices = [each[1:5] for each in choices]
            if name in ("repeat", "lpad", "rpad"):
                choices[1] = choices[1][:8]
            yield from (called(name, arguments) for arguments in some(choices))


def of_patterns():
    regular = [*PATTERNS.split("|"), "(a|b)+,", "^(a|)$", "b*", "a|a,b|,b,+", "b,,c|,", "^.|.$"]
    likes = ["", "%", "_", "a\\_b\\%", "%\\b", "%\\\\%", "z%ß", "Ä%", "_ _%", "a"]
    for names, patterns in ((("~", "!~*"), regular), (("~~*",), likes)):
        for name in names:
            choices = [edges("text") + edges("bpchar"), [constant("unknown", each) for each in patterns]]
            yield from (called(name, each) for each in some(choices, 10 * CASES_PER_ENTRY))
    rest = [[constant("text", each) for each in texts] for texts in (regular, ["", "-"], ["", "g", "gi"])]
    for each in some([edges("text"), *rest], 10 * CASES_PER_ENTRY):
        yield called("regexp_replace", each)
        yield called("substring", each[:2])


def of_mixed_types():
    """Arguments of any types, to judge which signature is chosen."""
    choose = random.Random(60)
    values = [each for name in [*EDGES, *["unknown"] * 3, "int4"] for each in edges(name)[1:4]]
    counts = {
        **dict.fromkeys(("=", "<", ">=", "IS DISTINCT FROM", "&&"), (2,)),
        **{
            name: [len(each.parameters) for each in signatures]
            for name, signatures in [*operators.OPERATORS.items(), *functions.FUNCTIONS.items()]
        },
        **{name: range(least, min(most, 3) + 1) for name, (least, most, _) in functions.GENERIC.items()},
    }
    for name, possible in counts.items():
        for _ in range(CASES_PER_ENTRY * (1 if name in functions.FUNCTIONS else 5)):
            yield called(name, choose.choices(values, k=choose.choice(possible)))


def answer(resolve):
    try:
        found = resolve()
        return [str(found.type.oid), text_forms.writer(found.type)(found.node.value)]
    except Invalid as error:
        return ["error", error.sqlstate]


def differences(server, answers, *, is_lenient):
    """`is_lenient`: of several mistakes, each side may report another one."""
    server.sql(JUDGE)
    judged = server.sql("SET TIME ZONE 'UTC'; SELECT each, judged(each) FROM unnest(%s) each", [[*answers]])
    return [
        f"{sql}: {answers[sql]}, not {wanted}"
        for sql, wanted in judged
        if answers[sql] != wanted and not (is_lenient and wanted[0] == answers[sql][0] == "error")
    ]


@pytest.mark.system
@pytest.mark.parametrize("cases_of", [of_casts, of_lists, of_patterns])
def test_answers_are_those_of_postgresql(postgres_server, cases_of):  # noqa: F811
    answers = {sql: answer(resolve) for sql, resolve in cases_of()}
    compared = {sql: each for sql, each in answers.items() if each != ["error", NOT_SUPPORTED]}
    assert not (found := differences(postgres_server, compared, is_lenient=False)), "\n".join(found)
    assert len(compared) > len(answers) * 0.85


@pytest.mark.system
def test_mixed_types_choose_the_signature_of_postgresql(postgres_server):  # noqa: F811
    answers = {sql: answer(resolve) for sql, resolve in of_mixed_types()}
    refusals = [["error", each] for each in (NOT_SUPPORTED, "42883", "42725")]
    refused = {sql: each for sql, each in answers.items() if each in refusals}
    compared = {sql: each for sql, each in answers.items() if sql not in refused}
    assert not (found := differences(postgres_server, compared, is_lenient=True)), "\n".join(found)
    # Most of these calls are mistakes, so only refusals of calls that PostgreSQL answers count.
    lacking = differences(postgres_server, refused, is_lenient=True)
    answered = sum(each[0] != "error" for each in answers.values())
    assert len(lacking) < 0.05 * answered, "\n".join(lacking)


OVER_ROWS = """\
count(DISTINCT v); count(*) FILTER (WHERE v IS NULL); sum(v); sum(DISTINCT v); avg(v); min(v); max(v)
avg(v) FILTER (WHERE n > 9); variance(v); stddev(v); stddev_pop(v); bool_and(v); bool_or(v); jsonb_agg(v)
string_agg(v, ',' ORDER BY n DESC); string_agg(DISTINCT v, NULL); array_agg(v ORDER BY v DESC, n)
array_agg(DISTINCT v); array_agg(v) FILTER (WHERE n > 1); array_agg(v < w); array_agg(v = w)
array_agg(v IS DISTINCT FROM w); array_agg(v IN (w, NULL)); array_agg(v = ANY(ARRAY[w, v]))
array_agg(v <> ALL(ARRAY[w])); array_agg(v >= ALL(ARRAY[w, NULL])); array_agg(v NOT IN ('1', '2.5'))
array_agg(v LIKE '%a\\_%'); array_agg(v LIKE w); array_agg((ARRAY[v, w])[n]); array_agg(coalesce(v, w))
sum(v) OVER (ORDER BY n); avg(v) OVER (ORDER BY n ROWS 1 PRECEDING); max(v) OVER (ORDER BY n)
array_agg(v) OVER (ORDER BY n); bool_and(v) OVER (ORDER BY n); lag(v, 1, w) OVER (ORDER BY n)
rank() OVER (ORDER BY v); count(*) OVER (PARTITION BY v)"""


def of_rows():
    """Aggregates and windows, and operators whose operands are not constant."""
    expressions, choose = OVER_ROWS.replace("\n", "; ").split("; "), random.Random(60)
    for name, expression in some([EDGES, expressions], 15 * CASES_PER_ENTRY):
        values = choose.choices(edges(name), k=3)
        pairs = enumerate(itertools.pairwise([each for each, _ in (*values, *values[:2])]))
        rows = ", ".join(f"({n}, {v}, {w})" for n, (v, w) in pairs)
        source = f"FROM (VALUES {rows}) t (n, v, w)"
        if "OVER" in expression:
            source += " ORDER BY n OFFSET 2 LIMIT 1"
        yield f"(SELECT {expression} {source})"


def selected(sql):
    try:
        found = plan(f"SELECT {sql}", [])
        return [str(types.OIDS[found.columns[0].type]), *next(iter(found.rows({})))]
    except QueryError as error:
        return ["error", error.sqlstate]


@pytest.mark.system
def test_aggregates_are_those_of_postgresql(postgres_server):  # noqa: F811
    answers = {sql: selected(sql) for sql in of_rows()}
    compared = {sql: each for sql, each in answers.items() if each[1] not in (NOT_SUPPORTED, "42883")}
    assert not (found := differences(postgres_server, compared, is_lenient=True)), "\n".join(found)
    assert len(compared) > len(answers) / 2


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("repeat", [("text", "ab"), ("int4", "2000000000")]),
        ("lpad", [("text", "a"), ("int4", "2000000000")]),
        ("replace", [("text", "a" * 10_000), ("text", "a"), ("text", "b" * 10_000)]),
        ("round", [("numeric", "1"), ("int4", "2000000000")]),
        ("*", [("numeric", "1e3000"), ("numeric", "1e3000")]),
        ("~", [("text", "a"), ("text", "((a{200}){200}){200}")]),
        ("~~*", [("text", "a" * 1_000_000), ("text", "%" + "a_" * 10_000)]),
        ("jsonb_typeof", [("jsonb", "[" * 100_000)]),
    ],
)
def test_large_work_is_refused(name, arguments):
    _, resolve = called(name, [constant(*each) for each in arguments])
    assert answer(resolve) in (["error", "54000"], ["error", NOT_SUPPORTED])


def test_a_regular_expression_does_not_backtrack():
    _, resolve = called("~", [constant("text", "a" * 1000), constant("text", "(a*)*b")])
    assert answer(resolve) == ["16", "f"]


def test_the_manual_lists_every_function():
    page = (Path(__file__).parents[2] / "docs/reference/postgres-sql.md").read_text()
    names = {*functions.FUNCTIONS, *functions.GENERIC, *aggregates.AGGREGATES, *aggregates.WINDOW_FUNCTIONS}
    assert not {each for each in names if f"`{each}`" not in page}
