"""A redeclared table keeps the subtypes, defaults and constraint notes that still apply."""

import pytest
from msgspec.structs import replace

from stele.rules.declaration import Declaration, Field, Reference
from stele.rules.redeclaration import merged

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
