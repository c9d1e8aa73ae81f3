"""Keep an erasure from missing the contents that its rows have under other primary keys.

A change of primary key appears as a delete and an insert in one block.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from stele.client.erasure.inventory import Inventories, concurrently
from stele.client.errors import Invalid, counted
from stele.client.session import LedgerSession
from stele.wire.inventory import StoredRevision

_NAMED_MAX = 20


async def check_other_keys(
    session: LedgerSession,
    inventories: Inventories,
    table: str,
    selected: Mapping[str, Sequence[StoredRevision]],
) -> None:
    """Raise Invalid if the selected rows may have contents under an earlier or later primary key.

    The journal does not link a row's old and new key. A named key may be unrelated, so it is not erased.
    """
    inserts, deletes = set[int](), set[int]()
    for revisions in selected.values():
        ends = {each.version for each in revisions if each.is_delete}
        deletes |= {each.seq for each in revisions if each.is_delete}
        inserts |= {each.seq for each in revisions if each.version == 0 or each.version - 1 in ends}

    async def counterparts(seq: int) -> list[tuple[str, int, bool]]:
        """Each has a key, its version in the block, and whether that is a delete."""
        block = await session.get(f"/blocks/{seq}", dict[str, Any])
        leaves = [each["leaf"] for each in block["revisions"] if each["leaf"]["table"] == table]
        return [
            (each["key"], each["version"], each["op"] == "delete")
            for each in leaves
            if each["key"] not in selected and seq in (inserts if each["op"] == "delete" else deletes)
        ]

    async def has_contents(counterpart: tuple[str, int, bool]) -> bool:
        key, version, is_former = counterpart
        revisions = await inventories.stored(table, key)
        if is_former:
            revisions = [each for each in revisions if each.version < version]
        elif version == 0 or any(each.is_delete for each in revisions if each.version == version - 1):
            revisions = [each for each in revisions if each.version >= version]
        else:
            return False  # The block has only updated that row.
        return any(each.erased is None and not each.is_delete for each in revisions)

    found = [each for block in await concurrently(counterparts, sorted(inserts | deletes)) for each in block]
    kept = await concurrently(has_contents, found)
    if keys := sorted({key for (key, _, _), is_kept in zip(found, kept, strict=True) if is_kept}):
        raise Invalid(
            f"rows of {table} may have changed their primary key, and {counted(len(keys), 'other key')} "
            f"would keep contents: {', '.join(map(repr, keys[:_NAMED_MAX]))}. Select those of the subject "
            "too, or erase their versions first. If the rest belong to others, add --keep-other-keys"
        )
