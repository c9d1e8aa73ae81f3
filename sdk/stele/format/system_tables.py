"""Moved to `stele.rules.system`."""

from stele.format.deprecation import moved

moved(__name__, "stele.rules.system")
