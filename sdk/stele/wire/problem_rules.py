"""Values of a problem's `rule` that tell refusals of the same type apart."""

from __future__ import annotations

from typing import Final

from stele.wire.errors import Problem

ANSWER_RULE: Final = "answer"
"""The `rule` of a query-too-large error if the result has too many rows or bytes and cannot be streamed."""

EXPIRED_RULE: Final = "expired"
"""The `rule` field of an "unauthenticated" error if the token has expired."""

GRAMMAR_RULE: Final = "grammar"
"""The `rule` of a query-invalid error for a parse failure, which SQLSTATE 42601 alone does not identify."""


def is_answer_too_large(problem: Problem) -> bool:
    return problem.slug == "query-too-large" and problem.rule == ANSWER_RULE


def is_unparsable(problem: Problem) -> bool:
    return problem.sqlstate == "42601" and problem.rule == GRAMMAR_RULE
