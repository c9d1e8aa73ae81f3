"""Names, arguments, flags, settings, routes and metrics of the releases still exist."""

import pkgutil
from functools import cache

import pytest

from tests.releases import DATA, FIRST, RELEASES
from tests.releases.programs.surface import members, surface

current = cache(surface)

CHANGED_AFTER_THE_FIRST = {
    # It takes both forms, which no signature shows: programs/application.py calls it.
    *("Ledger.transact", "BlockingLedger.transact"),
    # The releases disagree on these constructors, which only the library calls. Their members are pinned.
    *("Ledger", "TransactionStatus", "AuditReport", "ExportReport", "Information", "Mark"),
    # Steps inside the verifier and the JSON reader, which no package exported.
    *("Chain.restore", "Moment.covers", "Erasures.claim", "History.append", "History.restore_key", "settle"),
}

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


def breaks(listing, exempt=()):
    for line in listing.splitlines():
        name, _, items = line.partition("\t")
        if name.partition(":")[2] in exempt:
            continue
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
@pytest.mark.parametrize("release", RELEASES)
def test_the_surface_of_a_release_remains(release):
    found = list(
        breaks((DATA / f"{release}.surface").read_text(), CHANGED_AFTER_THE_FIRST if release == FIRST else ())
    )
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
