"""Opens concealed holds with the blocks that placed them (stele.rules.holds)."""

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
"""A cached `open_hold`, because each erasure opens all concealed holds of its table."""


def opened_holds(holds: Iterable[Hold], block: Callable[[int], StoredBlock]) -> dict[Hold, str | None]:
    """These holds of the catalogue with their terms, in order, each with its salt if it is concealed."""
    try:
        return dict(
            _open_hold(each, block(each.id).information) if is_concealed(each) else (each, None)
            for each in holds
        )
    except RuleBroken as error:
        raise InvariantBroken(error.fact) from error
