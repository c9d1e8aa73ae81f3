"""The option --context of commands that write."""

from __future__ import annotations

from typing import Annotated

from cyclopts import Parameter

from stele.cli.process.exits import UsageError

Context = Annotated[
    tuple[str, ...],
    Parameter(negative="", help="NAME=TEXT to record with the write, such as reason=moved. May be repeated."),
]


def context_of(given: Context) -> dict[str, str] | None:
    """Parse the --context NAME=VALUE options; None if there are none. Raises UsageError."""
    return assignments("--context", given) or None


def assignments(flag: str, given: tuple[str, ...]) -> dict[str, str]:
    """The values of a repeated option NAME=VALUE. Raises UsageError."""
    found: dict[str, str] = {}
    for each in given:
        field, sign, value = each.partition("=")
        if not sign or field in found:
            raise UsageError(f"{flag} takes FIELD=VALUE, once for each field, and got {each!r}")
        found[field] = value
    return found
