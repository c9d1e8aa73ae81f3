"""Compare the tables and indexes of a state machine with those of the model."""

from __future__ import annotations

import json
import sys
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any

from chaos.simulation.declared import indexed
from chaos.simulation.model import Model
from chaos.simulation.provable import amount_of, encoded, root_hash
from chaos.simulation.state import Index, Ledger, Table
from chaos.simulation.violation import Violation
from storage.apply.machine import LedgerMachine
from storage.index.reading import IndexRange
from storage.journal.blocks import Journal
from storage.view import View

_DOCUMENTS_MAX = 1_000
"""More than any simulated table has."""


def check_contents(model: Model, machine: LedgerMachine, blocks_max: int = sys.maxsize) -> None:
    """Checks declarations, roots and indexes as of the newest blocks since their builds. Raises Violation."""
    for ledger_name, ledger in model.ledgers.items():
        state = machine.ledgers[ledger_name]
        _expect(f"size of {ledger_name}", state.size, ledger.size)
        _check_roots(ledger_name, ledger, Journal(machine.disk, state), blocks_max)
        for name, table in ledger.tables.items():
            entry, what = state.tables[name].entry, f"table {ledger_name}.{name}"
            _expect(
                what, (entry.declaration, entry.write_once_seq), (table.declaration, table.write_once_seq)
            )
            _expect(f"sql of {what}", entry.sql, table.sql)
            if not table.active:
                continue
            states = {each: index.state for each, index in table.indexes.items()}
            _expect(f"indexes of {what}", _states(View(machine.disk, state, state.size - 1), name), states)
            for index_name, index in table.indexes.items():
                seqs = range(index.ready_seq - 1, ledger.size) if index.state == "ready" else ()
                for seq in seqs[-blocks_max:]:
                    view = View(machine.disk, state, seq)
                    found = _keys(view, name, index_name)
                    _expect(f"{index_name} of {what} at block {seq}", found, _expected(table, index, seq))
                    if index.provable and found is not None:
                        _check_totals(view, name, index_name, table, seq)


def _check_roots(name: str, ledger: Ledger, journal: Journal, blocks_max: int) -> None:
    """Compares the root documents in the journal with trees that are built from scratch."""
    leaves: dict[int, Sequence[bytes]] = {}
    for seq, roots in list(ledger.root_blocks.items())[-blocks_max:]:
        needed = {each.seq for root in roots.values() if root for each in root.entries} - leaves.keys()
        leaves |= {each: journal.block(each).leaves for each in needed}
        expected = {
            number: root and {"erased": root.erased, "root": root_hash(root.entries, number, leaves).hex()}
            for number, root in roots.items()
        }
        found = {
            int(json.loads(leaf)["key"]): json.loads(row.payload or b"null")
            for leaf, row in journal.revisions(journal.block(seq))
        }
        _expect(f"roots in block {seq} of {name}", found, expected)


def _check_totals(view: View, name: str, index_name: str, table: Table, seq: int) -> None:
    """Checks both sides of one bound, unless the view has no totals."""
    if view.index_total(name, index_name, b"", b"") is None:
        return
    index = table.indexes[index_name]
    entries = [
        (encoded(indexed(table.declaration, index.field, payload)), amount_of(table, index, payload))
        for _, payload in _documents(table, seq)
    ]
    bound = entries[seq % len(entries)][0] if entries else b""
    for low, high in ((b"", bound), (bound, b"")):
        amounts = [amount for key, amount in entries if low <= key and (not high or key < high)]
        found = view.index_total(name, index_name, low, high)
        _expect(f"total of {index_name} of {name} at block {seq}", found, (len(amounts), sum(amounts)))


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
    ranks = [
        (_rank(indexed(table.declaration, index.field, each)), key) for key, each in _documents(table, seq)
    ]
    return [key for _, key in sorted(ranks)]


def _documents(table: Table, seq: int) -> Iterator[tuple[str, bytes]]:
    """The keys and contents as of a block, without those that were erased since."""
    for key, document in table.documents.items():
        version = bisect_right(document.seqs, seq) - 1
        payload = None if version < 0 or version in document.erased else document.payloads[version]
        if payload is not None:
            yield key, payload


def _rank(value: Any) -> tuple[int, Any]:
    """Numbers, times, texts, and last what is null or missing."""
    if value is None:
        return 3, 0
    return 2 if isinstance(value, str) else 1 if isinstance(value, datetime) else 0, value
