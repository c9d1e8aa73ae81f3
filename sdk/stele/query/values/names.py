"""Names of fields.

An unquoted `year` also finds `Year`, in queries and in indexes.
"""

from __future__ import annotations

from string import ascii_uppercase
from typing import Any

COLUMNS = "information_schema.columns"
"""The table of declared fields."""

COMMITTED = "_ql_committed_"
"""The table name prefix for Amazon QLDB's committed view, which shows documents with revision metadata."""

_SMALL = {ord(letter): letter.lower() for letter in ascii_uppercase}


def fold(name: str) -> str:
    """Convert A to Z to lower case.

    Other letters are unchanged: their rules vary between versions of Python, but all replicas must have the
    same indexes.
    """
    return name.lower() if name.isascii() else name.translate(_SMALL)


def in_other_case(document: dict[str, Any], folded: str, absent: Any) -> Any:
    """The first field whose folded name is `folded`, or `absent`."""
    # Most documents that lack a name lack it in other cases, too. One search through all names is quicker.
    if folded.lower() not in "\n".join(document).lower():
        return absent
    for name in document:
        if len(name) == len(folded) and fold(name) == folded:
            return document[name]
    return absent


def words(text: str) -> frozenset[str]:
    return frozenset(text.split())
