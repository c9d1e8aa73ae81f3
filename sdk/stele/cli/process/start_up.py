"""Speed up importing a command's module, since imports take most of a short command's run time."""

from __future__ import annotations

import gc
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Any


def import_command(module: str) -> None:
    """Import a module, then call `gc.freeze` so that garbage collections skip the imported objects."""
    gc.disable()
    with _deferring_authorities():
        import_module("aiohttp")
    import_module(module)
    gc.freeze()
    gc.enable()


@contextmanager
def _deferring_authorities() -> Iterator[None]:
    """Make SSL contexts created in this block load the system's CAs lazily, at the first asyncio handshake.

    aiohttp reads all of them twice when it is imported, although most commands use --ca-file or no TLS.
    """
    load = ssl.SSLContext.set_default_verify_paths

    def defer(context: ssl.SSLContext) -> None:
        def load_and_wrap(*arguments: Any, **options: Any) -> ssl.SSLObject:
            load(context)
            vars(context).pop("wrap_bio", None)
            return context.wrap_bio(*arguments, **options)

        vars(context)["wrap_bio"] = load_and_wrap

    ssl.SSLContext.set_default_verify_paths = defer  # type: ignore[method-assign, assignment]
    try:
        yield
    finally:
        del ssl.SSLContext.set_default_verify_paths  # It is inherited.
