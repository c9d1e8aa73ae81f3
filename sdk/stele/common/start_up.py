"""Speed up the imports of a process, which take most of its start."""

from __future__ import annotations

import gc
from importlib import import_module
from types import ModuleType


def import_frozen(module: str) -> ModuleType:
    """Import a module, then call `gc.freeze` so that garbage collections skip the imported objects.

    Only Stele's own processes may call this, because it also freezes all other objects.
    """
    gc.disable()
    try:
        return import_module(module)
    finally:
        gc.freeze()
        gc.enable()
