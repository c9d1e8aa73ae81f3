"""Keep the names that a release had and a later one has replaced or moved."""

from __future__ import annotations

import sys
import warnings
from importlib import import_module


def warn_replaced(old: str, new: str) -> None:
    """Warn the caller of the function that calls this one."""
    warnings.warn(f"{old} is deprecated: use {new}", DeprecationWarning, stacklevel=3)


def moved(old: str, /, *homes: str, **renamed: str) -> None:
    """Let the public module `old` find the names that it lacks in the modules `homes`.

    Call it at the end of `old`. `renamed` maps old names to new ones.
    """

    def find(name: str) -> object:
        if name == "__all__":
            modules = map(import_module, (old, *homes))
            return [*renamed, *{each for module in modules for each in vars(module) if each[0] != "_"}]
        new = renamed.get(name, name)
        for home in () if name.startswith("__") else homes:
            if new in (names := vars(import_module(home))):
                warn_replaced(f"{old}.{name}", f"{home}.{new}")
                return names[new]
        raise AttributeError(f"module {old!r} has no attribute {name!r}")

    vars(sys.modules[old])["__getattr__"] = find
