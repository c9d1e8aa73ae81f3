"""Exports of a package that are imported on first use (PEP 562)."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.util import find_spec


def export_lazily(package: str, **modules: Sequence[str]) -> None:
    """Give `package` a `__getattr__` that imports submodules and exports on first use.

    `modules` maps each submodule to the names that it exports. Importing one submodule then need not import
    the others, although programs use them as attributes.
    """
    homes = {name: module for module, names in modules.items() for name in names}
    members = vars(sys.modules[package])

    def find(name: str) -> object:
        if name in homes:
            return getattr(import_module(f"{package}.{homes[name]}"), name)
        if name.isidentifier() and not name.startswith("_") and find_spec(f"{package}.{name}"):
            return import_module(f"{package}.{name}")
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    members.update(__getattr__=find, __dir__=lambda: sorted({*members, *homes}))
