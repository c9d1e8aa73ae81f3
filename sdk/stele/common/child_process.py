"""Start a module of Stele in another Python process."""

from __future__ import annotations

import os
import re
import sys

_PYTHON_NAME = re.compile(r"(platform-)?python[\d.]*[dtw]*(_d|-dbg)?(\.exe)?", re.IGNORECASE)


class NoInterpreter(OSError):
    """This program cannot start a Python process."""

    code = "no-interpreter"


def find_interpreter() -> str | None:
    """The Python of this process. In uWSGI or a frozen program, `sys.executable` is the host itself."""
    # Nuitka sets `__compiled__` instead of `sys.frozen`.
    if getattr(sys, "frozen", False) or getattr(globals().get("__compiled__"), "standalone", False):
        return None
    names = f"bin/python3.{sys.version_info.minor}", "Scripts/python.exe", "python.exe"
    paths = [os.path.join(prefix, name) for prefix in (sys.prefix, sys.base_exec_prefix) for name in names]
    if _PYTHON_NAME.fullmatch(os.path.basename(sys.executable or "")):
        # An embedded Python, as in mod_wsgi, may name the first Python on PATH instead of its environment's.
        is_guess = not sys.orig_argv and os.path.exists(os.path.join(sys.prefix, "pyvenv.cfg"))
        paths.insert(len(names) if is_guess else 0, sys.executable)
    return next((path for path in paths if os.access(path, os.X_OK)), None)


def module_command(module: str, *arguments: str) -> list[str]:
    """The argv for `python -P -m module`. Without -P, a package in the current folder could hide ours."""
    if (python := find_interpreter()) is None:
        raise NoInterpreter(
            "Stele must start a Python process, but this program is frozen or has no interpreter in "
            f"{sys.prefix}: run it with an installed Python"
        )
    return [python, "-P", "-m", module, *arguments]


def module_environment() -> dict[str, str]:
    """The environment in which the child imports from the same places as this process."""
    return {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
