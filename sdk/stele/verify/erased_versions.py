"""Check that an erasure block names a revision."""

from __future__ import annotations

from stele.verify import shape
from stele.verify.errors import Mismatch


def is_named(erasure: shape.Erasure, table: str, key: str, version: int) -> bool:
    named = any(first <= version <= last for first, last in erasure.versions)
    return named and (erasure.table, erasure.key) == (table, key)


def check_named(erasure: shape.Erasure, table: str, key: str, version: int, seq: int) -> None:
    if not is_named(erasure, table, key, version):
        raise Mismatch(
            f"block {seq}: what it erased",
            expected=f"version {version} of {key!r} in {table}",
            found=f"{erasure.versions} of {erasure.key!r} in {erasure.table}",
        )
