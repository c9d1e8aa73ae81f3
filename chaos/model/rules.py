"""A model of retentions, holds and approval rules."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

_DAYS_MAX = 36_500
"""More than any retention that is generated."""


@dataclass
class Rules:
    """The retention of a table (None without one), its holds by id, and its approval rules."""

    keep_days: int | None = None
    erase_after_days: int | None = None
    holds: dict[int, dict[str, Any]] = field(default_factory=dict)
    approvals: list[dict[str, Any]] = field(default_factory=list)

    def described(self) -> dict[str, object]:
        return {"keep_days": self.keep_days, "erase_after_days": self.erase_after_days}

    def forbid(self, *operations: str) -> set[str]:
        """The problem with these operations without signatures, if any."""
        needed = {each["operation"] for each in self.approvals}
        return {"approval-required"} if needed & {*operations} else set()

    def forbid_erasing(self, key: str) -> str:
        """The problem with erasing contents that were just written; empty if it is allowed."""
        if any(
            key == hold.get("key", key) and key.startswith(hold.get("prefix", ""))
            for hold in self.holds.values()
        ):
            return "held"
        return "retained" if self.keep_days else ""

    def forbid_expiry(self, body: dict[str, Any]) -> set[str]:
        """The problem with a retention under which contents expire sooner, if any."""
        days = body.get("erase_after_days")
        is_sooner = days is not None and (self.erase_after_days is None or days < self.erase_after_days)
        return self.forbid("erase") if is_sooner else set()

    def allow(self, body: dict[str, Any]) -> bool:
        """Whether the table's retention can be changed to this one."""
        keep_days, erase_after_days = body["keep_days"], body.get("erase_after_days", self.erase_after_days)
        return keep_days >= (self.keep_days or 0) and (
            erase_after_days is None or erase_after_days >= max(keep_days, 1)
        )


def is_retention(body: dict[str, Any]) -> bool:
    """Whether a retention is well-formed."""
    return (
        body.keys() <= {"keep_days", "erase_after_days"}
        and _is_days(body.get("keep_days"))
        and (body.get("erase_after_days") is None or _is_days(body["erase_after_days"]))
    )


def _is_days(value: object) -> bool:
    return type(value) is int and 0 <= value <= _DAYS_MAX
