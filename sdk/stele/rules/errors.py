"""The errors for violations of a table's rules, and the waivers that tolerate certain violations."""

from __future__ import annotations

from enum import Flag, auto
from typing import Literal

from stele.format.signed_write import ApprovalRule

Code = Literal[
    "approval-required",
    "constraint-violation",
    "held",
    "index-exists",
    "index-value-too-large",
    "malformed",
    "retained",
    "rule-refused",
    "table-exists",
    "write-once",
]


class RuleBroken(Exception):
    """A table's rule forbids an operation. `fact` states the violation without advice, for auditors.

    Replicas store the message of a refused write or erasure, so its wording is fixed.
    """

    def __init__(self, code: Code, fact: str, advice: str = "", *, message: str = "") -> None:
        super().__init__(message or (f"{fact}: {advice}" if advice else fact))
        self.code = code
        self.fact = fact


class ApprovalsMissing(RuleBroken):
    """An operation lacks signatures that `rule` requires. The hint suggests `stele approval <ask>`."""

    def __init__(self, rule: ApprovalRule, missing: int, what: str, ask: str) -> None:
        names = ", ".join(each.partition("+")[0] for each in rule.approvers)
        fact = f"{what} needs the signatures of {rule.required} of {names}, and {missing} are missing"
        super().__init__("approval-required", fact, f"ask for them with `stele approval {ask}`")
        self.rule = rule


class DeclarationInvalid(RuleBroken):
    """No table can have this declaration."""

    def __init__(self, fact: str) -> None:
        super().__init__("rule-refused", fact)


class ConstraintViolated(RuleBroken):
    """A document does not obey a declaration.

    `field` is a path such as `legs[1].amount`. `rule` is "type", "not-null", "closed", "primary-key",
    "references" or the name of a check; for an update that cannot be evaluated, it is "add", "set" or
    "remove".
    The message quotes no value: replicas store it, and it would outlive an erasure.
    """

    def __init__(self, field: str, rule: str, fact: str, foreign_key: str = "") -> None:
        super().__init__("constraint-violation", fact)
        self.field = field
        self.rule = rule
        self.foreign_key = foreign_key
        """The name of the foreign key whose target is missing, unless `within` has made this error."""

    def within(self, table: str, key: str | None) -> ConstraintViolated:
        """A copy of the violation whose message names the table and the document's key."""
        what = "a new document" if key is None else f"document {key!r}"
        return ConstraintViolated(self.field, self.rule, f"{what} in table {table!r}: {self.fact}")


class Waiver(Flag):
    """Rule violations that a check may tolerate, because earlier versions wrote or imported them."""

    NONE = 0
    UNRECORDED_RELEASE = auto()
    """A hold is released without its signatures in the journal. Verifiers tolerate this in every journal."""
    UNAPPROVED_NEW_RULE = auto()
    SOONER_EXPIRY = auto()
    HOLD_ON_UNKNOWN_TABLE = auto()
    DROP_ON_HOLD = auto()
    ERASURE_ON_HOLD = auto()
    EARLY_ERASURE = auto()
    SYSTEM_DOCUMENTS = auto()
    """Tolerate rewritten transaction metadata or file parts, and attachments erased before their revision."""
