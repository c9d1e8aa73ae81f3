"""Decides whether a write may have happened.

Only a node's own refusal, or a request that never left, shows that it has not. A proxy can forward a request,
and then answer with any status.
"""

from __future__ import annotations

from collections.abc import Mapping

from stele.client.errors import (
    FOREIGN_SLUG_PREFIX,
    Conflict,
    ConstraintViolation,
    Forbidden,
    Invalid,
    NotFound,
    OutcomeUnknown,
    ServerFailed,
    SteleError,
    Unauthenticated,
)
from stele.client.transport import retry

_VERDICTS = (Conflict, NotFound, ConstraintViolation)
"""Definite rejections of a write: the ledger found no commit with its idempotency key, then refused it."""

_NODE_HEADERS = ("X-Stele-Node", "X-Request-Id")


class TunnelRefused(ServerFailed):
    """A forward proxy has refused to connect, so the request never left."""


# Released programs catch these errors by their second base.


class _OutcomeUnknownAndFailed(OutcomeUnknown, ServerFailed):
    pass


class _OutcomeUnknownAndInvalid(OutcomeUnknown, Invalid):
    pass


class _OutcomeUnknownAndUnauthenticated(OutcomeUnknown, Unauthenticated):
    pass


class _OutcomeUnknownAndForbidden(OutcomeUnknown, Forbidden):
    pass


_UNKNOWN_AND: dict[type[SteleError], type[OutcomeUnknown]] = {
    ServerFailed: _OutcomeUnknownAndFailed,
    Invalid: _OutcomeUnknownAndInvalid,
    Unauthenticated: _OutcomeUnknownAndUnauthenticated,
    Forbidden: _OutcomeUnknownAndForbidden,
}


def is_refusal(error: BaseException) -> bool:
    """Whether the attempt that ended with this error was certainly not carried out."""
    if isinstance(error, retry.RetryLater):
        error = error.error
    if isinstance(error, (TunnelRefused, *retry.NEVER_CONNECTED)):
        return True
    if not isinstance(error, SteleError) or isinstance(error, OutcomeUnknown):
        return False
    if error.slug is None:
        return not isinstance(error, ServerFailed)  # The client raises its other errors before it sends.
    return error.slug != "internal-error" and not error.slug.startswith(FOREIGN_SLUG_PREFIX)


def in_doubt(last: SteleError) -> SteleError:
    """Return the error to raise for a write of which some attempt may have been carried out.

    `last` is the last attempt's error. A definite rejection (`_VERDICTS`) is returned with
    `may_have_happened` set, as an earlier attempt can still arrive. Other errors become OutcomeUnknown.
    """
    if isinstance(last, (OutcomeUnknown, *_VERDICTS)):
        last.may_have_happened = True
        return last
    kind = next((both for base, both in _UNKNOWN_AND.items() if isinstance(last, base)), OutcomeUnknown)
    error = kind(f"{last}; the write may have happened", problem=last.problem, retryable=last.retryable)
    error.idempotency_key, error.ledger_id = last.idempotency_key, last.ledger_id
    return error


class NodeHeaders:
    """Uses headers to tell whether an empty 2xx response comes from a node or from a proxy.

    Other successes are recognized by their bodies. Proxies may remove any header, so a header is required
    only if the endpoint's last result had it.
    """

    def __init__(self) -> None:
        self._last: dict[str, Mapping[str, str]] = {}

    def note_result(self, url: str, headers: Mapping[str, str]) -> None:
        self._last[url] = headers

    def are_in(self, url: str, headers: Mapping[str, str]) -> bool:
        last = self._last.get(url, ())
        return next((name in headers for name in _NODE_HEADERS if name in last), True)
