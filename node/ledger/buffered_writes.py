"""The writes of an open transaction, before its commit.

Writes belong to steps, each of which becomes one block. Reads see the writes of all steps.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping
from typing import Any, TypeVar

from node.ledger.overlays import Overlay, Payloads
from node.ledger.savepoints import Earlier, Mark, Savepoints

OverlayT = TypeVar("OverlayT", bound=Overlay)


class TableWrites:
    """The buffered writes of one table, and the overlays that reads have needed."""

    def __init__(self, table: str) -> None:
        self.table = table
        self.payloads: dict[str, bytes | None] = {}
        """The last write of each key. None deletes a document of the snapshot or of an earlier step."""
        self.steps: dict[int, dict[str, bytes | None]] = {}
        """The writes of each step that has written the table, in ascending order."""
        self._overlays: dict[Hashable, tuple[object, Any]] = {}

    @property
    def overlays_size_bytes(self) -> int:
        return sum(overlay.size_bytes for _, overlay in self._overlays.values())

    def overlay(self, name: Hashable, basis: object, make: Callable[[Payloads], OverlayT]) -> OverlayT:
        """The overlay `name`. It is made again if `basis`, which is all else that it depends on, differs."""
        if name not in self._overlays or self._overlays[name][0] != basis:
            self._overlays[name] = basis, make(self.payloads)
        found: OverlayT = self._overlays[name][1]
        return found

    def set(self, step: int, key: str, state: Earlier) -> None:
        """Change what a step does with a key."""
        written = self.steps.setdefault(step, {})
        if isinstance(state, str):
            written.pop(key, None)
        else:
            written[key] = state
        for each in reversed(self.steps.values()):
            if key in each:
                self.payloads[key] = each[key]
                break
        else:
            self.payloads.pop(key, None)
        for _, overlay in self._overlays.values():
            overlay.stale.add(key)


class BufferedWrites:
    """The writes of a transaction. Each change is noted in `savepoints`, so that it can be undone."""

    def __init__(self, savepoints: Savepoints) -> None:
        self.step = 0
        """The number of the step that takes new writes."""
        self.operations = 0
        """The number of writes. A document counts once for each step that writes it."""
        self.size_bytes = 0
        """The size of their keys and documents."""
        self._savepoints = savepoints
        self._tables: list[TableWrites] = []
        self._forgotten: list[TableWrites] = []
        self._visible: dict[str, TableWrites] = {}

    def __contains__(self, table: str) -> bool:
        return table in self._visible

    def __iter__(self) -> Iterator[TableWrites]:
        return iter(self._visible.values())

    def of(self, table: str) -> TableWrites:
        """The writes that reads of a table must see."""
        return self._visible.get(table) or TableWrites(table)

    def payloads(self, table: str) -> Payloads:
        """The last write of each key of a table. None is a delete."""
        return self._visible[table].payloads if table in self._visible else {}

    def of_step(self, step: int) -> Iterator[tuple[str, str, bytes | None]]:
        """Yield the table, key and document of each write of a step, also for forgotten tables."""
        for each in self._tables:
            for key, payload in each.steps.get(step, {}).items():
                yield each.table, key, payload

    def discard(self, table: str, key: str) -> None:
        """Take back the current step's write of a key, if there is one."""
        if table not in self._visible:
            self._visible[table] = TableWrites(table)
            self._tables.append(self._visible[table])
        writes = self._visible[table]
        if key in (written := writes.steps.get(self.step, {})):
            self.operations -= 1
            self.size_bytes -= len(key) + len(written[key] or b"")
            self._set(writes, key, "unwritten")

    def add(self, table: str, key: str, payload: bytes | None) -> None:
        """Make this write the last of its table in the current step. It replaces a write of the same key."""
        self.discard(table, key)
        self.operations += 1
        self.size_bytes += len(key) + len(payload or b"")
        self._set(self._visible[table], key, payload)

    def end_step(self) -> int:
        """Begin a new step, and return the number of the one that ends. It may have no writes."""
        self.step += 1
        return self.step - 1

    def forget(self, table: str) -> None:
        """Hide the writes of a dropped table from reads. They stay in their steps."""
        if table in self._visible:
            self._forgotten.append(self._visible.pop(table))

    def mark(self) -> Mark:
        return Mark(len(self._tables), len(self._forgotten), self.step, self.operations, self.size_bytes)

    def roll_back(self, mark: Mark, earlier: Mapping[tuple[Any, str], Earlier]) -> None:
        """Return to `mark`. `earlier` is the undo log of the savepoint that was set there."""
        for ((writes, step), key), state in earlier.items():
            writes.set(step, key, state)
        tables, forgotten, self.step, self.operations, self.size_bytes = mark
        del self._tables[tables:], self._forgotten[forgotten:]
        for each in self._tables:
            each.steps = {step: written for step, written in each.steps.items() if step <= self.step}
        hidden = set(self._forgotten)
        self._visible = {each.table: each for each in self._tables if each not in hidden}

    def _set(self, writes: TableWrites, key: str, state: Earlier) -> None:
        if self._savepoints:
            written = writes.steps.get(self.step, {})
            earlier: Earlier = written[key] if key in written else "unwritten"  # noqa: SIM401
            self._savepoints.note((writes, self.step), key, earlier)
        writes.set(self.step, key, state)
