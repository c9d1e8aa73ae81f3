"""The state machine with one rule broken."""

from __future__ import annotations

import itertools
from typing import Any

import pytest

from consensus.raft.core import RaftCore
from stele.format.block import information_bytes
from stele.format.hold import Hold
from stele.rules.table import TableEntry
from storage.apply import appending, approval_requests, signature_checks
from storage.apply.machine import LedgerMachine
from storage.apply.transition import Transition
from storage.database.disk import Batch, Disk
from storage.statemap.nodes import BUCKET
from storage.statemap.state_map import SealedRows


def skipped_entry(patch: pytest.MonkeyPatch) -> None:
    apply = RaftCore._apply

    def skip(self: RaftCore, index: int, each: bytes) -> None:
        if self.state.node_id == "n1" and index % 20 == 0:
            self.state.last_applied = index
        else:
            apply(self, index, each)

    patch.setattr(RaftCore, "_apply", skip)


def nondeterminism(patch: pytest.MonkeyPatch) -> None:
    count = itertools.count()
    patch.setattr(
        appending, "information_bytes", lambda by, *more: information_bytes(f"{by}{next(count)}", *more)
    )


def lost_idempotency_record(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Transition, "set_first_answer", lambda self, state, key_hash, answer: None)


def unseen_idempotency_record(patch: pytest.MonkeyPatch) -> None:
    """Within one entry, commands do not see each other's idempotency records."""
    set_answer = Transition.set_first_answer

    def set_first_answer(self: Transition, state: Any, key_hash: bytes, answer: Any) -> None:
        set_answer(self, state, key_hash, answer)
        self._written_answers.clear()

    patch.setattr(Transition, "set_first_answer", set_first_answer)


def applied_index_not_stored(patch: pytest.MonkeyPatch) -> None:
    """A node applies entries again after a restart."""
    patch.setattr(LedgerMachine, "applied_index", property(lambda self: 0))


def required_version_forgotten(patch: pytest.MonkeyPatch) -> None:
    """After a restart, a node applies commands as before the log required a version."""
    start = LedgerMachine.__init__

    def forget(self: LedgerMachine, disk: Disk) -> None:
        start(self, disk)
        self.required_version = 0

    patch.setattr(LedgerMachine, "__init__", forget)


def map_rows_miss_the_batch(patch: pytest.MonkeyPatch) -> None:
    """The rows of a seal reach only the cache."""
    patch.setattr(SealedRows, "add_to", lambda self, batch: None)


def map_pages_miss_the_batch(patch: pytest.MonkeyPatch) -> None:
    """A seal stores its buckets, but not the pages above them."""
    add_to = SealedRows.add_to

    def add_buckets(self: SealedRows, batch: Batch) -> None:
        buckets = {key: row for key, row in zip(self.keys, self.rows, strict=True) if row[0] == BUCKET}
        add_to(SealedRows([*buckets], [*buckets.values()], self.deleted), batch)

    patch.setattr(SealedRows, "add_to", add_buckets)


def approvers_under_any_name(patch: pytest.MonkeyPatch) -> None:
    for module in (signature_checks, approval_requests):
        patch.setattr(module, "misnamed", lambda transition, table, signers: None)


def one_approval_is_enough(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(approval_requests, "lacking", lambda rule, signers: 0 if signers else rule.required)


def hold_on_a_replaced_table_ignored(patch: pytest.MonkeyPatch) -> None:
    """A hold ends when another table takes the name."""

    def holds_on(entry: TableEntry, former: str | None = None) -> tuple[Hold, ...]:
        return () if former else tuple([each for each in entry.holds if each.table_id is None])

    patch.setattr(TableEntry, "holds_on", holds_on)
