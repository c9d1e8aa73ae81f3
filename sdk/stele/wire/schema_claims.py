"""Ties a definition to a version of its file's record, so that the leader refuses an overtaken deployment.

A claim is a comment after the statement, because older nodes refuse unknown members of a request.
"""

from __future__ import annotations

import re

RECORDS = "stele_schema"
"""The table in which `stele schema apply` records its progress."""

_CLAIM = re.compile(rf"\n; -- {RECORDS} ([0-9]{{1,20}}) version ([0-9]{{1,16}})\Z")


def with_claim(statement: str, key: str, version: int) -> str:
    return f"{statement}\n; -- {RECORDS} {key} version {version}"


def claim_of(statement: str) -> tuple[str, int] | None:
    """The (key, version) of the deployment record in a statement's claim; None without a claim."""
    found = _CLAIM.search(statement)
    return None if found is None else (found[1], int(found[2]))
