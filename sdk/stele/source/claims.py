"""The user and reason that an application claims for its transaction."""

from __future__ import annotations

import msgspec

PREFIX = "stele"
_SIZES_BYTES_MAX = {"user": 256, "reason": 1200}
"""The JSON size limits of an application's user and reason, so that both fit in a block's metadata."""


def claim_of(content: bytes, encoding: str) -> dict[str, str]:
    """Parse a logical message such as `{"user": "ann", "reason": "refund"}`.

    Any content other than an object with `user` or `reason` is taken whole as the reason.
    """
    text = content[: 1 << 20].decode(encoding, "replace")
    try:
        members = msgspec.json.decode(text, type=dict[str, msgspec.Raw])
        given = {name: _text(members[name]) for name in _SIZES_BYTES_MAX if name in members}
    except (msgspec.DecodeError, RecursionError, UnicodeError):
        given = {}
    return {
        name: _shortened(value, _SIZES_BYTES_MAX[name])
        for name, value in (given or {"reason": text}).items()
        if value is not None
    }


def _text(value: msgspec.Raw) -> str | None:
    text = bytes(value).decode()
    return None if text == "null" else msgspec.json.decode(text, type=str) if text[0] == '"' else text


def _shortened(text: str, size_bytes_max: int) -> str:
    kept = text[:size_bytes_max]
    while (excess := len(msgspec.json.encode(kept)) - size_bytes_max) > 0:
        kept = kept[: -1 - excess // 6]
    return kept if kept == text else kept + "…"
