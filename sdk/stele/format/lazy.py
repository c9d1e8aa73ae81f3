"""Exports of a package that are imported on first use (PEP 562)."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module


def export_lazily(package: str, **modules: Sequence[str]) -> None:
    """Let `package` find names in its `modules`, so that importing one module does not import the others."""
    homes = {name: module for module, names in modules.items() for name in names}
    members = vars(sys.modules[package])

    def find(name: str) -> object:
        if name in modules:
            return import_module(f"{package}.{name}")
        if name not in homes:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return getattr(import_module(f"{package}.{homes[name]}"), name)

    members.update(__getattr__=find, __dir__=lambda: sorted({*members, *homes}))
