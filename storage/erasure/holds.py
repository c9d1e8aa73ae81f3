"""Reads the details of concealed legal holds, for which the catalogue has only a hash (stele.rules.holds)."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import lru_cache

from stele.format.hold import Hold
from stele.rules.errors import RuleBroken
from stele.rules.holds import is_concealed, open_hold
from storage.errors import InvariantBroken
from storage.rows import StoredBlock

_OPENED_MAX = 4_096
_open_hold = lru_cache(_OPENED_MAX)(open_hold)
"""A cached `open_hold`, which decodes a concealed legal hold's details from the block that placed it.

Each erasure needs the details of all holds on its table.
"""


def opened_holds(holds: Iterable[Hold], block: Callable[[int], StoredBlock]) -> dict[Hold, str | None]:
    """Read the full details of legal holds. Returns {detailed hold: salt}, in the order of `holds`.

    The catalogue has only a salted hash of a concealed hold, whose details are in the block that placed it.
    The salt is None for a hold that is not concealed.
    """
    try:
        return dict(
            _open_hold(each, block(each.id).information) if is_concealed(each) else (each, None)
            for each in holds
        )
    except RuleBroken as error:
        raise InvariantBroken(error.fact) from error
