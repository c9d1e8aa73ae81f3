"""Errors of destinations."""

from stele.client import Conflict, Unavailable


class DestinationDown(Unavailable):
    """The destination has failed, and a later attempt may succeed, at the earliest `after_s` from now."""

    def __init__(self, message: str, after_s: float = 0.0) -> None:
        super().__init__(message)
        self.after_s = after_s


class DestinationRefused(Conflict):
    """The sink cannot continue until its settings or the destination are changed."""
