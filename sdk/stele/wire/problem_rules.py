"""Values of a problem's `rule` that tell refusals of the same type apart."""

from __future__ import annotations

from typing import Final

from stele.wire.errors import Problem

ANSWER_RULE: Final = "answer"
"""Of query-too-large: the answer has too many rows or bytes, and streaming it is not possible."""

GRAMMAR_RULE: Final = "grammar"
"""Of query-invalid: the statement cannot be parsed. SQLSTATE 42601 is also that of other errors."""


def rule_of(problem: Problem) -> str | None:
    """The problem's `rule`, also if it comes from a node of 0.3.0, which sends only a text for these."""
    return problem.rule or _rule_in_text_of_0_3_0(problem)


def _rule_in_text_of_0_3_0(problem: Problem) -> str | None:
    if problem.slug == "query-too-large" and problem.detail.startswith("the answer has more than"):
        return ANSWER_RULE
    if problem.sqlstate == "42601" and problem.detail.startswith("syntax error"):
        return GRAMMAR_RULE
    return None
