"""Warn that rows to erase may have had other primary keys.

A change of primary key appears as a delete and an insert in one block.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from stele.client.erasure.inventory import concurrently
from stele.client.errors import Forbidden, counted
from stele.client.session import LedgerSession
from stele.wire.inventory import StoredRevision

_NAMED_MAX = 20


async def moved_rows_warning(
    session: LedgerSession, table: str, selected: Mapping[str, Sequence[StoredRevision]]
) -> str | None:
    """Return a warning that lists other primary keys that the selected rows may have had, or None.

    The journal does not link a row's old and new key. A listed key may be unrelated, so it is not erased.
    """
    inserts, deletes = set[int](), set[int]()
    for revisions in selected.values():
        ends = {each.version for each in revisions if each.is_delete}
        deletes |= {each.seq for each in revisions if each.is_delete}
        inserts |= {each.seq for each in revisions if each.version == 0 or each.version - 1 in ends}

    async def counterparts(seq: int) -> set[str]:
        block = await session.get(f"/blocks/{seq}", dict[str, Any])
        leaves = [each["leaf"] for each in block["revisions"] if "erased" not in each]
        return {
            each["key"]
            for each in leaves
            if each["table"] == table and seq in (inserts if each["op"] == "delete" else deletes)
        }

    try:
        found = await concurrently(counterparts, sorted(inserts | deletes))
    except Forbidden:
        return f"you may not read blocks, so former primary keys in {table} were not searched"
    keys = sorted(set[str]().union(*found) - selected.keys())
    if not keys:
        return None
    return (
        f"rows of {table} may have changed their primary key; check {counted(len(keys), 'other key')}, "
        f"whose contents stay: {', '.join(map(repr, keys[:_NAMED_MAX]))}"
    )
