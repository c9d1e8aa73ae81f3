"""A redeclared table keeps the properties that still apply, and cannot break a foreign key."""

import pytest
from msgspec.structs import replace

from stele.rules.declaration import Declaration, Field, Reference
from stele.rules.errors import RuleBroken
from stele.rules.redeclaration import merged
from stele.rules.references import References
from stele.rules.table import TableEntry

NOTES = "/* actions cc r */ /* deferred r */ /* key pk */ "
PLAIN, OTHER = Field("INT", "a", not_null=True), Field("INT", "b", not_null=True)
STORED = replace(PLAIN, subtype="int2", default=f"{NOTES}1")
KEYED = Declaration((STORED,), primary_key=("a",), references=(Reference("r", (("a",),), "t"),))


@pytest.mark.parametrize(
    ("change", "kept"),
    [
        ({}, STORED),
        ({"primary_key": ("a", "b")}, STORED.with_note("key")),
        ({"references": (Reference("r", (("a",),), "u"),)}, replace(STORED, default="/* key pk */ 1")),
        ({"fields": (replace(PLAIN, type="STRING"),)}, replace(STORED, type="STRING", subtype="")),
    ],
)
def test_a_change_ends_only_its_own_properties(change, kept):
    given = replace(KEYED, **{"fields": (PLAIN, OTHER), **change})
    assert merged(given, KEYED) == replace(given, fields=(kept, *given.fields[1:]))


def test_a_foreign_key_needs_a_target_with_its_key():
    source = TableEntry("s", "active", declaration=KEYED)
    target = TableEntry("t", "active", declaration=Declaration((PLAIN,), primary_key=("a",)))
    retyped = replace(target, declaration=Declaration((replace(PLAIN, type="DATE"),), primary_key=("a",)))
    dropped = replace(target, state="dropped")
    for entries, after in (([target], source), ([source, target], target), ([target], dropped)):
        References(entries).check_entry(after)
    References([], is_whole=False).check_entry(source)
    for known, after in (
        *[(References(each), source) for each in ([], [dropped], [retyped], [replace(target, system=True)])],
        (References([retyped], is_whole=False), source),
        *[(References([source, target]), each) for each in (dropped, retyped)],
    ):
        with pytest.raises(RuleBroken):
            known.check_entry(after)


@pytest.mark.parametrize("name", ["a", "t", "z"])
def test_a_foreign_key_takes_the_key_form_of_its_target(name):
    text, reference = replace(PLAIN, type="STRING"), Reference("r", (("a",),), "t")
    target = TableEntry("t", "active", declaration=Declaration((text,), primary_key=("a",)))
    own_key = ("a",) if name == "t" else ()
    source = TableEntry(name, "active", declaration=Declaration((text,), (), False, own_key, (reference,)))
    known = References([] if name == "t" else [target])
    known.check_entry(source)
    assert known.referring(source, "k", {"a": "1%"}).targets == [("t", "1%25", reference)]
    assert known.referring(source, "k", {"a": None}) is None
    if name != "t":
        with pytest.raises(RuleBroken):
            References([]).check_entry(source)
