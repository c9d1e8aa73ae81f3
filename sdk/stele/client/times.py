"""Normalize times given by callers to the UTC text that requests and proofs use."""

from __future__ import annotations

from datetime import UTC, datetime

from stele.client.errors import Invalid
from stele.format.errors import InvalidTime
from stele.format.times import format_time, parse_time
from stele.verify.entry import Moment
from stele.verify.limits import CLOCKS_DIFFER_MAX


def moment_of(as_of_seq: int | None, as_of: datetime | str | None) -> Moment | None:
    """A block, a time, or None for now.

    Raises Invalid when both are given or the time cannot be read.
    """
    if as_of_seq is not None and as_of is not None:
        raise Invalid("as_of_seq and as_of exclude each other")
    if as_of_seq is not None:
        return Moment(seq=as_of_seq)
    return None if as_of is None else Moment(at=time_text(as_of))


def time_text(moment: datetime | str) -> str:
    """A time as in block headers: UTC, six decimals. Raises Invalid."""
    if isinstance(moment, datetime):
        if moment.tzinfo is None:
            raise Invalid("as_of needs a time zone")
        moment = moment.astimezone(UTC).isoformat()
    if not isinstance(moment, str):
        raise Invalid(f"a time is a datetime with a time zone, or its text, not {type(moment).__name__}")
    try:
        return format_time(parse_time(moment))
    except InvalidTime as error:
        raise Invalid(str(error)) from error


def is_future(at: str) -> bool:
    """Whether a block's time is further ahead of this machine's clock than clocks may differ."""
    return at > time_text(datetime.now(UTC) + CLOCKS_DIFFER_MAX)
