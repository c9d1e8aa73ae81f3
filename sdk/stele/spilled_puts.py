"""Moved to `stele.journal.spilled_puts`."""

from stele.format.deprecation import moved

moved(__name__, "stele.journal.spilled_puts")
