"""The savepoints of an open transaction: an undo log of its buffered writes."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal, NamedTuple

from node import limits

if TYPE_CHECKING:
    from node.ledger.pending import Pending

OF_DEFINITION = limits.SAVEPOINTS_MAX
"""The number of the savepoint that makes a definition atomic. Clients' savepoints have lower numbers."""

OF_STATEMENT = OF_DEFINITION + 1
"""The number of the savepoint that makes a write atomic, which may be a step of a definition."""

_ENTRY_SIZE_BYTES = 200
"""The approximate memory of an entry of the undo log, without its key and document."""

Earlier = bytes | Literal["unwritten"] | None
"""The state of a document in the buffer: written, untouched, or deleted."""


class Mark(NamedTuple):
    """The extent of the buffered writes at a savepoint."""

    tables: int
    forgotten: int
    step: int
    operations: int
    size_bytes: int


class Totals(NamedTuple):
    """A transaction's state at a savepoint, apart from its documents."""

    tables: int
    statements: int
    writes: Mark
    size_bytes: int
    replaced: tuple[str, str, bytes] | None
    pending: Pending
    deferrals: Mapping[str, bool]


@dataclass(slots=True)
class Savepoint:
    """`earlier` has the state, at the savepoint, of each document written between it and the next one."""

    number: int
    totals: Totals
    earlier: dict[tuple[Hashable, str], Earlier] = field(default_factory=dict)
    size_bytes: int = 0


class Savepoints:
    """A stack of savepoints with ascending numbers.

    Beyond its memory limit, the stack forgets its oldest savepoints. A write therefore never fails because of
    savepoints, most of which are never used.
    """

    def __init__(self) -> None:
        self._stack: list[Savepoint] = []
        self.size_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._stack)

    def set(self, number: int, totals: Totals) -> None:
        """Set a savepoint, after releasing those with this number or a higher one."""
        self.release(number)
        self._stack.append(Savepoint(number, totals))

    def note(self, place: Hashable, key: str, earlier: Earlier) -> None:
        """Record the state of a document before a write. `place` identifies its table and step."""
        self._keep((place, key), earlier)
        self._trim()

    def release(self, number: int) -> None:
        """Remove the savepoints from `number` on. The savepoint before them can still undo their writes."""
        self._merge_from(number)
        self._trim()

    def forget_oldest(self) -> None:
        self._pop(0)

    def take(self, number: int) -> Savepoint | None:
        """Remove a savepoint and the later ones, and return all that they undo. None if it is unknown."""
        if not any(each.number == number for each in reversed(self._stack)):
            return None
        self._merge_from(number + 1)
        return self._pop(-1)

    def _merge_from(self, number: int) -> None:
        released = []
        while self._stack and self._stack[-1].number >= number:
            released.append(self._pop(-1))
        for savepoint in reversed(released):
            for document, earlier in savepoint.earlier.items():
                self._keep(document, earlier)

    def _keep(self, document: tuple[Hashable, str], earlier: Earlier) -> None:
        if not self._stack or document in (newest := self._stack[-1]).earlier:
            return
        size_bytes = _ENTRY_SIZE_BYTES + len(document[1]) + len(earlier or b"")
        newest.earlier[document] = earlier
        newest.size_bytes += size_bytes
        self.size_bytes += size_bytes

    def _trim(self) -> None:
        # The entries of a running statement mostly repeat others, and vanish when it ends.
        while self.size_bytes > limits.SAVEPOINTS_SIZE_BYTES_MAX and self._stack[-1].number < OF_DEFINITION:
            self.forget_oldest()

    def _pop(self, place: int) -> Savepoint:
        savepoint = self._stack.pop(place)
        self.size_bytes -= savepoint.size_bytes
        return savepoint
