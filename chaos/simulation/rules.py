"""A model of the rules that restrict writes and erasures: retentions, holds, approvals."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from stele.format.signed_write import ApprovalRule
from storage import limits
from storage.commands import ChangeApprovals, Erase, PlaceHold, SetApprovals, Transact

Wanted: TypeAlias = Transact | Erase | SetApprovals

DAY_US = 86_400_000_000


class Hold(NamedTuple):
    """A hold on one document, or on all if `key` is None."""

    key: str | None
    by: str
    is_concealed: bool


def can_hold(present: Sequence[Hold], command: PlaceHold, *, is_strict: bool) -> bool:
    """Whether a table with the `present` holds can have another one."""
    if not is_strict:
        return len(present) < limits.HOLDS_PER_TABLE_MAX
    if len(command.reason) >= limits.HOLD_SIZE_BYTES_MAX:
        return False
    if len(present) < limits.HOLDS_PER_TABLE_MAX:
        return True
    is_reserved = command.key is None and len(present) < limits.HOLDS_PER_TABLE_MAX + limits.HOLDS_RESERVED
    own = sum((each.key, each.by) == (None, command.by) for each in present)
    return is_reserved and own < limits.HOLDS_RESERVED_PER_PRINCIPAL_MAX


def identity(key: str) -> str:
    """The part of a verifier key that is the same under every name."""
    return key.split("+", 2)[2]


@dataclass(slots=True)
class Rules:
    """The rules of one table.

    `holds` has each hold by the block that placed it. Block `since` set the approval rules.
    """

    keep_days: int | None = None
    erase_after_days: int | None = None
    holds: dict[int, Hold] = field(default_factory=dict)
    approvals: tuple[ApprovalRule, ...] = ()
    since: int | None = None

    def demanded(self, wanted: Wanted) -> list[ApprovalRule]:
        """The rules whose approvers must sign a command."""
        if isinstance(wanted, SetApprovals):
            is_extended = any(not self.guards(rule.operation) for rule in wanted.rules)
            is_extended = is_extended and isinstance(wanted, ChangeApprovals)
            return [rule for rule in self.approvals if is_extended or rule not in wanted.rules]
        needed = {"erase"} if isinstance(wanted, Erase) else {each.op for each in wanted.operations}
        return [rule for rule in self.approvals if rule.operation in needed]

    def guards(self, operation: str) -> bool:
        """Whether the operation needs approvals."""
        return any(rule.operation == operation for rule in self.approvals)

    def misname(self, signers: Iterable[str]) -> bool:
        """Whether the rules have the key of one of these signers under other names only."""
        known = {key for rule in self.approvals for key in rule.approvers}
        identities = {identity(key) for key in known}
        return any(key not in known and identity(key) in identities for key in signers)

    def are_newer_than(self, wanted: Wanted) -> bool:
        """Whether the approval rules were replaced since a change of them was decided."""
        return isinstance(wanted, ChangeApprovals) and wanted.replaced not in (None, self.since or 0)

    def retention_refusal(self, keep_days: int, after: int | None) -> str:
        """Why the table cannot have this retention; empty if it can."""
        if keep_days < (self.keep_days or 0):
            return "rule-refused"
        before = self.erase_after_days
        is_sooner = after is not None and (before is None or after < before)
        return "approval-required" if is_sooner and self.guards("erase") else ""

    def keeps(self, key: str, written_at: int | None, now: int) -> str:
        """Why contents cannot be erased of which the newest was written at this time; empty if they can."""
        if any(hold.key in (None, key) for hold in self.holds.values()):
            return "held"
        if written_at is None:
            return ""
        return "retained" if self.keep_days and now < written_at + self.keep_days * DAY_US else ""

    def has_expired(self, written_at: int, now: int) -> bool:
        """Whether a document that was last written at this time is erased without approvals."""
        return self.erase_after_days is not None and now >= written_at + self.erase_after_days * DAY_US


@dataclass(slots=True)
class Request:
    """A command that waits for approvals.

    Block `table_seq` created its table. `basis` is the version that a write makes, or the block of the
    approval rules that a change replaces. `versions` are those that an erasure erases. `signers` has the key
    that each approver has signed with, by its identity.
    """

    wanted: Wanted
    table_seq: int
    basis: int | None
    expires_at: int
    versions: tuple[int, ...] = ()
    signers: dict[str, str] = field(default_factory=dict)

    @property
    def table(self) -> str:
        return self.wanted.operations[0].table if isinstance(self.wanted, Transact) else self.wanted.table

    def lacks(self, rules: Iterable[ApprovalRule]) -> bool:
        """Whether one of these rules needs more signatures."""
        return any(len(self.signers.keys() & map(identity, rule.approvers)) < rule.required for rule in rules)
