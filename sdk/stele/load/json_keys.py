"""Read only the keys of JSON records, which takes a fraction of the time to parse them. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, TypedDict

import msgspec

from stele.load.keys import KeyRule, RecordRefused


class _Envelope(msgspec.Struct, gc=False):
    key: str | int | None = None


_decode_envelope = msgspec.json.Decoder(_Envelope).decode


def keys_in(values: Iterable[tuple[int, bytes]], rule: KeyRule | None) -> Iterator[str]:
    """Yield the keys that `rule` gives the values, or else their members "key".

    Values without a valid key are passed over, because the load reports them.
    """
    decode = _decode_envelope if rule is None else _decoder_of(rule.fields).decode
    for number, (_, text) in enumerate(values, start=1):
        try:
            found: Any = decode(text)
            key = found.key if rule is None else rule.key_of(found, number)
        except (msgspec.DecodeError, RecordRefused, RecursionError):
            continue
        if key is not None:
            yield str(key)


def _decoder_of(fields: tuple[str, ...]) -> msgspec.json.Decoder[Any]:
    """A decoder of objects that skips all members but these. A field may be a path, such as `_id.$oid`."""
    members = dict.fromkeys([*fields, *(each.partition(".")[0] for each in fields)], Any)
    return msgspec.json.Decoder(TypedDict("KeyFields", members, total=False))  # type: ignore[operator]
