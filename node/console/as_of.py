"""What a reader types into "As of": a block or a time."""

from __future__ import annotations

from datetime import datetime
from typing import NamedTuple

from node.problems import Problem
from stele.client.times import time_text
from stele.common.time_spans import parse_block_or_span
from stele.format.errors import InvalidTime


class AsOf(NamedTuple):
    """The API's parameter `as_of_seq` or `as_of`, or neither for the present, and what it means in words."""

    seq: str | None = None
    at: str | None = None
    meaning: str = ""

    @property
    def is_past(self) -> bool:
        return self.seq is not None or self.at is not None


def parse_as_of(text: str, now: datetime) -> AsOf:
    """Parse the "As of" input. Raises Problem.

    A date or time means its end. If it is not over yet, as today is, it means now.
    """
    if not text:
        return AsOf()
    try:
        typed = parse_block_or_span(text, now)
    except InvalidTime as error:
        raise Problem("invalid-parameter", f"As of: {error}.", field="as_of") from error
    if isinstance(typed, int):
        return AsOf(seq=str(typed))
    if typed.first <= now < typed.last:
        return AsOf(meaning=f"now, because {typed.words} has not ended")
    return AsOf(at=time_text(typed.last), meaning=typed.last_words)
