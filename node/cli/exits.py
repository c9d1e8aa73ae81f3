"""Exit codes and error output of `steled`."""

from __future__ import annotations

from stele.cli.process.exits import print_error_line

EXIT_OK = 0
EXIT_FAILED = 1
"""The node could not start, or fsck found something."""
EXIT_USAGE = 2


def fail(message: str, code: int) -> int:
    print_error_line(f"steled: {message}")
    return code
