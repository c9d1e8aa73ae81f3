"""Each limit of a schema, a value or a catalogue entry admits its last value, and refuses the next."""

from base64 import b64encode
from datetime import datetime, timedelta, timezone
from decimal import Decimal

import pytest
from msgspec.structs import replace

from stele.format.hold import Hold
from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX, DOCUMENT_SIZE_BYTES_MAX, INTEGER_MAX
from stele.format.signed_write import ApprovalRule, Approvals
from stele.query.syntax.declarations import parse_declaration
from stele.rules import changes, holds
from stele.rules import declaration as bounds
from stele.rules.conditions import condition_text
from stele.rules.contexts import is_content
from stele.rules.conversion import stored_payload
from stele.rules.declaration import Check, Condition, Declaration, Field, Reference
from stele.rules.documents import rules_of
from stele.rules.erasure import Protection
from stele.rules.errors import RuleBroken, Waiver
from stele.rules.index_layout import INDEX_FIELD_LENGTH_MAX, IndexInvalid, key_value, layout_of, parse_field
from stele.rules.keys import document_key
from stele.rules.names import name_protection
from stele.rules.subtypes import LENGTH_MAX, SUBTYPES
from stele.rules.table import IndexDefinition, Retention, Table, TableEntry
from stele.rules.values import Unfit, is_stored, stored_value
from stele.verify.limits import INDEX_KEY_SIZE_BYTES_MAX
from stele.verify.range_shape import KeyRange
from tests.rules.test_documents import ONE, N, nested

INT, TIME, SUM = Field("INT", "n", not_null=True), Field("TIMESTAMP"), Condition("sum", path=("xs",))
ERASE = Approvals(2, (ApprovalRule("erase", 1, ("a",)),))


def declare(*fields, **more):
    rules_of(Declaration(fields, **more))


def checks(*conditions):
    named = tuple(Check(f"c{at}", each) for at, each in enumerate(conditions))
    declare(INT, Field("ARRAY", "xs", items=Field("INT")), checks=named)


def deep(levels, kind):
    if levels == 1:
        return Field("INT")
    inner = deep(levels - 1, kind)
    return Field(kind, items=inner) if kind == "ARRAY" else Field(kind, fields=(replace(inner, name="n"),))


def product(count):
    return N if count == 1 else Condition("*", (product(count - 1), ONE))


def columns(count, is_key=False):
    names = tuple(f"n{at}" for at in range(count))
    declare(*[replace(INT, name=each) for each in names], primary_key=names * is_key)


def change(old=None, **new):
    entry = TableEntry("t", "active", 1, **(old or {}))
    changes.check_step(Table("t@1", entry), Table("t@1", replace(entry, **new)), 5, Waiver.NONE)


def hold(keys, quorum, reason="r"):
    listed = tuple(f"k+0+{b64encode(bytes([1, *[at] * 32])).decode()}" for at in range(keys))
    change(holds=(Hold(5, "by", reason, release_keys=listed, release_quorum=quorum),))


def references(count):
    declare(INT, references=tuple(Reference(f"r{at}", (("n",),), "t") for at in range(count)))


def expiry(days, keep=0, **old):
    change(old, retention=Retention(keep, days))


LIMITS = {  # the lowest and the highest value, or None, and a function that raises beyond them
    "fields": (None, bounds.FIELDS_MAX, columns),
    "key fields": (None, bounds.KEY_FIELDS_MAX, lambda n: columns(n, is_key=True)),
    "references": (None, bounds.REFERENCES_MAX, references),
    "name": (1, bounds.NAME_LENGTH_MAX, lambda n: declare(Field("INT", "n" * n))),
    "objects": (None, bounds.FIELD_DEPTH_MAX, lambda n: declare(replace(deep(n, "OBJECT"), name="n"))),
    "arrays": (None, bounds.FIELD_DEPTH_MAX, lambda n: declare(replace(deep(n, "ARRAY"), name="n"))),
    "precision": (1, bounds.PRECISION_MAX, lambda n: declare(Field("DECIMAL", "n", precision=n))),
    "scale": (0, 5, lambda n: declare(Field("DECIMAL", "n", precision=5, scale=n))),
    "length": (0, LENGTH_MAX, lambda n: declare(Field("STRING", "n", subtype="varchar", length=n))),
    "digits": (0, 6, lambda n: declare(Field("TIMESTAMP", "n", subtype="timestamp", digits=n))),
    "default": (None, bounds.DEFAULT_LENGTH_MAX, lambda n: declare(replace(INT, default="1" * n))),
    "checks": (None, bounds.CHECKS_MAX, lambda n: checks(*[nested(0)] * n)),
    "levels": (None, bounds.CONDITION_DEPTH_MAX, lambda n: checks(nested(n - 2))),
    "terms": (None, bounds.CONDITION_TERMS_MAX, lambda n: checks(Condition("in", (N, *[ONE] * (n - 2))))),
    "factors": (None, bounds.CONDITION_FACTORS_MAX, lambda n: checks(Condition("=", (product(n), N)))),
    "sums on two levels": (
        None,
        bounds.CONDITION_SUMS_MAX,
        lambda n: checks(
            *[Condition("=", (SUM, N))] * (n - 1), Condition("=", (Condition("+", (SUM, N)), N))
        ),
    ),
    "index field": (1, INDEX_FIELD_LENGTH_MAX, lambda n: parse_field("n" * n)),
    "reason": (1, changes.HOLD_REASON_LENGTH_MAX, lambda n: hold(0, 0, "r" * n)),
    "release keys": (1, changes.RELEASE_KEYS_MAX, lambda n: hold(n, 1)),
    "quorum": (1, 3, lambda n: hold(3, n)),
    "keep": (0, changes.RETENTION_DAYS_MAX, lambda n: expiry(None, n)),
    "keep longer": (9, None, lambda n: expiry(None, n, retention=Retention(9, 20))),
    "expiry": (1, changes.RETENTION_DAYS_MAX, expiry),
    "expiry after retention": (9, None, lambda n: expiry(n, 9)),
    "expiry with approvals": (9, None, lambda n: expiry(n, 1, retention=Retention(0, 9), approvals=ERASE)),
}


@pytest.mark.parametrize("name", LIMITS)
def test_a_limit_is_exact(name):
    low, high, attempt = LIMITS[name]
    for last, step in ((low, -1), (high, 1)):
        if last is not None:
            attempt(last), attempt(last - step)
            for beyond in (last + step, last + 2 * step):
                with pytest.raises((RuleBroken, IndexInvalid)):
                    attempt(beyond)


@pytest.mark.parametrize(
    ("field", "fitting", "unfit"),
    [
        (INT, [-INTEGER_MAX, INTEGER_MAX], [-INTEGER_MAX - 1, INTEGER_MAX + 1, True]),
        (SUBTYPES["int2"], [-32768, 32767], [-32769, 32768]),
        (SUBTYPES["int4"], [-(2**31), 2**31 - 1], [-(2**31) - 1, 2**31]),
        (SUBTYPES["int8"], [str(-(2**63)), str(2**63 - 1)], [str(-(2**63) - 1), str(2**63)]),
        (SUBTYPES["float4"], [0.5, -3.4028234663852886e38], [0.1, 2.0**128, -(2.0**128)]),
        (SUBTYPES["numeric"], ["1", "1.0", "9" * 18 + "." + "9" * 20], ["1" * 19, "0." + "0" * 21]),
        (replace(SUBTYPES["varchar"], length=2), ["", "a "], ["abc"]),
        (replace(SUBTYPES["bpchar"], length=2), ["", " a"], ["abc", "a "]),
        (
            replace(SUBTYPES["timestamp"], digits=2),
            ["2026-03-29T09:00:59.120000Z"],
            ["2026-03-29T09:00:00.123000Z", "2026-02-30T09:00:00.000000Z", "2016-12-31T23:59:60Z", 1],
        ),
    ],
)
def test_a_type_has_exactly_its_values(field, fitting, unfit):
    for each in fitting:
        assert is_stored(field)(each)
        assert stored_value(field, each) == each
    for each in unfit:
        assert not is_stored(field)(each)
        with pytest.raises(Unfit):
            stored_value(field, each)


@pytest.mark.parametrize("excess", [-1, 0, 1])
def test_derived_keys_and_converted_documents_stay_within_their_limits(excess):
    keyed, key = parse_declaration(["k STRING PRIMARY KEY"]), "k" * (DOCUMENT_KEY_SIZE_BYTES_MAX + excess)
    assert document_key(keyed, {"k": key}) == (None if excess > 0 else key)
    stored = b'{"a":"1.00","b":"'.ljust(DOCUMENT_SIZE_BYTES_MAX + excess - 2, b"x") + b'"}'
    given = stored.replace(b'"1.00"', b"1")
    assert stored_payload(parse_declaration(["a DECIMAL(5, 2)"]), given) == (given if excess > 0 else stored)


def test_index_keys_hold_times_in_nanoseconds_and_numbers_by_value():
    for time in (datetime(2026, 3, 29, 13, 47, 59, 123456), datetime(1, 1, 1)):
        micros = (time - datetime(1, 1, 1) + timedelta(days=1)) // timedelta(microseconds=1)
        assert key_value(TIME, f"{time.isoformat()}Z") == micros * 1000
    legs = Field("ARRAY", items=Field("OBJECT", fields=(Field("DECIMAL", "a", precision=2, scale=1),)))
    found = key_value(legs, [{"a": "1.5"}, {"a": 0.123}, {"a": "x"}, {}])
    assert found == [{"a": Decimal("1.5")}, {"a": Decimal("0.123")}, {"a": "x"}, {}]
    assert type(key_value(TIME, 0.1)) is float
    assert key_value(Field("ARRAY"), ["1"]) == ["1"]


def test_arrays_are_converted_element_by_element():
    rules = rules_of(parse_declaration(["xs ARRAY<DECIMAL(3, 1)>, free ARRAY"]))
    assert rules.stored({"xs": [1, None], "free": [1]}) == {"xs": ["1.0", None], "free": [1]}
    assert rules.typed({"xs": "1"}) == {"xs": "1"}


@pytest.mark.parametrize(
    "text",
    ["(n + 1) * n * 2 = n - (n - 1)", "n + 1 - n IN (1, 2)", "n > 0 AND (n = 1 OR n IS NULL)", "NOT (n < 1)"],
)
def test_a_check_is_written_as_it_was_read(text):
    declaration = parse_declaration([f"n INT, CONSTRAINT c CHECK ({text})"])
    assert condition_text(declaration.checks[0].condition, declaration.fields) == text


@pytest.mark.parametrize("kind", ["BOOL", "STRING", "DATE", "OBJECT"])
def test_only_numbers_are_summed(kind):
    array = Field("ARRAY", "xs", items=Field("OBJECT", fields=(Field(kind, "a"),)))
    with pytest.raises(RuleBroken):
        declare(array, checks=(Check("c", Condition("=", (Condition("sum", path=("xs", "a")), ONE))),))


def test_a_hold_stands_only_for_its_own_terms():
    plain, other = Hold(5, "by", "reason"), Hold(5, "by", "other")
    for recorded in (plain, holds.conceal(plain, "00")):
        assert holds.stands_for(recorded, plain, "00")
        assert not holds.stands_for(recorded, other, "00")


def test_only_the_position_of_a_source_is_not_content():
    places = [(table, key) for table in ("A@1", "_postgres@1", "t@1") for key in ("a", "position", "z")]
    assert [each for each in places if not is_content(*each, "put")] == [("_postgres@1", "position")]


@pytest.mark.parametrize("retention", [None, Retention(0)])
def test_without_retention_contents_can_be_erased_at_once(retention):
    assert Protection("t@1", retention).check_not_kept("k", 5, 4) == 0


def test_a_catalogue_entry_omits_defaults_that_earlier_releases_would_refuse():
    schema = Declaration((Field("INT", "n"),), (Check("c", N),), references=(Reference("r", (), "t"),))
    index = IndexDefinition("i", 2, (), unique=False)
    assert TableEntry(
        "t", "active", indexes=(index,), retention=Retention(7), declaration=schema
    ).encode() == (
        b'{"declaration":{"checks":[{"condition":{"op":"field","path":["n"]},"name":"c"}],'
        b'"fields":[{"name":"n","type":"INT"}],"references":[{"fields":[],"name":"r","table":"t"}]},'
        b'"indexes":[{"created_seq":2,"fields":[],"name":"i","unique":false}],'
        b'"name":"t","retention":{"keep_days":7},"state":"active"}'
    )


def test_columns_leave_out_documents_that_need_a_full_decoding():
    payloads = [
        b'{"a":{"b":1},"c":2}',
        b'{"a":{"B":1},"c":2}',
        b'{"$ion":{},"a":{"b":1},"c":2}',
        b'{"a":1,"c":3}',
        b'{"a":null,"c":4}',
    ]
    found = layout_of(("a.b", "c"), None).columns(payloads)
    assert found == ([[1, None, None, None, None], [2, None, None, None, 4]], [1, 2, 3])
    assert layout_of(('"a""b"',), None).columns(payloads[:2]) == ([[None, None]], [0, 1])


def test_a_long_bound_is_cut_to_whole_bytes_and_still_follows_the_longest_key():
    key = b"k" * INDEX_KEY_SIZE_BYTES_MAX
    cut = KeyRange.of(key + b"ab", key + b"cd")
    assert (bytes.fromhex(cut.low), bytes.fromhex(cut.high)) == (key + b"a", key + b"c")


@pytest.mark.parametrize(
    "condition",
    [Condition("=", (N, ONE, ONE)), Condition("in", (N,)), Condition("=", (N, ONE), path=("n",))],
)
def test_a_term_has_only_the_operands_and_the_path_of_its_operator(condition):
    with pytest.raises(RuleBroken):
        checks(condition)


def test_a_concealed_hold_with_an_unknown_term_is_refused():
    plain = Hold(5, "by", "reason")
    recorded, opening = holds.conceal(plain, "00"), holds.opening_of(plain, "00")
    assert holds.open_hold(recorded, opening) == (plain, "00")
    with pytest.raises(RuleBroken):
        holds.open_hold(recorded, opening.replace(b"HOLD {", rb"HOLD {\"also\":1,"))


@pytest.mark.parametrize(
    "protection",
    [
        {"approvals": ERASE},
        {"holds": (Hold(5, "by", "reason"),)},
        {"write_once_seq": 2},
        {"retention": Retention(1)},
    ],
)
def test_each_protection_alone_reserves_the_name_of_a_table(protection):
    assert name_protection(Table("t@1", TableEntry("t", "active")), 0, False) is None
    assert name_protection(Table("t@1", TableEntry("t", "active", **protection)), 0, False) == ("t@1", None)


def test_a_datetime_is_stored_in_utc_or_refused_before_the_year_1():
    noon = datetime(2026, 3, 29, 12, tzinfo=timezone(timedelta(seconds=90)))
    assert stored_value(TIME, noon) == "2026-03-29T11:58:30.000000Z"
    with pytest.raises(Unfit):
        stored_value(TIME, datetime(1, 1, 1, tzinfo=timezone(timedelta(hours=1))))
