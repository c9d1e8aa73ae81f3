"""Advice on installing the optional parts of Stele."""

from __future__ import annotations

import platform
import sys
import sysconfig


def _can_run_server() -> bool:
    return (
        platform.python_implementation() == "CPython"
        and sys.version_info < (3, 15)
        and not sysconfig.get_config_var("Py_GIL_DISABLED")
    )


def install_advice(extra: str, *, of_server: bool = False) -> str:
    """Return advice on installing the server or a pip extra from a clone, as Stele is not on PyPI."""
    server = f"'.[{extra}]'" if extra else "."
    packages = f"./sdk {server}" if of_server else f"'./sdk[{extra}]'"
    advice = f"in a clone of Stele, run pip install {packages}"
    if of_server and not _can_run_server():
        return f"switch to CPython 3.11 to 3.14 (not free-threaded), which the server needs; then, {advice}"
    return advice
