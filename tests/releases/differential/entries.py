"""The known kinds of difference. Each names its line on the page of the release that made the change.

An entry explains its `aspects` in statements that have all of its `traits`. Keep both as narrow as possible:
any other change of such a statement in these aspects goes unnoticed.
"""

from typing import NamedTuple

from tests.releases import V0_8
from tests.releases.differential.aspects import FAILS, FAILS_FOR_WARNING, FEWER_WARNINGS


class Entry(NamedTuple):
    line: str
    traits: frozenset
    aspects: frozenset


def _entries(line, aspects, *kinds):
    """An entry for each kind of statement, which is a text with its traits."""
    return [Entry(line, frozenset(filter(None, each.split(", "))), frozenset(aspects)) for each in kinds]


FROM_0_8 = [
    *_entries("A query fails on a value of a wrong type", [FAILS_FOR_WARNING], "default", "strict", "write"),
    *_entries("A query fails on a value of a wrong type", [FAILS], "undeclared", "declared late"),
    *_entries("Wrong types no longer warn", [FEWER_WARNINGS], "undeclared", "impossible date"),
]

PAGES = {"0.9.0": FROM_0_8}
EXPLAINING = {V0_8: FROM_0_8}
"""By release, the entries for its differences from this code."""
