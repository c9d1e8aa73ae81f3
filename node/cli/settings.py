"""Where commands find a node's settings: on the command line, in the environment, in a file."""

from __future__ import annotations

import re
import tomllib
from dataclasses import fields
from pathlib import Path
from typing import Annotated, Any

from cyclopts import App, ArgumentCollection, CycloptsError, Parameter
from cyclopts.config import Dict, Env

from node.config import Config, ConfigInvalid
from stele.cli.process.argument_checks import check_values
from stele.cli.process.usage_errors import is_missing
from stele.common.text import decode

_LOOK_ALIKES = "\u00a0\u2018\u2019\u201a\u201c\u201d\u201e\u2033"

ConfigFile = Annotated[Path | None, Parameter(help="TOML file with the node's settings.")]


def _file_that_config_names(command: App, commands: tuple[str, ...], arguments: ArgumentCollection) -> None:
    """A source of settings: the TOML file in --config, if given."""
    for argument in arguments:
        if argument.name == "--config" and argument.tokens:
            path = Path(argument.tokens[0].value)
            settings = Dict(_read_settings(path), source=str(path), use_commands_as_keys=False)
            settings(command, commands, arguments)


def _read_settings(path: Path) -> dict[str, Any]:
    """Read a TOML file. Raises ConfigInvalid."""
    if not path.is_file():
        raise ConfigInvalid(f"config: there is no file {path}")
    text = ""
    try:
        text = decode(path.read_bytes())
        return tomllib.loads(text)
    except OSError as error:
        raise ConfigInvalid(f"config: {path} cannot be read: {error.strerror or error}") from error
    except ValueError as error:  # NotText and TOMLDecodeError.
        raise ConfigInvalid(f"config: {path}: {error}{_look_alike(text, str(error))}") from error


def _look_alike(text: str, error: str) -> str:
    """A hint if a TOML error is at a typographic quote or space; otherwise empty."""
    at = re.search(r"at line (\d+), column (\d+)", error)
    found = text.split("\n")[int(at[1]) - 1][int(at[2]) - 1 :][:1] if at else ""
    return f": {found!r} is not a plain quote or space" if found and found in _LOOK_ALIKES else ""


SOURCES = (Env("STELED_", command=False), _file_that_config_names, check_values)
"""Sources of settings for an App's `config`. Precedence: command line, then environment, then file."""


def ways_to_set(error: CycloptsError) -> str:
    """If a setting of the node is missing, where to set it; otherwise empty."""
    option = error.argument.name if is_missing(error) and error.argument is not None else ""
    setting = option.removeprefix("--").replace("-", "_")
    if setting not in {field.name for field in fields(Config)}:
        return ""
    return (
        f" Set {setting} in the file that --config names, STELED_{setting.upper()} in the environment, or "
        f"{option} on the command line."
    )
