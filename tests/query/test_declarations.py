"""CREATE TABLE and ALTER TABLE give the declarations that they state, or say what to write instead."""

import random
import time

import msgspec
import pytest

from stele.query.errors import QueryInvalid
from stele.query.plan.statement import plan
from stele.query.syntax.declarations import altered, create_table_text, definitions_of, parse_declaration
from stele.query.syntax.schema import CreateTable, SchemaChange
from stele.query.syntax.tokens import may_change
from stele.rules.declaration import Check, Condition, Declaration, Field
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated

FIELDS = (
    "n INT, b DECIMAL(38, 2), s STRING, day DATE, at TIMESTAMP, ok BOOL, xs ARRAY<INT>, "
    "legs ARRAY<OBJECT<Amount DECIMAL(9, 2)>>, o OBJECT<x INT>"
)


def change(text):
    """The change as it reaches the node."""
    made = plan(text, ["t"]).schema_change
    return msgspec.msgpack.decode(msgspec.msgpack.encode(made), type=SchemaChange)


def test_create_table_has_fields_checks_and_options():
    text = (
        "CREATE TABLE IF NOT EXISTS u (Balance DECIMAL(38, 2) NOT NULL CHECK (balance >= 0)) "
        "WITH (write_once = TRUE, aws_tags = `{'team': 'a'}`, closed = TRUE)"
    )
    condition = Condition(">=", (Condition("field", path=("Balance",)), Condition("number", value="0")))
    declared = Declaration(
        (Field("DECIMAL", "Balance", True, 38, 2),), (Check("Balance_check", condition),), closed=True
    )
    assert change(text) == CreateTable("u", {"team": "a"}, True, declared, write_once=True)
    assert change("CREATE TABLE u () WITH (closed = FALSE)") == CreateTable("u")
    assert parse_declaration([]) is None


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("a text null, b varchar, c character varying", "a STRING, b STRING, c STRING"),
        ("a bigint, b double precision, c boolean", "a INT, b FLOAT, c BOOL"),
        ("a numeric(5), b timestamp(6) with time zone", "a DECIMAL(5, 0), b TIMESTAMP"),
        (
            "a STRUCT<b: LIST<TUPLE<c INT NOT NULL>>> NOT NULL",
            "a OBJECT<b ARRAY<OBJECT<c INT NOT NULL>>> NOT NULL",
        ),
        ("a ARRAY<ARRAY<INT>>, b OBJECT, c ARRAY", "a ARRAY<ARRAY<INT>>, b OBJECT, c ARRAY"),
        ("at DATE, date DATE, key INT, value INT", '"at" DATE, date DATE, key INT, value INT'),
        ("check INT, constraint INT, unique BOOL", "check INT, constraint INT, unique BOOL"),
        (
            "a INT CHECK (a > 0) NOT NULL CHECK (a < b), b INT, "
            "CHECK (a <> 5), CONSTRAINT a_check CHECK (b > 0)",
            "a INT NOT NULL, b INT, CONSTRAINT a_check1 CHECK (a > 0), CONSTRAINT check CHECK (a < b), "
            "CONSTRAINT a_check2 CHECK (a <> 5), CONSTRAINT a_check CHECK (b > 0)",
        ),
    ],
)
def test_definitions(written, meant):
    assert ", ".join(definitions_of(parse_declaration([written]))) == meant


@pytest.mark.parametrize(
    ("condition", "passes", "fails"),
    [
        ("N != -1", {"n": 1}, {"n": -1}),
        ("n NOT BETWEEN 1 AND 3 AND ok", {"n": 4, "ok": True}, {"n": 3, "ok": True}),
        ("n = 1 OR n = 2 AND NOT ok", {"n": 1, "ok": True}, {"n": 2, "ok": True}),
        ("n - 1 - 1 = -n", {"n": 1}, {"n": 0}),
        ("n < 1.5e1", {"n": 14}, {"n": 15}),
        ("s NOT IN ('a', 'it''s')", {"s": "b"}, {"s": "it's"}),
        ("o.X IS NOT NULL", {"o": {"x": 0}}, {}),
        ("b < 90000000000000000000.02", {"b": "90000000000000000000.01"}, {"b": "90000000000000000000.02"}),
        ("b IN ('9.5', DECIMAL '1', `2d0`)", {"b": "9.50"}, {"b": "9.51"}),
        ("at >= '2026-03-29'", {"at": "2026-03-29T00:00:00Z"}, {"at": "2026-03-29T00:30:00+01:00"}),
        (
            "TIMESTAMP '2026-03-29 10:00:00+02' > at",
            {"at": "2026-03-29T07:59:59Z"},
            {"at": "2026-03-29T08:00:00Z"},
        ),
        ("day BETWEEN `2026T` AND DATE '2026-02-01'", {"day": "2026-01-01"}, {"day": "2025-12-31"}),
        ("CHAR_LENGTH(s) = CARDINALITY(xs)", {"s": "é", "xs": [1]}, {"s": "", "xs": [1]}),
        ("SUM(xs) + COLL_SUM(xs[*]) = 6", {"xs": [1, 2]}, {"xs": [1]}),
        ("SUM(LEGS[*].amount) = '0'", {"legs": [{"Amount": 1}, {"Amount": -1}]}, {"legs": [{"Amount": 1}]}),
    ],
)
def test_checks(condition, passes, fails):
    rules = rules_of(parse_declaration([FIELDS, f"CHECK ({condition})"]))
    rules.check(rules.stored(passes))
    document = rules.stored(fails)
    with pytest.raises(ConstraintViolated, match="check"):
        rules.check(document)


@pytest.mark.parametrize(
    ("definition", "hint"),
    [
        ("CONSTRAINT u UNIQUE (n)", "CREATE UNIQUE INDEX"),
        ("KEY by_n (n)", "CREATE INDEX"),
        ("a INT NOT NULL DEFAULT 0", "COALESCE"),
        ("a VARCHAR(3)", "LENGTH"),
        ("a SMALLINT", "BETWEEN"),
        ("a DECIMAL", "DECIMAL(38, 2)"),
        ("a DECIMAL(39, 2)", "38"),
        ("a TIMESTAMP(3)", "six decimals"),
        ("a INT[]", "ARRAY<INT>"),
        ("a INT NULL NOT NULL", "either"),
        ("a ARRAY<INT>>", "'>'"),
        ("a OBJECT<b INT CHECK (b > 0)>", "outermost"),
        ("N INT", "twice"),
        ("a INT) WITH (closed = TRUE", "end of the definition"),
        ("CHECK (n / 2 > 0)", "+, -"),
        ("CHECK (UPPER(s) = s)", "LENGTH"),
        ("CHECK (s NOT LIKE 'a%')", "IN"),
        ("CHECK (n <> NULL)", "IS NOT NULL"),
        ("CHECK (n > ?)", "parameters"),
        ("CHECK (day < CURRENT_DATE)", "clock"),
        ('CHECK ("N" > 0)', "not declared"),
        ("CHECK (xs[*] > 0)", "SUM"),
        ("CHECK (s = 1)", "compares"),
        ("CHECK (s > DATE '2026-01-01')", "DATE or TIMESTAMP"),
        ("CHECK (day > '2026-02-30')", "no time"),
        ("CHECK (day > '2026-02-03T10:00:00Z')", "time of day"),
        ("CHECK (b > 'NaN')", "number"),
        ("CHECK (b > 1e999999999)", "100 digits"),
    ],
)
def test_what_cannot_be_honoured_is_refused(definition, hint):
    with pytest.raises(QueryInvalid) as raised:
        parse_declaration([FIELDS, definition])
    assert hint in str(raised.value)


@pytest.mark.parametrize(
    "definition",
    [
        "a " + "ARRAY<" * 5_000,
        "CHECK (" + "(" * 5_000,
        "CHECK (" + "NOT " * 5_000,
        "CHECK (n" + " + n" * 5_000 + " > 0)",
        "CHECK (" + "(" * 40 + "ok" + " BETWEEN ok AND ok)" * 40 + ")",
        ", ".join(f"a{each} INT" for each in range(5_000)),
    ],
    ids=range(6),
)
def test_excessive_definitions_are_refused_quickly(definition):
    began_s = time.process_time()
    with pytest.raises(QueryInvalid, match=r"at most|more than"):
        parse_declaration([FIELDS, definition])
    assert time.process_time() - began_s < 2


BEFORE = "a INT NOT NULL, o OBJECT<xs ARRAY<OBJECT<x INT>>>, CONSTRAINT c CHECK (a > 0)"


@pytest.mark.parametrize(
    ("actions", "old", "new"),
    [
        (
            "ADD CHECK (b > a), ADD COLUMN b INT",
            ", CONSTRAINT c CHECK (a > 0)",
            ", b INT, CONSTRAINT c CHECK (a > 0), CHECK (b > a)",
        ),
        ("ADD column DATE, ADD COLUMN date DATE", ">>>", ">>>, column DATE, date DATE"),
        ("ADD o.xs[*].y BOOL", "x INT", "x INT, y BOOL"),
        ("ALTER COLUMN A DROP NOT NULL", " NOT NULL", ""),
        ("ALTER a SET DATA TYPE DECIMAL(9, 2)", "a INT", "a DECIMAL(9, 2)"),
        ("ALTER o.xs[*].x SET NOT NULL, ALTER o.xs[*].x TYPE FLOAT", "x INT", "x FLOAT NOT NULL"),
        ("DROP COLUMN o.xs", "<xs ARRAY<OBJECT<x INT>>>", ""),
        ("DROP a, DROP CONSTRAINT C", BEFORE, "o OBJECT<xs ARRAY<OBJECT<x INT>>>"),
        ("DROP CONSTRAINT c, ADD CONSTRAINT c CHECK (a > 1)", "a > 0", "a > 1"),
        ("ADD IF NOT EXISTS a BOOL CHECK (a), DROP IF EXISTS z, DROP CONSTRAINT IF EXISTS z", "", ""),
    ],
)
def test_alter_table(actions, old, new):
    made = change(f"ALTER TABLE T {actions};")
    assert (made.table, made.write_once) == ("t", None)
    assert altered(parse_declaration([BEFORE]), made) == parse_declaration([BEFORE.replace(old, new)])


def test_alter_table_sets_options():
    made = change("/* now */ ALTER TABLE t ADD a INT, SET (closed = TRUE, write_once = TRUE)")
    closed = altered(None, made)
    assert (closed, made.write_once) == (parse_declaration(["a INT"], closed=True), True)
    assert altered(closed, change("ALTER TABLE t ADD b INT")).closed
    assert altered(closed, change("ALTER TABLE t DROP a, SET (closed = FALSE)")) is None
    assert may_change("alter table t drop a")


@pytest.mark.parametrize(
    ("actions", "hint"),
    [
        ("DROP a", "DROP CONSTRAINT c"),
        ("DROP z", "REMOVE"),
        ("DROP CONSTRAINT z", "has c"),
        ("ADD A INT", "twice"),
        ("ADD a.b INT", "OBJECT"),
        ("ADD CONSTRAINT c CHECK (a > 1)", "twice"),
        ("ALTER a TYPE STRING", "compares"),
        ("ALTER a SET DEFAULT 1", "COALESCE"),
        ("SET (closed = TRUE, closed = FALSE)", "twice"),
    ],
)
def test_wrong_alterations_are_refused(actions, hint):
    with pytest.raises(QueryInvalid, match=hint):
        altered(parse_declaration([BEFORE]), change(f"ALTER TABLE t {actions}"))


_WORDS = "a B at date timestamp check constraint key unique primary not null true sum length now if é int"
NAMES = [*_WORDS.split(), "current_date", "a b", 'q"', "a.b", "1", "x$", "column"]


def random_field(rng, name, depth):
    kind = rng.choice(["STRING", "INT", "FLOAT", "BOOL", "DECIMAL", "DATE", "TIMESTAMP", "OBJECT", "ARRAY"])
    more = {}
    if kind == "DECIMAL":
        more = {"precision": (precision := rng.randint(1, 38)), "scale": rng.randint(0, precision)}
    elif kind == "OBJECT" and depth:
        more = {"fields": tuple(random_field(rng, each, depth - 1) for each in rng.sample(NAMES, 2))}
    elif kind == "ARRAY" and depth:
        more = {"items": random_field(rng, "", depth - 1)}
    return Field(kind, name, rng.random() < 0.3, **more)


def random_condition(rng, names, kind, depth):
    """`names` are those of an INT, a STRING, a TIMESTAMP and an array of INT."""
    number, text, moment, array = (Condition("field", path=(each,)) for each in names)

    def made(op, *kinds):
        return Condition(op, tuple(random_condition(rng, names, each, depth - 1) for each in kinds))

    literal = Condition("number", value=rng.choice(["0", "-1", "1.50", "-" + "9" * 38 + ".01"]))
    if kind == "number":
        leaves = [number, literal, Condition("sum", path=array.path), Condition("length", (text,))]
        return made(rng.choice("+-"), kind, kind) if depth > 0 and rng.random() < 0.5 else rng.choice(leaves)
    if depth <= 0:
        return rng.choice(
            [
                Condition("in", (text, Condition("text", value="it's -- "), Condition("text"))),
                Condition("<", (moment, Condition("text", value="2026-03-29T09:00:00.000000Z"))),
                Condition("=", (Condition("true"), Condition("is-null", (array,)))),
                Condition(">", (number, literal)),
            ]
        )
    return made(
        *rng.choice(
            [
                (rng.choice(["and", "or"]), *["bool"] * rng.randint(2, 3)),
                (rng.choice(["=", "<>", "<", "<=", ">", ">="]), *[rng.choice(["number", "bool"])] * 2),
                ("is-null", rng.choice(["number", "bool"])),
                ("not", "bool"),
            ]
        )
    )


@pytest.mark.system
def test_random_declarations_are_parsed_from_their_text():
    rng = random.Random(42)
    for _ in range(300):
        names = rng.sample(NAMES, 8)
        fields = (
            *map(Field, ("INT", "STRING", "TIMESTAMP"), names),
            Field("ARRAY", names[3], items=Field("INT")),
            *(random_field(rng, each, 3) for each in names[4:]),
        )
        parts = tuple(random_condition(rng, names[:4], "bool", depth) for depth in (0, 3))
        declared = Declaration(
            fields, (Check(rng.choice(NAMES), Condition("or", parts)),), rng.random() < 0.5
        )
        assert parse_declaration(definitions_of(declared), closed=declared.closed) == declared
        wanted = CreateTable(names[0], declaration=declared, write_once=rng.random() < 0.5)
        assert change(create_table_text(names[0], declared, wanted.write_once)) == wanted
