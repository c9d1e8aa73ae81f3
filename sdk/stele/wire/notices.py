"""Recognize notices: warnings that do not imply a mistake in the statement.

Applications may treat a response's `warnings` as errors, so notices go in the separate field `notices`.
Notices are recognized by their texts, because a statement collects them in one list with its warnings.
"""

from __future__ import annotations

_PHRASES = (
    "exists with another definition, and IF NOT EXISTS",
    "the new declaration of table",
    "DROP CONSTRAINT removes a copy",
    "a name with a dot is not a path",
    "records without fields",
    "changes() lists only the tables that you may read",
)


def is_notice(text: str) -> bool:
    return any(phrase in text for phrase in _PHRASES)
