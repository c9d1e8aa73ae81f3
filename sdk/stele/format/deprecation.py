"""Keep the names that a release had and a later one has replaced or moved."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, cast


def warn_replaced(old: str, new: str) -> None:
    """Warn the caller of the function that calls this one."""
    warnings.warn(f"{old} is deprecated: use {new}", DeprecationWarning, stacklevel=3)


def moved(old: str, /, *homes: str, **renamed: str) -> None:
    """Let the module `old` find the names that it lacks in the modules `homes`.

    Call it at the end of `old`, or in its package if `old` has no file. `renamed` maps old names to new ones.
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

    _importer.finders[old] = find
    if old in sys.modules:
        _importer.exec_module(sys.modules[old])


class _Importer:
    """Finds and loads the modules that have moved (PEP 451)."""

    def __init__(self) -> None:
        self.finders: dict[str, Callable[[str], object]] = {}

    def find_spec(self, name: str, path: object, target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, cast(Any, self)) if name in self.finders else None

    def create_module(self, spec: ModuleSpec) -> None:
        """Use an ordinary module."""

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__getattr__"] = self.finders[module.__name__]


_importer = _Importer()
sys.meta_path.append(_importer)
