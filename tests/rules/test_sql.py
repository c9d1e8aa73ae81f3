"""Edge cases of foreign keys, labels and column types, without a node."""

import msgspec
import pytest
from msgspec.structs import replace

from stele.query.syntax.declarations import parse_declaration
from stele.rules.column_types import address_text
from stele.rules.computed_fields import input_fields
from stele.rules.declaration import Condition
from stele.rules.errors import ConstraintViolated, DeclarationInvalid, RuleBroken
from stele.rules.labels import with_names
from stele.rules.references import References
from stele.rules.sql import Computed, ForeignKey, Sql, SqlColumn, SqlIndex
from stele.rules.table import TableEntry


def table(name, *fields):
    return TableEntry(name, "active", declaration=parse_declaration(fields))


PARENT, CHILD = table("p", "id INT PRIMARY KEY"), table("c", "a INT REFERENCES p")


def test_erased_keys_are_free_once_the_last_foreign_key_ends():
    known = References([PARENT, CHILD]).with_entry(replace(CHILD, state="dropped"))
    assert "p" in known.keeping_keys
    assert "p" not in known.with_entry(table("c", "a INT")).keeping_keys


def test_a_nested_field_matches_the_key_by_its_own_type():
    References([PARENT]).check_entry(table("c", "a OBJECT<b INT REFERENCES p>"))


@pytest.mark.parametrize("field", ["a DATE REFERENCES p", "a INT REFERENCES p (id)"])
def test_without_a_primary_key_only_a_document_key_can_be_referenced(field):
    known = References([table("p", "id INT")])
    known.check_entry(CHILD)
    with pytest.raises(DeclarationInvalid):
        known.check_entry(table("c", field))


@pytest.mark.parametrize(
    ("after", "refused"),
    [(replace(PARENT, state="dropped"), "dropped"), (table("p", "id DATE PRIMARY KEY"), "primary key")],
)
def test_the_refusal_of_a_parent_names_its_change(after, refused):
    with pytest.raises(RuleBroken, match=refused):
        References([PARENT, CHILD]).check_entry(after)


def test_the_violation_of_a_composite_key_names_its_first_field():
    parent = table("p", "a INT", "b INT", "PRIMARY KEY (a, b)")
    child = table("c", "x INT", "y INT", "FOREIGN KEY (x, y) REFERENCES p")
    with pytest.raises(ConstraintViolated) as raised:
        References([parent, child]).referring(child, "k", {"x": 1, "y": 2}).check(lambda *_: False)
    assert raised.value.field == "x"


def test_other_names_leave_the_path_of_a_nested_field_whole():
    def declared(name):
        return parse_declaration([f"{name} INT", "a OBJECT<b INT>", f"CONSTRAINT c CHECK (a.b > {name})"])

    assert with_names(declared("b"), {"b": "n"}) == declared("n")


@pytest.mark.parametrize(
    ("kind", "members"),
    [
        (Sql, {}),
        (SqlColumn, {"name": "a"}),
        (SqlIndex, {"name": "a"}),
        (Computed, {"name": "a", "function": "where", "operand": {"op": "true"}}),
        (ForeignKey, {"name": "a", "columns": ["a"], "table": "p"}),
    ],
)
def test_an_unknown_property_is_not_skipped(kind, members):
    msgspec.convert(members, kind)
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert(members | {"later": True}, kind)


def test_the_column_of_an_index_on_lower_must_stay_a_text():
    computed = Computed("lowered", "lower", Condition("field", path=("a",)))
    assert input_fields(computed, parse_declaration(["a STRING"]))
    with pytest.raises(RuleBroken):
        input_fields(computed, parse_declaration(["a INT"]))


@pytest.mark.parametrize(("given", "stored"), [("::0.0.255.255", "::ffff"), ("::1:0", "::0.1.0.0")])
def test_an_address_embeds_ipv4_from_its_seventh_group(given, stored):
    assert address_text("inet", given) == stored
