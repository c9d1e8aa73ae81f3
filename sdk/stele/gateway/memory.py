"""One budget for the messages, statements and rows that all connections hold."""

from __future__ import annotations

from dataclasses import dataclass

from stele.gateway import limits
from stele.gateway.errors import Refusal


@dataclass
class Budget:
    used_bytes: int = 0
    """The memory charged to all connections.

    It can exceed the limit, through each connection's guaranteed minimum and charges with `must_fit=False`.
    """


class Account:
    """Tracks one connection's use of the gateway's memory budget."""

    def __init__(self, budget: Budget) -> None:
        self._budget, self._used_bytes = budget, 0
        self._sizes_bytes: dict[int, int] = {}

    def fits(self, added_bytes: int) -> bool:
        is_over_budget = self._budget.used_bytes + added_bytes > limits.MEMORY_BYTES_MAX
        is_over_reserve = self._used_bytes + added_bytes > limits.RESERVED_MEMORY_BYTES
        return not (added_bytes > 0 and is_over_budget and is_over_reserve)

    def hold(self, owner: object, size_bytes: int, *, must_fit: bool = True) -> None:
        """Set the memory charged for `owner`. With `must_fit`, raises Refusal if over the budget."""
        added_bytes = size_bytes - self._sizes_bytes.get(id(owner), 0)
        if must_fit and not self.fits(added_bytes):
            raise Refusal(
                "53200",
                f"out of memory: the gateway's connections may hold {limits.MEMORY_BYTES_MAX} bytes together",
                H="Close prepared statements and portals, or try again later.",
            )
        self._sizes_bytes[id(owner)] = size_bytes
        if not size_bytes:
            del self._sizes_bytes[id(owner)]
        self._used_bytes += added_bytes
        self._budget.used_bytes += added_bytes

    def add(self, owner: object, size_bytes: int) -> None:
        """Increase the memory charged for `owner`. Raises Refusal if over the budget."""
        self.hold(owner, self._sizes_bytes.get(id(owner), 0) + size_bytes)

    def release(self, owner: object) -> None:
        self.hold(owner, 0)

    def close(self) -> None:
        self._budget.used_bytes -= self._used_bytes
