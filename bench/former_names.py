"""The commands that the manuals of earlier releases print, and what they run today."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from bench.common.report import note


class Successor(NamedTuple):
    """`renamed` has the new name of each former option."""

    command: str
    renamed: Mapping[str, str] = {}


FORMER_NAMES = {
    "archive": Successor("recovery --only archiver"),
    "balance": Successor("proofs"),
    "bank": Successor("transfers"),
    "changes-by": Successor("scans --only changes", {"--blocks": "--events"}),
    "cost": Successor("writes --only cost"),
    "disk": Successor("writes --only disk"),
    "gateway": Successor("integrations --only gateway"),
    "large-ledger": Successor("scans"),
    "large-ledger --payments": Successor("size"),
    "logs": Successor("integrations --only logs", {"--records": "--rows"}),
    "move": Successor("integrations --only move", {"--documents": "--rows"}),
    "security": Successor("writes --only security"),
    "sink": Successor("integrations --only sink", {"--documents": "--rows"}),
    "source": Successor("integrations --only source"),
    "standby": Successor("writes --only standby"),
    "sustained": Successor("peers"),
}
"""By a command's name, or by its name and an option that it has been given."""


def translated(words: Sequence[str]) -> list[str]:
    """Today's form of a command line."""
    if not words or (words[0].startswith("-") and words[0] not in ("-h", "--help")):
        return ["peers", *words]
    name, options = words[0], [each.partition("=") for each in words[1:]]
    known = (f"{name} {option}" for option, _, _ in options)
    successor = next((FORMER_NAMES[each] for each in (*known, name) if each in FORMER_NAMES), None)
    if successor is None:
        return list(words)
    renamed = [successor.renamed.get(option, option) + sign + value for option, sign, value in options]
    note(f"bench: {name} is now called {successor.command}")
    return [*successor.command.split(), *renamed]
