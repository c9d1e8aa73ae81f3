"""The model answers as the state machine does, in cases that random histories rarely reach."""

from __future__ import annotations

import msgspec
import pytest

from chaos.simulation.model import Model
from stele.format.index_keys import equal
from storage.commands import Command, Condition, CreateLedger, CreateTable, Erase, Group
from storage.outcomes import Refused
from tests.storage.index.replica import LEDGER, TABLE, Replica


@pytest.mark.parametrize(("version", "expected"), [(0, "committed"), (1, "condition-failed")])
def test_an_erased_deletion_counts_as_a_change_of_every_range(version: int, expected: str) -> None:
    """A document is deleted and written again, and then one of its former versions is erased."""
    replica, model = Replica(), Model()
    created = CreateLedger(LEDGER, bytes(16), bytes(16), replica.now, "tester", True)
    table = CreateTable(LEDGER, TABLE, bytes(16), replica.now, "tester", bytes(32))
    model.apply(1, Group(replica.now, [created, table]))
    low, high = equal([3])
    read = Condition(TABLE, None, None, None, "unchanged", index="by_n", low=low, high=high)
    commands: list[Command] = [
        replica.create_index("by_n", "n"),
        replica.write(("a", {"n": 1})),
        replica.write(("a", None)),
        replica.write(("a", {"n": 2})),
        Erase(LEDGER, TABLE, "a", (version,), "a request", bytes(16), replica.now, "tester"),
        msgspec.structs.replace(replica.write(("b", {})), conditions=(read,), read_seq=4),
    ]
    *_, outcome = replica.apply(*commands)
    *_, answer = model.apply(2, Group(replica.now, commands))
    found = outcome.reason if isinstance(outcome, Refused) else "committed"
    assert (found, answer.kind) == (expected, expected)
