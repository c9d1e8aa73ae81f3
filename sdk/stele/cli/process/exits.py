"""Exit codes, which scripts may rely on, and one-line error messages."""

from __future__ import annotations

import contextlib
import enum
import re
import sys

from stele.common.errors import InputError as InputError
from stele.common.errors import UsageError as UsageError
from stele.format.visible import make_visible

_SECRET_KEY = re.compile("(?<=AGE-SECRET-KEY-)[A-Z0-9-]+", re.IGNORECASE)
"""Matches an age secret key, to redact it from errors that quote the command's arguments."""


class Exit(enum.IntEnum):
    """Exit codes of all commands.

    REFUSED: the state of the ledger forbids it, for example a failed condition. DENIED: credentials or a
    permission are missing. KEPT: an erasure of many documents has left some. GAP: a source may have
    missed changes.
    """

    OK = 0
    ERROR = 1
    USAGE = 2
    NOT_FOUND = 3
    REFUSED = 4
    UNAVAILABLE = 5
    VERIFICATION_FAILED = 6
    DENIED = 7
    KEPT = 8
    GAP = 9
    INTERRUPTED = 130


def complain(text: str) -> None:
    """Print a line with the command's name on standard error, if it is open."""
    print_error_line(f"stele: {text}")


def print_error_line(text: str) -> None:
    """Print a line on standard error, if it is open."""
    with contextlib.suppress(OSError):
        sys.stderr.write(f"{make_visible(_SECRET_KEY.sub('…', text))}\n")
        sys.stderr.flush()
