"""Conditional requests (RFC 9110, section 13) and idempotency keys."""

from __future__ import annotations

import hashlib
import re
from functools import lru_cache

from aiohttp import hdrs

from node import limits
from node.api.edge.route import IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH, IMPORT, Call
from node.problems import Problem, idempotency_key_refused
from storage.commands import Condition
from storage.store import Store

_IF_MATCH = re.compile(IF_MATCH.pattern)
_KEY = re.compile(IDEMPOTENCY_KEY.pattern)
_LEDGER_ID = re.compile(IMPORT.pattern)
_REQUEST_DIGEST_SIZE_BYTES = 16


def refuse_if_ignored(call: Call) -> None:
    """Refuse preconditions and Idempotency-Key on a route that writes and ignores them.

    Raises Problem (bad-precondition, invalid-header).
    """
    for name in call.route.ignored_conditions:
        if name in call.request.headers:
            if name == IDEMPOTENCY_KEY.name:
                raise idempotency_key_refused(f"{call.method} {call.route.path}")
            detail = (
                f"{name} has no effect here. If-Match applies to PUT and DELETE of one document, and "
                "If-None-Match to PUT. A transaction conflicts with changes of what is read in it, or "
                "named in its conditions"
            )
            raise Problem("bad-precondition", detail, field=name)


def import_named(call: Call) -> bytes | None:
    """The id of the ledger whose import the request belongs to, if any. Raises Problem (invalid-header)."""
    given = call.header(IMPORT.name)
    if given is None:
        return None
    if _LEDGER_ID.fullmatch(given) is None:
        raise Problem("invalid-header", f"{IMPORT.name} must be the id of a ledger in hex", field=IMPORT.name)
    return bytes.fromhex(given)


def write_conditions(call: Call, table: str, key: str) -> tuple[Condition, ...]:
    """The conditions in If-Match or If-None-Match of a write.

    Raises Problem (bad-precondition).
    """
    headers = call.request.headers
    if hdrs.IF_MATCH not in headers and hdrs.IF_NONE_MATCH not in headers:
        return ()
    match = headers.getall(hdrs.IF_MATCH, None)
    none_match = headers.getall(hdrs.IF_NONE_MATCH, None)
    if match is not None and none_match is not None:
        raise Problem("bad-precondition", "If-Match and If-None-Match exclude each other", field="If-Match")
    if match is not None:
        wanted = ",".join(match).strip()
        if not _IF_MATCH.fullmatch(wanted):
            detail = 'If-Match must be *, or the ETag of a document such as "3-1f2e3d4c" or "3", in quotes'
            raise Problem("bad-precondition", detail, field="If-Match")
        if wanted == "*":
            return (Condition(table, key, None, None, "present"),)
        return (Condition(table, key, None, None, "tagged", _tags(wanted)),)
    if none_match != ["*"]:
        raise Problem("bad-precondition", "If-None-Match of a write must be *", field=IF_NONE_MATCH.name)
    return (Condition(table, key, None, None, "absent"),)


def _tags(text: str) -> tuple[str, ...]:
    """The ETags of a list, without quotes.

    Weak ETags count, unlike in the strong comparison of RFC 9110, section 13.1.1: proxies mark ETags as weak
    when they compress an answer, and they still name one version.
    """
    return tuple(tag.strip().removeprefix("W/").strip('"') for tag in text.split(","))


def matches_copy(call: Call, etag: str) -> bool:
    """Whether the client's copy is current, by If-None-Match and this ETag."""
    text = call.request.headers.get(hdrs.IF_NONE_MATCH)
    if text is None:
        return False
    if text.strip() == "*":
        return True
    # RFC 9110, section 13.1.2 requires the weak comparison for If-None-Match.
    return etag in _tags(text)


def idempotency_key(call: Call) -> str | None:
    """The Idempotency-Key of a request, if any. Raises Problem (invalid-header)."""
    values = call.request.headers.getall("Idempotency-Key", None)
    if values is None:
        return None
    if len(values) != 1 or not _KEY.fullmatch(values[0]):
        raise Problem(
            "invalid-header",
            f"Idempotency-Key must be sent once, with 1 to {limits.IDEMPOTENCY_KEY_LENGTH_MAX} visible ASCII "
            "characters",
            field="Idempotency-Key",
            limit=limits.IDEMPOTENCY_KEY_LENGTH_MAX,
        )
    return values[0]


@lru_cache(256)  # Most parts are the same in every request.
def _with_length(part: str) -> bytes:
    encoded = part.encode("utf-8", "surrogateescape")
    return len(encoded).to_bytes(4, "big") + encoded


def request_digest(call: Call, canonical_body: bytes, route_path: str | None = None) -> bytes:
    """Identify a request, to recognize its repetition: 16 bytes of SHA-256.

    The digest covers principal, method, path, preconditions and canonical body. Names are decoded first, so
    that different escapes of a path are the same request. Each part is preceded by its length, so that
    different requests have different input. Store formats 5 and 6 had no principals, and kept all 32 bytes.
    With `route_path`, it is the digest that the request would have on that route.
    """
    headers = call.request.headers
    parts = [
        # Another principal must not learn the answer by guessing the key.
        call.principal.name,
        call.method,
        route_path or call.route.path,
        *call.names,
        headers.get(hdrs.IF_MATCH, ""),
        headers.get(hdrs.IF_NONE_MATCH, ""),
    ]
    digest = hashlib.sha256(b"".join(map(_with_length, parts[1:] if call.is_legacy_repeat else parts)))
    digest.update(canonical_body)
    return digest.digest()[: None if call.is_legacy_repeat else _REQUEST_DIGEST_SIZE_BYTES]


def mark_legacy_repeat(call: Call, error: Exception, store: Store) -> bool:
    """Whether `error` refuses a request whose key was saved in store format 5 or 6, with another digest.

    If so, `request_digest` now gives that format's digest, and the handler must run again.
    """
    is_reused = isinstance(error, Problem) and error.slug == "idempotency-key-reused"
    # A body that was read as a stream cannot be read again.
    has_body = call.body is not None or not call.request.body_exists
    if is_reused and has_body and call.route.transacts and call.names and not call.streaming:
        key = call.header("Idempotency-Key")
        call.is_legacy_repeat = key is not None and store.has_legacy_request(call.names[0], key)
    return call.is_legacy_repeat
