"""Warn of names that a release had and a later one has replaced."""

from __future__ import annotations

import warnings


def warn_replaced(old: str, new: str) -> None:
    """Warn the caller of the function that calls this one."""
    warnings.warn(f"{old} is deprecated: use {new}", DeprecationWarning, stacklevel=3)
