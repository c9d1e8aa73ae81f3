"""What a node's settings allow a query."""

from __future__ import annotations

from dataclasses import dataclass

from node import limits
from node.problems import Problem
from node.query.messages import StatementRequest
from stele.wire.query_time import LONGEST, TIMEOUT


@dataclass(frozen=True)
class QueryLimits:
    """Decides how long a query may run, from the settings `query_timeout_max_s` and `strict_query_limits`."""

    timeout_max_s: float = limits.QUERY_TIMEOUT_MAX_S
    is_strict: bool = False

    @property
    def _longest_s(self) -> float:
        return limits.QUERY_TIMEOUT_S if self.is_strict else self.timeout_max_s

    @property
    def _setting(self) -> str:
        return f"the node's setting {'strict_query_limits' if self.is_strict else 'query_timeout_max_s'}"

    def check(self, timeout_s: float | None, *, writes: bool = False) -> None:
        """Raise Problem (invalid-parameter) if the requested timeout is not allowed."""
        if timeout_s is None:
            return
        if writes and timeout_s > limits.QUERY_TIMEOUT_S:
            detail = f"a statement that writes has {limits.QUERY_TIMEOUT_S:g} s at most, not {timeout_s:g}"
            raise Problem("invalid-parameter", f"{detail}: only a query can ask for more", field=TIMEOUT)
        if timeout_s > self._longest_s:
            detail = f"{self._setting} allows a query {self._longest_s:g} s at most, not {timeout_s:g}"
            raise Problem("invalid-parameter", detail, field=TIMEOUT)

    def timeout_s(self, ask: StatementRequest) -> float:
        """The timeout that applies to a statement, in seconds."""
        if ask.timeout_s == LONGEST and not ask.writes_max:
            return self._longest_s
        return ask.timeout_s or limits.QUERY_TIMEOUT_S

    def advice(self, ask: StatementRequest) -> str:
        """A suffix for a statement's timeout error that says how to request a longer timeout."""
        if ask.codec == "ion" or ask.conversion:
            return ""
        if self.timeout_s(ask) >= self._longest_s:
            return f"; {self._setting} allows no more time"
        ways = "timeout_s, --query-timeout-s or queryTimeoutMs"
        if ask.postgres is not None:
            ways = "SET statement_timeout, or timeout_s in HTTP"
        return f"; outside a transaction, a query can ask for up to {self._longest_s:g} s with {ways}"
