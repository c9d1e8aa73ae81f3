"""The enums that a statement can name, and their values.

A value is its label. The `Type` of an enum is called after its OID, as in `enum_16384`, because a rename must
not affect prepared statements.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from types import MappingProxyType

from stele.query.postgres.sqlstates import Failed
from stele.rules.declaration import Enum
from stele.rules.sql import Sql

ENUM_OIDS = range(16_384, 1 << 31, 2)
"""The OIDs of enums. The next number is the OID of the array type."""

_numbered = re.compile(r"(_?)enum_([0-9]{5,10})").fullmatch
_KNOWN: ContextVar[Mapping[str, Enum]] = ContextVar("enums", default=MappingProxyType({}))


def name_of(oid: int) -> str | None:
    """The name of the `Type` of an enum or its array; None for the OID of a built-in type."""
    return f"{'_' * (oid % 2)}enum_{oid - oid % 2}" if oid >= ENUM_OIDS.start else None


def oid_of(name: str) -> int | None:
    """The inverse of `name_of`."""
    found = _numbered(name)
    return None if found is None else int(found[2]) + len(found[1])


def enums_in(tables: Sequence[Sql]) -> list[Enum]:
    """The enums of these tables, with repetitions. The later of two counts: UNDROP restores an old copy."""
    copies = [each.type for sql in tables for each in sql.columns if isinstance(each.type, Enum)]
    return copies + [each for sql in tables for each in sql.enums]


@contextmanager
def knowing(enums: Iterable[Enum]) -> Iterator[None]:
    """Let `known` find these enums, and no others."""
    token = _KNOWN.set({name: each for each in enums for name in (each.name, f"enum_{each.oid}")})
    try:
        yield
    finally:
        _KNOWN.reset(token)


def known(name: str) -> Enum | None:
    return _KNOWN.get().get(name)


def reader(enum: Enum) -> Callable[[str], str]:
    labels = frozenset(enum.labels)

    def read(text: str) -> str:
        if text not in labels:
            raise Failed("22P02", f'invalid input value for enum {enum.name}: "{text:.100}"')
        return text

    return read
