"""Errors of destinations."""

from stele.client import Conflict
from stele.runner.retries import SideDown


class DestinationDown(SideDown):
    """The destination has failed, and a later attempt may succeed, at the earliest `after_s` from now."""

    side = "destination"


class DestinationRefused(Conflict):
    """The sink cannot continue until its settings or the destination are changed."""


class PeriodMissed(Conflict):
    """A ledger of a rotating series disappeared before the sink had delivered its last blocks."""
