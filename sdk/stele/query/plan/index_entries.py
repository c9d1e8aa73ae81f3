"""Convert ranges of values to ranges of an index's keys."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal

from stele.format import index_keys as encoding
from stele.format.limits import TREE_KEY_SIZE_BYTES_MAX
from stele.query.values.decimals import digits_of
from stele.query.values.indexed import Declared
from stele.query.values.model import Value, is_number
from stele.query.values.order import TIME, order_key
from stele.query.values.ranges import Bound, Range
from stele.query.values.timestamps import Timestamp
from stele.rules.index_layout import Layout

_DECLARED: dict[str, Declared] = {"DECIMAL": "number", "DATE": "time", "TIMESTAMP": "time"}


def declared_in(layout: Layout) -> list[Declared]:
    """For each index field, the kind of declared type by which it is ordered."""
    found = map(layout.declared.get, range(len(layout.paths)))
    return ["" if each is None else _DECLARED.get(each.type, "inside") for each in found]


def entries_in(
    wanted: Sequence[Range], declared: Sequence[Declared], size_bytes_max: int
) -> list[encoding.Range]:
    """Encode value ranges as sorted, disjoint key ranges. `size_bytes_max` bounds an entry's values."""
    return disjoint([_entries(each, declared, size_bytes_max) for each in wanted])


def in_tree(wanted: Sequence[encoding.Range]) -> list[encoding.Range]:
    """Make ranges disjoint, and cut their bounds to the key size of a provable index."""

    def bound(key: bytes) -> bytes:
        return key if len(key) <= TREE_KEY_SIZE_BYTES_MAX else encoding.end_of(key[:TREE_KEY_SIZE_BYTES_MAX])

    found = [encoding.Range(bound(low), bound(high)) for low, high in wanted]
    return disjoint([each for each in found if not each.high or each.low < each.high])


def disjoint(wanted: Sequence[encoding.Range]) -> list[encoding.Range]:
    """Sort ranges, and merge those that overlap."""
    found: list[encoding.Range] = []
    for each in sorted(wanted):
        last = found[-1] if found else None
        if last is None or (last.high and each.low >= last.high):
            found.append(each)
        elif last.high and (not each.high or each.high > last.high):
            found[-1] = last._replace(high=each.high)
    return found


def _entries(wanted: Range, declared: Sequence[Declared], size_bytes_max: int) -> encoding.Range:
    """Encode one value range. Bounds are cut to `size_bytes_max`, which no entry exceeds."""
    start = encoding.encode([*map(_encodable, wanted.equal, declared)])
    next_field = declared[len(wanted.equal)] if len(wanted.equal) < len(declared) else ""
    low, high = (_entry(start, each, next_field) for each in wanted.span)
    if len(high) > size_bytes_max:
        high = encoding.end_of(high[:size_bytes_max])
    return encoding.Range(low[:size_bytes_max], high)


def _encodable(value: Value, declared: Declared) -> Value:
    """Convert a query value to the type that the index key encoder takes."""
    if is_number(value) or isinstance(value, Decimal):
        return Decimal(digits_of(value)) if declared == "number" else float(value)
    return encoding.Instant(value.instant_ns) if type(value) is Timestamp else value


def _entry(start: bytes, bound: Bound, declared: Declared) -> bytes:
    """Encode a span's bound as an index key, after the encoded prefix `start`."""
    if not bound:
        return start
    kind, *value = bound
    if not value:
        code = next((code for other, code in _CODES if other >= kind), None)
        return encoding.end_of(start) if code is None else start + code
    entry = start + encoding.encode(
        [encoding.Instant(value[0]) if kind == TIME else _encodable(value[0], declared)]
    )
    return entry if len(value) == 1 else encoding.end_of(entry)


_FIRST: tuple[Value, ...] = (False, 0, Timestamp(1), "", [], {}, None)
_CODES = [(order_key(value)[0], encoding.encode([_encodable(value, "")])[:1]) for value in _FIRST]
"""The first byte of index entries of each type, in order."""
