"""The two fields of a form that bound a time, such as "From" and "Until"."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, NamedTuple, TypeVar

from node.problems import Problem
from stele.common.time_spans import Span
from stele.format.errors import InvalidTime
from stele.format.event_keys import time_prefix

_Bound = TypeVar("_Bound", bound=int | Span)


class TimeRange(NamedTuple, Generic[_Bound]):
    """Inclusive bounds: from the start of `since` until the end of `until`. A number is a block."""

    since: _Bound | None
    until: _Bound | None

    @property
    def words(self) -> str:
        """Such as "from block 5 until the end of 31 March 2026, UTC". Empty without bounds."""
        since, until, parts = self.since, self.until, []
        if since is not None:
            parts.append(f"from {since.first_words if isinstance(since, Span) else f'block {since}'}")
        if until is not None:
            parts.append(f"until {until.last_words if isinstance(until, Span) else f'block {until}'}")
        return " ".join(parts)

    @property
    def instants(self) -> dict[str, str]:
        """The bounds that are one instant, by parameter. In a link, an age such as 7d would move."""
        spans = {name: each for name, each in self._asdict().items() if isinstance(each, Span)}
        return {name: time_prefix(each.first) for name, each in spans.items() if each.first == each.last}

    @property
    def is_reversed(self) -> bool:
        since, until = self
        if isinstance(since, Span) and isinstance(until, Span):
            return since.first > until.last
        return isinstance(since, int) and isinstance(until, int) and since > until


def read_range(since: str, until: str, parse: Callable[[str], _Bound]) -> TimeRange[_Bound]:
    """Read both fields with `parse`. Raises Problem, also if the range ends before it begins."""
    found = TimeRange(_bound(since, parse, "From", "since"), _bound(until, parse, "Until", "until"))
    if found.is_reversed:
        detail = f"The range {found.words} ends before it begins. Swap From and Until."
        raise Problem("invalid-parameter", detail, field="until")
    return found


def _bound(text: str, parse: Callable[[str], _Bound], label: str, field: str) -> _Bound | None:
    try:
        return parse(text) if text.strip() else None
    except InvalidTime as error:
        raise Problem("invalid-parameter", f"{label}: {error}.", field=field) from error
