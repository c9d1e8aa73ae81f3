"""What each part gets, and what it reports."""

from typing import NamedTuple

BULK = "stele bulk"


class Plan(NamedTuple):
    rows: int
    seconds: float


class Rates(NamedTuple):
    """A feature's rate, beside that of a baseline that does similar work."""

    feature: str
    baseline: str
    per_s: float
    baseline_per_s: float
