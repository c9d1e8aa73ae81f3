"""Advice on installing the optional parts of Stele."""

from __future__ import annotations


def install_advice(extra: str, *, of_server: bool = False) -> str:
    """How to install the server, or an extra of it or of the client. Neither package is on an index."""
    server = f"'.[{extra}]'" if extra else "."
    packages = f"./sdk {server}" if of_server else f"'./sdk[{extra}]'"
    return f"in a clone of Stele, run pip install {packages}"
