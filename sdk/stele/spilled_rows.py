"""Moved to `stele.journal.spilled_rows`."""

from stele.format.deprecation import moved

moved(__name__, "stele.journal.spilled_rows")
