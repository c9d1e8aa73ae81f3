"""Names, arguments, flags, settings, routes and metrics of the last release still exist."""

import pkgutil
import re
from functools import cache

import pytest

from tests.releases import SURFACE
from tests.releases.programs.surface import members, surface

current = cache(surface)

ENUM_ARGUMENTS = {"value", "names", "qualname", "boundary"}
"""The constructor of an enumeration is Python's, and its signature depends on the version."""

INNER_STEPS = (
    "check_absence|check_denied|check_unproved|floor|get_proved|get_stored|history_proved|next_revision|"
    "proved_state|refuse_older|sign_until_current|signatures|signatures_of|signed_operations|with_quorum|"
    "write_signed"
)
REMOVED = (
    r"stele\.client:(Blocking)?Ledger\.transact_json is gone",
    rf"stele\.client:Ledger\.({INNER_STEPS}) is gone",
    r"steled .* lacks --peer",
    r"steled downgrade is gone",
    r"(GET|POST) \S+ lacks witnesses",
    r"schema Proof is gone",
)
"""The intended breaks: `steled downgrade`, and what the last manual omits or marks as deprecated."""


def lookup(name):
    """The members of a name, or None. A Python name may have become an alias."""
    if name in current() or ":" not in name:
        return current().get(name)
    module, _, rest = name.removesuffix(" is").partition(":")
    top = f"{module}:{rest.partition('.')[0]}"
    try:
        found = dict(members(top, pkgutil.resolve_name(top)))
    except (ImportError, AttributeError):
        return None
    return set(found[name]) if name in found else None


def breaks(listing):
    for line in listing.splitlines():
        name, _, items = line.partition("\t")
        old, new = set(items.split()), lookup(name)
        if new is None:
            yield f"{name} is gone"
            continue
        if old >= ENUM_ARGUMENTS:
            continue
        yield from (f"{name} lacks {each}" for each in sorted(old - new) if not each.startswith("!"))
        yield from (f"{name} requires {each[1:]}" for each in sorted(new - old) if each.startswith("!"))


@pytest.mark.system
def test_the_surface_of_the_last_release_remains():
    found = [each for each in breaks(SURFACE.read_text()) if not re.fullmatch("|".join(REMOVED), each)]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    "line",
    [
        "stele.client:Ledger.rewrite",
        "stele.client:Ledger.get\t!table !key 0=key",
        "stele.client:Ledger.get",
        "stele top\t--x",
    ],
)
def test_a_break_is_found(line):
    assert list(breaks(line))
