"""The rules and holds that were in force at any time of a period."""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from typing import Literal, NamedTuple

import msgspec

from stele.report.changes import describe_hold, describe_retention, describe_rules
from stele.rules.declaration import Declaration
from stele.rules.table import Table

_NAMED_FIELDS_MAX = 12

Kind = Literal["retention", "approvals", "write-once", "declaration", "hold"]
Side = Literal["before", "within", "after"]
"""Where a block lies relative to the period."""


class Place(msgspec.Struct, frozen=True):
    """A block, with its time and principal."""

    seq: int
    at: str
    by: str


class Rule(msgspec.Struct, frozen=True, rename={"since": "from"}):
    """A rule or hold of a table. `until` is None if no block of the journal has ended it."""

    table_id: str
    kind: Kind
    what: str
    reason: str
    since: Place
    until: Place | None = None


class _Stated(NamedTuple):
    """A table's rule, such as a retention or hold. `value` is compared to detect a change of the rule."""

    table_id: str
    kind: Kind
    what: str
    value: Hashable
    reason: str = ""


class InForce:
    """Collects the table rules and holds that were in force during a report's period.

    Pass it all catalogue entries of a verified journal. It keeps at most `ended_max` rules that have ended,
    and counts the others in `unlisted`.
    """

    def __init__(self, ended_max: int) -> None:
        self._ended_max = ended_max
        self._ended: list[Rule] = []
        self._open: dict[str, dict[_Stated, tuple[Place, Side]]] = {}
        """By the name of the table, its rules with the blocks that set them."""
        self._former: list[Rule] = []
        """The retention rules of dropped tables whose names were reused. They stay in force."""
        self.unlisted = 0

    def append(self, table: Table, place: Place, side: Side) -> None:
        """Record which rules and holds begin or end with `table`, the next version of a table definition.

        `place` is the block that wrote it. `side` is "before", "within" or "after" the reporting period.
        """
        before = self._open.get(table.entry.name, {})
        now = {each: before.get(each, (place, side)) for each in _stated(table)}
        self._open[table.entry.name] = now
        for each, (since, since_side) in before.items():
            if each in now:
                continue
            if each.kind == "retention" and each.table_id != table.id:
                self._former += [] if since_side == "after" else [_rule(each, since)]
            elif since_side == side != "within":
                continue
            elif len(self._ended) < self._ended_max:
                self._ended.append(_rule(each, since, place))
            else:
                self.unlisted += 1

    def rules(self) -> list[Rule]:
        """The table rules and holds in force during the reporting period, by table and oldest first."""
        lasting = [
            _rule(each, since)
            for rules in self._open.values()
            for each, (since, side) in rules.items()
            if side != "after"
        ]
        found = [*self._ended, *self._former, *lasting]
        return sorted(found, key=lambda each: (each.table_id, each.since.seq))


def _rule(stated: _Stated, since: Place, until: Place | None = None) -> Rule:
    return Rule(stated.table_id, stated.kind, stated.what, stated.reason, since, until)


def _stated(table: Table) -> Iterator[_Stated]:
    entry = table.entry
    if entry.retention is not None and (entry.keep_days or entry.erase_after_days is not None):
        yield _Stated(table.id, "retention", describe_retention(entry.retention), entry.retention)
    for rule in entry.rules:
        yield _Stated(table.id, "approvals", describe_rules((), (rule,)), rule)
    if entry.write_once_seq is not None:
        yield _Stated(table.id, "write-once", "no document is changed or deleted", entry.write_once_seq)
    if entry.declaration is not None and entry.state == "active":
        yield _Stated(table.id, "declaration", _in_brief(entry.declaration), entry.declaration)
    for hold in entry.holds:
        what = f"number {hold.id}, on {describe_hold(hold)}"
        yield _Stated(hold.table_id or table.id, "hold", what, hold.id, hold.reason)


def _in_brief(declaration: Declaration) -> str:
    parts = [
        f"{kind} {_first(names)}"
        for kind, names in (
            ("fields", [each.name for each in declaration.fields]),
            ("checks", [each.name for each in declaration.checks]),
        )
        if names
    ]
    return "; ".join([*parts, f"other fields are {'refused' if declaration.closed else 'allowed'}"])


def _first(names: list[str]) -> str:
    more = len(names) - _NAMED_FIELDS_MAX
    return ", ".join(names[:_NAMED_FIELDS_MAX]) + (f" and {more} more" if more > 0 else "")
