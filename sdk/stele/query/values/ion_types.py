"""The member `$ion` of documents that clients of Amazon QLDB wrote (stele.qldb.document).

It has the types of elements of arrays by their index, and so changes with these.
"""

from __future__ import annotations

from collections.abc import Sequence

from stele.query.values.model import Value

ION = "$ion"


def moved(document: dict[str, Value], path: Sequence[str | int], by: int) -> dict[str, Value]:
    """Copy a document in which an element was inserted (`by` is 1) or removed (-1) at the end of `path`."""
    return {**document, ION: _moved(document[ION], path, by)}


def _moved(types: Value, path: Sequence[str | int], by: int) -> Value:
    if not isinstance(types, dict):
        return types
    at, *rest = path
    if rest:
        name = str(at)
        return {**types, name: _moved(types[name], rest, by)} if name in types else types
    found: dict[str, Value] = {}
    for name, each in types.items():
        place = int(name) if name.isdecimal() else -1
        if type(at) is not int or place < at:
            found[name] = each
        elif by > 0 or place > at:
            found[str(place + by)] = each
    return found
