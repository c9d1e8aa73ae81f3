"""Moved to `stele.common.observer`."""

from stele.format.deprecation import moved

moved(__name__, "stele.common.observer")
