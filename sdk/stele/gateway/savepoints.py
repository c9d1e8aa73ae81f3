"""The savepoints of a connection's transaction, and their counterparts on the leader.

SAVEPOINT and RELEASE send no request. The first write after a savepoint tells the leader to set one, which
serves all savepoints that no write separates. Its number is the place of the oldest of them in the stack, so
that it also replaces the leader's savepoints that were released meanwhile.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import NamedTuple

from stele.gateway.errors import LIMIT_EXCEEDED, NOT_SUPPORTED, Refusal
from stele.gateway.limits import SAVEPOINTS_MAX
from stele.gateway.parts import Tally
from stele.gateway.settings import Values


def too_many_savepoints() -> Refusal:
    return Refusal(
        LIMIT_EXCEEDED,
        f"a transaction may have {SAVEPOINTS_MAX} savepoints, so it has failed; release some, or split it",
        H="A savepoint stays after ROLLBACK TO. With JDBC's autosave, set cleanupSavepoints=true.",
    )


class Mark(NamedTuple):
    """A savepoint on the leader, and the writes that the leader's transaction had at that point."""

    number: int
    uncommitted: Tally


@dataclass(slots=True)
class Savepoint:
    name: str
    writes: int | None
    """The transaction's number of write statements at the savepoint. None if these writes are lost."""
    settings: Values
    portals_made: int
    locks_count: int
    mark: Mark | None = None

    @property
    def is_of_django(self) -> bool:
        """Whether Django has named it.

        If a rollback to its savepoint is refused, Django rolls back the whole transaction and reports
        success. So Django must get that refusal at its next statement or its commit instead.
        """
        return re.fullmatch(r"s\d+_x\d+", self.name) is not None


class Savepoints:
    """A stack of savepoints. Methods raise Refusal."""

    def __init__(self) -> None:
        self._stack: list[Savepoint] = []
        self.has_overflowed = False
        """Whether a savepoint was refused. A program may take that for a failed nested transaction."""

    def __bool__(self) -> bool:
        return bool(self._stack)

    @property
    def locks_count(self) -> int:
        """How many advisory locks the transaction had at its newest savepoint."""
        return self._stack[-1].locks_count if self._stack else 0

    def add(self, savepoint: Savepoint) -> None:
        if savepoint.name == "cockroach_restart":
            raise Refusal(
                NOT_SUPPORTED,
                "the savepoint cockroach_restart is not supported: CockroachDB's clients take its release "
                "for the commit, and ignore a failed COMMIT. Use a client for PostgreSQL (golang-migrate: "
                "the URL postgres://)",
            )
        self.has_overflowed = len(self._stack) >= SAVEPOINTS_MAX
        if self.has_overflowed:
            raise too_many_savepoints()
        self._stack.append(savepoint)

    def release(self, name: str) -> None:
        del self._stack[self._place_of(name) :]

    def release_after(self, name: str) -> Savepoint:
        """Release the savepoints that follow the named one, and return the named one."""
        del self._stack[self._place_of(name) + 1 :]
        self.has_overflowed = False
        return self._stack[-1]

    def number_to_set(self, writes: int) -> int | None:
        """The savepoint that the leader must set before the next write, if any."""
        number = None
        for place in reversed(range(len(self._stack))):
            if self._stack[place].mark is not None or self._stack[place].writes != writes:
                break
            number = place
        return number

    def mark(self, number: int, uncommitted: Tally) -> None:
        """Record that the leader has set a savepoint."""
        for each in self._stack[number:]:
            each.mark = Mark(number, uncommitted)

    def unmark(self, number: int) -> None:
        """Record that the leader has removed its savepoints from `number` on."""
        for each in self._stack[number:]:
            each.mark = None

    @contextmanager
    def ending_part(self) -> Iterator[None]:
        """Context manager for the commit of a part, which ends the leader's transaction."""
        self.unmark(0)
        try:
            yield
        except BaseException:  # A savepoint must not revive the transaction without the part's writes.
            for each in self._stack:
                each.writes = None
            raise

    def _place_of(self, name: str) -> int:
        for place in reversed(range(len(self._stack))):
            if self._stack[place].name == name:
                return place
        raise Refusal("3B001", f'savepoint "{name}" does not exist')
