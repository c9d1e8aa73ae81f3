"""Advice on installing the optional parts of Stele."""

from __future__ import annotations


def install_advice(extra: str, *, of_server: bool = False) -> str:
    """How to install an extra of the client or the server. Neither package is on an index."""
    packages = f"./sdk '.[{extra}]'" if of_server else f"'./sdk[{extra}]'"
    return f"in a clone of Stele, run pip install {packages}"
