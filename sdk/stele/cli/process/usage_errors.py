"""Describe wrong usage of a command in one line."""

from __future__ import annotations

from cyclopts import CycloptsError, MissingArgumentError


def is_missing(error: CycloptsError) -> bool:
    """Whether a required argument was omitted entirely; False for an option given without its value."""
    return isinstance(error, MissingArgumentError) and not error.keyword and not error.tokens_so_far


def describe_usage(error: CycloptsError) -> str:
    """Return the parser's error message on one line. An omitted option is reported as "is missing"."""
    text = " ".join(str(error).split())
    return text.replace(" requires an argument.", " is missing.") if is_missing(error) else text
