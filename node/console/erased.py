"""The erased documents among those that a page of a table lists."""

from __future__ import annotations

from collections.abc import Container

from node import limits
from node.api.edge.route import Call
from node.console.own_api import OwnApi, Refused
from stele.verify.limits import SEQ_MAX
from stele.wire.inventory import StoredRevision, StoredRevisions

CONSOLE_INVENTORY_PAGES_MAX = 60
"""The most API requests that one console page makes to search a table for erased documents."""


async def erased_between(
    call: Call, api: OwnApi, *, seq: int, prefix: str, after: str, last: str | None, live: Container[str]
) -> list[StoredRevision]:
    """List the erased documents in a key range, as of block `seq`. Raises Refused.

    The request's path names the table. The range begins after `after`, and ends at `last` if that is given.
    `live` has keys that are known not to be erased. The search stops once it has more than a page can list.
    """
    ledger, table = call.names
    if after > prefix and not after.startswith(prefix):
        return []
    newest: dict[str, StoredRevision] = {}
    place = _behind(after) if after and after >= prefix else None
    for _ in range(CONSOLE_INVENTORY_PAGES_MAX):
        try:
            found: StoredRevisions = await api.get(
                call,
                *("ledgers", ledger, "inventory", table),
                kind=StoredRevisions,
                prefix=prefix,
                after=place,
                as_of_seq=seq,
            )
        except Refused as refused:
            # The reader has no role on the whole ledger, or no key can be like these.
            if refused.slug not in ("forbidden", "invalid-parameter"):
                raise
            return []
        newest.update((each.key, each) for each in found.revisions)
        newest = {key: each for key, each in newest.items() if each.erased is not None and not each.is_delete}
        unfinished = "" if found.next is None else found.next.split("/", 2)[2]
        if not unfinished:
            break
        if unfinished > (last or unfinished) or len(newest) > limits.CONSOLE_PAGE_ROWS + 1:
            break
        place = _behind(unfinished) if unfinished in live else found.next
    return [each for key, each in newest.items() if key != unfinished and key <= (last or key)]


def _behind(key: str) -> str:
    """The `after` cursor for GET …/inventory/{table} that skips all revisions of the document `key`."""
    return f"{SEQ_MAX}/0/{key}"
