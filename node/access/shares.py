"""Divides a bounded resource among principals, so that none takes all of it."""

from __future__ import annotations


class Shares:
    """Counts the units that each principal holds, such as requests in progress.

    A principal may hold as many as remain free: the dynamic threshold of Choudhury and Hahne (1998), with a
    factor of 1. One principal gets half of the capacity, and n principals leave 1 / (n + 1) of it free.
    """

    def __init__(self) -> None:
        self.total = 0
        self._held: dict[str, int] = {}

    def held_by(self, principal: str) -> int:
        return self._held.get(principal, 0)

    def has_its_share(self, principal: str, capacity: int) -> bool:
        """Whether the principal is at its limit: it holds at least as much of `capacity` as is still free."""
        return self._held.get(principal, 0) >= capacity - self.total

    def take(self, principal: str) -> None:
        self._held[principal] = self._held.get(principal, 0) + 1
        self.total += 1

    def release(self, principal: str) -> None:
        self._held[principal] -= 1
        self.total -= 1
        if not self._held[principal]:
            del self._held[principal]
