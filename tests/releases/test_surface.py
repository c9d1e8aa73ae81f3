"""Names, arguments, flags, settings, routes and metrics of the last release still exist."""

import pkgutil
from functools import cache

import pytest

from tests.releases import SURFACE
from tests.releases.programs.surface import members, surface

current = cache(surface)

ENUM_ARGUMENTS = {"value", "names", "qualname", "boundary"}
"""The constructor of an enumeration is Python's, and its signature depends on the version."""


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
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_the_surface_of_the_last_release_remains():
    found = list(breaks(SURFACE.read_text()))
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
