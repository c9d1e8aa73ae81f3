"""The results of cosigned queries, which arrive in pieces, and the bound on their memory."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256

from node import limits
from node.problems import Problem


class HeldResults:
    """The results that a node keeps until it has sent them."""

    def __init__(self) -> None:
        self._held: set[HeldResult] = set()

    @contextmanager
    def holding(self) -> Iterator[HeldResult]:
        self._held.add(held := HeldResult(self))
        try:
            yield held
        finally:
            self._held.remove(held)
            held.clear()

    @property
    def size_bytes(self) -> int:
        return sum(each.size_bytes for each in self._held)


class HeldResult:
    def __init__(self, results: HeldResults) -> None:
        self._results = results
        self.pieces: list[bytes] = []
        self.size_bytes = 0

    @property
    def is_large(self) -> bool:
        return self.size_bytes > limits.PAGE_SIZE_BYTES_MAX

    def add(self, piece: bytes) -> None:
        """Buffer a piece. Raises Problem (overloaded) if the result is large and memory is full."""
        self.pieces.append(piece)
        self.size_bytes += len(piece)
        if self.is_large and self._results.size_bytes > limits.COSIGNED_HELD_SIZE_BYTES_MAX:
            self.clear()  # At once, so that the others can finish.
            raise Problem("overloaded", "other large cosigned answers take the node's memory: retry later")

    def clear(self) -> None:
        self.pieces, self.size_bytes = [], 0


class ResultDigest:
    """Hashes a query result piece by piece, and optionally buffers the pieces."""

    def __init__(self, held: HeldResult | None, *, has_columns_line: bool) -> None:
        """Start hashing a query's result, and buffer the result in `held` if that is given.

        With `has_columns_line`, the result begins with a line of columns, as in PostgreSQL's dialect.
        """
        self._held = held
        self._awaits_columns = has_columns_line
        self._size_bytes = 0
        self.columns_line = b""
        self.digest = sha256()

    async def take(self, piece: bytes) -> None:
        """Hash the next piece of a query's result, and buffer the piece if the result is being kept.

        Raises Problem (overloaded, query-too-large).
        """
        if self._awaits_columns:
            self._awaits_columns = False
            self.columns_line, _, piece = piece.partition(b"\n")
        self._size_bytes += len(piece)
        if self._size_bytes > (size_bytes_max := limits.COSIGNED_SIZE_BYTES_MAX):
            detail = f"the rows and their types have more than {size_bytes_max} bytes: select less"
            raise Problem("query-too-large", detail, limit=size_bytes_max)
        self.digest.update(piece)
        if piece and self._held is not None:
            self._held.add(piece)
