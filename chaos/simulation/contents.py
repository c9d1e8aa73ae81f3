"""Compare the tables and indexes of a state machine with those of the model."""

from __future__ import annotations

import sys
from bisect import bisect_right
from datetime import datetime
from typing import Any

from chaos.simulation.declared import indexed
from chaos.simulation.model import Model
from chaos.simulation.state import Index, Table
from chaos.simulation.violation import Violation
from storage.apply.machine import LedgerMachine
from storage.index.reading import IndexRange
from storage.view import View

_DOCUMENTS_MAX = 1_000
"""More than any simulated table has."""


def check_contents(model: Model, machine: LedgerMachine, blocks_max: int = sys.maxsize) -> None:
    """Checks declarations, and indexes as of the newest blocks since they were built. Raises Violation."""
    for ledger_name, ledger in model.ledgers.items():
        state = machine.ledgers[ledger_name]
        for name, table in ledger.tables.items():
            entry, what = state.tables[name].entry, f"table {ledger_name}.{name}"
            _expect(
                what, (entry.declaration, entry.write_once_seq), (table.declaration, table.write_once_seq)
            )
            if not table.active:
                continue
            states = {each: "failed" if index.failed else "ready" for each, index in table.indexes.items()}
            _expect(f"indexes of {what}", _states(View(machine.disk, state, state.size - 1), name), states)
            for index_name, index in table.indexes.items():
                for seq in () if index.failed else range(index.ready_seq - 1, ledger.size)[-blocks_max:]:
                    found = _keys(View(machine.disk, state, seq), name, index_name)
                    _expect(f"{index_name} of {what} at block {seq}", found, _expected(table, index, seq))


def _expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise Violation(f"{what}: {found}, but the model says {expected}")


def _states(view: View, table: str) -> dict[str, str]:
    return {each.name: each.state for each in view.indexes(table)}


def _keys(view: View, table: str, index: str) -> list[str] | None:
    """The documents in the order of an index; None if the view cannot use it."""
    if _states(view, table).get(index) != "ready":
        return None
    page = view.index_range(table, index, IndexRange(b"", b"", b"", False), _DOCUMENTS_MAX)
    return [each.key for each in page.revisions]


def _expected(table: Table, index: Index, seq: int) -> list[str] | None:
    if seq < index.ready_seq:
        return None
    entries = []
    for key, document in table.documents.items():
        version = bisect_right(document.seqs, seq) - 1
        payload = None if version < 0 or version in document.erased else document.payloads[version]
        if payload is not None:
            entries.append((_rank(indexed(table.declaration, index.field, payload)), key))
    return [key for _, key in sorted(entries)]


def _rank(value: Any) -> tuple[int, Any]:
    """Numbers, times, texts, and last what is null or missing."""
    if value is None:
        return 3, 0
    return 2 if isinstance(value, str) else 1 if isinstance(value, datetime) else 0, value
