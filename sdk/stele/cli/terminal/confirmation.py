"""Ask on the terminal before something that cannot be undone."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import TypeVar

import msgspec

from stele.cli.process.exits import InputError, UsageError
from stele.cli.terminal.output import escaped
from stele.load.sources import read_whole
from stele.verify.errors import Malformed
from stele.verify.shape import refuse_repeated_members

T = TypeVar("T")


def is_agreed(lines: Iterable[str], question: str, *, otherwise: str) -> bool:
    """Show `lines` on standard error, and ask on the terminal.

    Raises UsageError without a terminal; `otherwise` says what to do then.
    """
    if sys.stdin is None or not sys.stdin.isatty():
        raise UsageError(f"cannot ask for confirmation without a terminal: {otherwise}")
    for line in lines:
        sys.stderr.write(escaped(line, signed=True) + "\n")
    sys.stderr.write(escaped(f"{question} [y/N] ", signed=True))
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def read_shown(path: str, kind: type[T], what: str, command: str) -> T:
    """Decode a file of `command -o json` output that the user has reviewed. Raises InputError."""
    try:
        text = read_whole(path)
        shown = msgspec.json.decode(text, type=kind)
        refuse_repeated_members(text, what)
    except (msgspec.DecodeError, Malformed) as error:
        raise InputError(f"{path} is not a {what} from {command} -o json: {error}") from error
    return shown
