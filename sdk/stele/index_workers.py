"""Moved to `stele.journal.index_workers`."""

from stele.format.deprecation import moved

moved(__name__, "stele.journal.index_workers")
