"""Refuse values that cyclopts would change.

It reads 1.5 as 2, null as no number, an empty path as the current directory, and a URL as a folder.
"""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path
from typing import Literal, get_args, get_origin

from cyclopts import App, Argument, ArgumentCollection, CoercionError

from stele.common.local_paths import local_path

_FORMS = {
    int: re.compile(r"[+-]?[0-9]+"),
    float: re.compile(r"[+-]?(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]+)?"),
    Path: re.compile(r".+", re.DOTALL),
}

_PATHS_AS_TEXT = {"csv", "file", "identity", "list_file", "output", "path", "paths", "receipt", "what"}
"""Parameters that take a local path although their type is str, as when "-" means a standard stream."""


def check_values(_command: App, _commands: tuple[str, ...], arguments: ArgumentCollection) -> None:
    """Refuse arguments that cyclopts would silently change, such as 1.5 for an integer.

    Put this in an App's `config`, after all sources of values. Raises CoercionError.
    """
    _keep_one_place(arguments)
    for argument in arguments:
        kinds = {argument.hint, *get_args(argument.hint)}
        words = {word for kind in kinds if get_origin(kind) is Literal for word in get_args(kind)}
        for kind, form in _FORMS.items():
            for token in argument.tokens if kind in kinds else ():
                if token.value not in words and not form.fullmatch(token.value):
                    why = "it is empty; name a file, or leave it out" if kind is Path else None
                    raise CoercionError(why, argument=argument, token=token, target_type=kind)
        if Path in kinds or (str in kinds and argument.field_info.name in _PATHS_AS_TEXT):
            _refuse_urls(argument)


def _refuse_urls(argument: Argument) -> None:
    """Raise CoercionError if a value of a path argument is a URL."""
    for index, token in enumerate(argument.tokens):
        refusal = partial(_invalid, token.keyword or argument.name)
        argument.tokens[index] = token.evolve(value=local_path(token.value, refusal))


def _invalid(name: str, reason: str) -> CoercionError:
    return CoercionError(f"{name}: {reason}")


def _keep_one_place(arguments: ArgumentCollection) -> None:
    """Resolve --local against --endpoints: a flag overrides the other's environment variable.

    Raises CoercionError if both are flags, or both are variables.
    """
    given = [each for each in arguments if each.tokens and each.name in ("--local", "--endpoints")]
    if len(given) == 2:
        variables = [each for each in given if each.tokens[0].source == "env"]
        if len(variables) != 1:
            raise CoercionError("give either --local (STELE_LOCAL) or --endpoints (STELE_ENDPOINTS)")
        variables[0].tokens.clear()
