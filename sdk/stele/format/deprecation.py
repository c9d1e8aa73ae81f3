"""Keep renamed or moved Python APIs importable under their deprecated names."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Mapping, Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, cast


def warn_replaced(old: str, new: str) -> None:
    """Issue a DeprecationWarning at the line that called the deprecated function."""
    warnings.warn(f"{old} is deprecated: use {new}", DeprecationWarning, stacklevel=3)


def moved(old: str, /, *homes: str, **renamed: str) -> None:
    """Keep names that have left the module `old` importable from it. Call this at the end of `old`.

    Names are looked up in `old_names.MOVED`, then in the modules `homes`. `renamed` maps old names to new.
    """
    vars(sys.modules[old])["__getattr__"] = lambda name: find_moved(old, name, homes, renamed)


def find_moved(old: str, name: str, homes: Sequence[str] = (), renamed: Mapping[str, str] = {}) -> object:
    """Return the object that used to be `old.name` from its new module, with a DeprecationWarning."""
    missing = AttributeError(f"module {old!r} has no attribute {name!r}")
    # Every `from module import name` asks for `__path__`, which must not load the table.
    if name.startswith("__") and name != "__all__":
        raise missing
    successors, listed = _moves(old)
    successors += homes
    if name == "__all__" and (successors or listed):
        modules = map(import_module, (old, *successors))
        return [
            *{*renamed, *listed, *(each for module in modules for each in vars(module) if each[0] != "_")}
        ]
    places = [listed[name]] if name in listed else [(home, renamed.get(name, name)) for home in successors]
    for home, new in places:
        if new in (names := vars(import_module(home))):
            warnings.warn(f"{old}.{name} is deprecated: use {home}.{new}", DeprecationWarning, stacklevel=3)
            return names[new]
    raise missing


def _moves(old: str) -> tuple[list[str], dict[str, tuple[str, str]]]:
    """Look up where the names of the module `old` have moved.

    Returns the modules to search for unlisted names, and a map from old name to (module, new name).
    """
    successors, listed = [], {}
    for home, names in _table().get(old.removeprefix("stele."), {}).items():
        for entry in names.split():
            name, _, new = entry.partition("=")
            if name == "*":
                successors.append(f"stele.{home}")
            else:
                listed[name] = f"stele.{home}", new or name
    return successors, listed


def _table() -> dict[str, dict[str, str]]:
    from stele.format.old_names import MOVED

    return MOVED


class OldModules:
    """Finds and loads the modules that no longer have a file (PEP 451).

    It comes last in `sys.meta_path`, so it sees only imports that have failed.
    """

    def find_spec(self, name: str, path: object, target: object = None) -> ModuleSpec | None:
        package, _, old = name.partition(".")
        if package != "stele" or old == "format.old_names" or old not in _table():
            return None
        is_package = any(each.startswith(f"{old}.") for each in _table())
        return ModuleSpec(name, cast(Any, self), is_package=is_package)

    def create_module(self, spec: ModuleSpec) -> None:
        """Return None, so that importlib creates the module object in the default way."""

    def exec_module(self, module: ModuleType) -> None:
        successors, _ = _moves(module.__name__)
        warn_replaced(module.__name__, successors[0])
        moved(module.__name__)
