"""Retry policy: which errors are retried, and after what delay."""

from __future__ import annotations

import os
import random
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

import aiohttp

from stele.client.errors import SteleError, Unavailable
from stele.client.limits import RETRY_AFTER_S_MAX, RETRY_WAIT_INITIAL_S, RETRY_WAIT_JITTER_S, RETRY_WAIT_MAX_S

if TYPE_CHECKING:
    from tenacity import AttemptManager, RetryCallState

CONNECTION_ERRORS = (aiohttp.ClientConnectionError, aiohttp.ClientPayloadError, ConnectionError, TimeoutError)
"""Errors of the connection, as opposed to error responses. A truncated body is a payload error."""

_NOT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG", "UNKNOWN_PROTOCOL")
"""OpenSSL's errors for a plain-text answer. They depend on its version and on the text."""

_CERTIFICATE_CURES: dict[int | None, str] = {
    9: "correct the clock of this machine, or of the one that made the certificate",
    10: "renew it on the node (steled certificates renew), or correct this machine's clock",
    62: "use an address that it names, or make one for this address",
    64: "use an address that it names, or make one for this address",
}
"""Advice by OpenSSL's certificate error code: not yet valid, expired, wrong host name, wrong IP address."""

NEVER_CONNECTED = (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError)
"""No connection was made, so nothing of the request was sent."""


class RetryLater(Exception):
    """A retryable error together with the server's Retry-After, in seconds."""

    def __init__(self, error: SteleError, after_s: float) -> None:
        super().__init__(str(error))
        self.error = error
        self.after_s = min(max(after_s, 0.0), RETRY_AFTER_S_MAX)


def passes(error: BaseException) -> bool:
    """Whether the error is temporary, so that the same request may succeed later."""
    if isinstance(error, RetryLater):
        return True
    if isinstance(error, SteleError):
        return error.retryable
    if isinstance(error, aiohttp.ClientSSLError):
        return False  # A wrong scheme or certificate needs a change of configuration.
    return isinstance(error, CONNECTION_ERRORS)


def wait_s(error: BaseException | None, failures: int) -> float:
    """The delay before the next attempt.

    `failures` counts those in a row; `error` is the last one. Retry-After if the server sent one, otherwise
    exponential backoff with jitter.
    """
    if isinstance(error, RetryLater):
        return error.after_s
    # Limit the exponent: a larger power would overflow a float, and RETRY_WAIT_MAX_S applies long before.
    grown_s = RETRY_WAIT_INITIAL_S * 2.0 ** min(failures - 1, 60)
    # Workers that a host has forked may all have the same state of `random`.
    return min(RETRY_WAIT_MAX_S, grown_s + random.SystemRandom().uniform(0, RETRY_WAIT_JITTER_S))


def _wait_s(state: RetryCallState) -> float:
    return wait_s(None if state.outcome is None else state.outcome.exception(), state.attempt_number)


def attempts(timeout_s: float, unrepeated: tuple[str, ...] = ()) -> AsyncIterator[AttemptManager]:
    """Iterate over retries of opening a stream for `timeout_s`. Errors named in `unrepeated` end them."""
    # Imported here, because only streams need it.
    from tenacity import AsyncRetrying, retry_if_exception, stop_after_delay

    return aiter(
        AsyncRetrying(
            retry=retry_if_exception(lambda error: passes(error) and slug_of(error) not in unrepeated),
            stop=stop_after_delay(timeout_s),
            wait=_wait_s,
            reraise=True,
        )
    )


def slug_of(error: BaseException) -> str | None:
    """The type of the problem with which a node answered, if it did."""
    cause = error.error if isinstance(error, RetryLater) else error
    return cause.problem.slug if isinstance(cause, SteleError) and cause.problem is not None else None


def retry_after_s(header: str | None) -> float | None:
    """The seconds of a Retry-After header (RFC 9110 section 10.2.3).

    None if absent or a date.
    """
    if header is None or not header.strip().isdigit():
        return None
    return float(header.strip()[:6])


def final_error(error: Exception) -> SteleError:
    """The error that the caller sees after the last attempt.

    If another endpoint had a TLS failure, the message names that failure before the connection error: TLS
    needs a change of configuration, while a node that is down may come back.
    """
    if isinstance(error, RetryLater):
        return error.error
    if isinstance(error, SteleError):
        return error
    if isinstance(error.__cause__, aiohttp.ClientSSLError):
        return Unavailable(f"{_tls_failure(error.__cause__)}; {_unavailable(error)}")
    return _unavailable(error)


def _unavailable(error: Exception) -> Unavailable:
    """The error for a request that no node has answered."""
    if isinstance(error, TimeoutError):
        return Unavailable("no answer in time")
    if isinstance(error, aiohttp.ClientSSLError):
        return Unavailable(_tls_failure(error))
    if isinstance(error, aiohttp.ClientConnectorError):
        number = error.os_error.errno
        # Errors of the resolver have negative numbers, which strerror() does not know.
        reason = os.strerror(number) if number and number > 0 else error.os_error.strerror
        return Unavailable(f"no node could be reached: {error.host}:{error.port}: {reason}")
    if isinstance(error, aiohttp.ServerDisconnectedError):
        return Unavailable(
            "the node closed the connection without an answer; if it has TLS, its address begins with "
            "https://, and it refuses client certificates that are expired or not made by its authority"
        )
    return Unavailable(f"no node could be reached: {str(error) or type(error).__name__}")


def _tls_failure(error: aiohttp.ClientSSLError) -> str:
    """Describe a TLS failure. OpenSSL's error numbers must not be read as errno values."""
    place = f"{error.host}:{error.port}"
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        code = getattr(error.certificate_error, "verify_code", None)
        cure = _CERTIFICATE_CURES.get(code, "give the authority that made it (--ca-file, or tls in Python)")
        return f"the certificate of {place} is not trusted: {error.certificate_error}; {cure}"
    reason = getattr(error.os_error, "reason", None) or str(error.os_error)
    if reason in _NOT_TLS:
        return f"{place} does not speak TLS; for a node without TLS give http://{place}"
    return f"the TLS handshake with {place} failed: {reason}"
