"""Checks, before a node touches its data, that the installed aiohttp works with the edge.

pip only warns when another package replaces aiohttp. This module imports aiohttp late, so that it can also
explain a failed import.
"""

from __future__ import annotations

import inspect
import re
import shlex
import sys
from importlib import import_module, metadata

import uvloop

TESTED_VERSION = "3.14.5"
"""The version in the lock files."""
LOWEST_SAFE_VERSION = (3, 14, 4)
"""Earlier versions of 3.14 work, but lack security fixes."""


class AiohttpUnsuitable(Exception):
    """The node cannot serve HTTP with the installed aiohttp."""

    def __init__(self, cause: BaseException) -> None:
        try:
            installed = f"aiohttp {metadata.version('aiohttp')} does not work with this server"
        except metadata.PackageNotFoundError:
            installed = "aiohttp is not installed"
        super().__init__(f"{installed} ({type(cause).__name__}: {cause}); run `{_pip_command()}`")


def _pip_command() -> str:
    command = [sys.executable, "-m", "pip", "install", f"aiohttp=={TESTED_VERSION}"]
    # pip does nothing if the tested version is installed but damaged.
    return shlex.join([*command, "--force-reinstall"])


def lacking_fixes(version: str) -> str | None:
    """A warning if this version of aiohttp is older than the server requires."""
    if tuple(map(int, re.findall(r"\d+", version)[:3])) >= LOWEST_SAFE_VERSION:
        return None
    return f"aiohttp {version} lacks security fixes; run `{_pip_command()}`"


def check_aiohttp() -> None:
    """Import the server, and let it answer a few requests. Raises AiohttpUnsuitable."""
    try:
        import_module("aiohttp.web")
    except Exception as error:
        raise AiohttpUnsuitable(error) from error
    try:
        import_module("node.app")
    except (ImportError, AttributeError) as error:
        if _package_of(error) != "aiohttp":
            raise
        raise AiohttpUnsuitable(error) from error
    from node.api.edge.trial import failure_of_trial

    if (failure := uvloop.run(failure_of_trial())) is not None:
        raise AiohttpUnsuitable(failure) from failure


def _package_of(error: ImportError | AttributeError) -> str:
    """The top-level package that lacks a module or name; empty if that is unknown."""
    if isinstance(error, ImportError):
        module = error.name or ""
    else:
        module = getattr(inspect.getmodule(error.obj), "__name__", "")
    return module.partition(".")[0]
