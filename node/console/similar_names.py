"""The name that a reader may have meant."""

from __future__ import annotations

from collections.abc import Iterable
from difflib import get_close_matches


def similar_name(typed: str, names: Iterable[str]) -> str | None:
    """The name that is closest to `typed`, in upper or lower case; None if none is close."""
    folded = {each.lower(): each for each in names}
    return next((folded[each] for each in get_close_matches(typed.lower(), folded, 1)), None)
