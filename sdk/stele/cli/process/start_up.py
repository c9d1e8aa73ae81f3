"""Speed up importing a command's module, since imports take most of a short command's run time."""

from __future__ import annotations

import gc
from importlib import import_module


def import_command(module: str) -> None:
    """Import a module, then call `gc.freeze` so that garbage collections skip the imported objects."""
    gc.disable()
    import_module(module)
    gc.freeze()
    gc.enable()
