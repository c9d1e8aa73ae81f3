"""Tag a schema statement with the version of the document that tracks its `stele schema apply` run.

The leader can then refuse the statement if another run has taken over. The tag, called a claim, is a comment
after the statement, which is where clients and nodes of 0.8.0 put and expect it.
"""

from __future__ import annotations

import re

RECORDS = "stele_schema"
"""The table in which `stele schema apply` records its progress."""

_CLAIM = re.compile(rf"\n; -- {RECORDS} ([0-9]{{1,20}}) version ([0-9]{{1,16}})\Z")


def with_claim(statement: str, key: str, version: int) -> str:
    return f"{statement}\n; -- {RECORDS} {key} version {version}"


def claim_of(statement: str) -> tuple[str, int] | None:
    """Parse the (key, version) of a deployment record from a statement's final comment; None if absent."""
    found = _CLAIM.search(statement)
    return None if found is None else (found[1], int(found[2]))
