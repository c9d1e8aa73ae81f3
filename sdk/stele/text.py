"""Moved to `stele.common.text`."""

from stele.format.deprecation import moved

moved(__name__, "stele.common.text")
