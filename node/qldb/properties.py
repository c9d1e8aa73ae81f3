"""Properties that only QLDB's control plane uses: tags and permissions modes.

They are documents of the ledger $access. Their key is the ledger's id, followed by the table's id, if any.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Literal

import msgspec

from node.ledger.own_ledgers import ACCESS_LEDGER, make_table
from node.qldb.errors import QldbError
from node.service.writer import Writer
from stele.format.canonical import canonicalize
from storage.commands import Condition, Operation, Transact

TABLE = "qldb"
TAGS_MAX = 50
"""Tags of a ledger or table, as in AWS."""

Mode = Literal["ALLOW_ALL", "STANDARD"]


class Properties(msgspec.Struct, frozen=True):
    permissions_mode: Mode = "STANDARD"
    tags: dict[str, str] = {}


def key_of(ledger_id: bytes, table_id: str = "") -> str:
    """The document key for a ledger or table; `table_id` is QLDB's id."""
    return f"{ledger_id.hex()}.{table_id}" if table_id else ledger_id.hex()


@dataclass
class LedgerProperties:
    writer: Writer
    _changing: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)

    def of(self, key: str) -> Properties:
        """The tags and permissions mode under `key` (see `key_of`), from this node's own state."""
        return self.stored(key)[0]

    def stored(self, key: str) -> tuple[Properties, int | None]:
        """Return (a ledger's or table's tags and permissions mode, version of the document that has them).

        If nothing is stored under `key`, return (the defaults, None).
        """
        store = self.writer.store
        if store.ledger(ACCESS_LEDGER) is None or store.view(ACCESS_LEDGER).table(TABLE) is None:
            return Properties(), None
        found = store.view(ACCESS_LEDGER).get(TABLE, key)
        if found is None:
            return Properties(), None
        return msgspec.json.decode(found.payload, type=Properties), found.version

    async def change(
        self,
        key: str,
        by: str,
        *,
        mode: Mode | None = None,
        tags: dict[str, str] | None = None,
        without: tuple[str, ...] = (),
    ) -> None:
        """Set QLDB's permissions mode, add `tags`, and remove the tags in `without`. Raises QldbError.

        The caller must first make a strong read, so that this node's copy of the properties is current.
        """
        async with self._changing:
            known, version = self.stored(key)
            kept = {name: value for name, value in known.tags.items() if name not in without}
            changed = Properties(mode or known.permissions_mode, {**kept, **(tags or {})})
            if len(changed.tags) > TAGS_MAX:
                raise QldbError("InvalidParameterException", f"a ledger or table has at most {TAGS_MAX} tags")
            if changed != known:
                await write_document(self.writer, TABLE, key, changed, version, by)


async def write_document(
    writer: Writer, table: str, key: str, document: msgspec.Struct | None, version: int | None, by: str
) -> None:
    """Replace this version of a document of $access, or delete it. Raises QldbError and Problem."""
    stamps = writer.stamps
    refused = await make_table(writer.store, writer.committer, stamps, ACCESS_LEDGER, table)
    if refused is not None:
        raise QldbError("LimitExceededException", refused.detail)
    payload = b"" if document is None else canonicalize(msgspec.to_builtins(document))
    operation = Operation("put" if payload else "delete", table, key, payload, stamps.salt())
    # A command may still wait in the queue when this node leads again after another one.
    unchanged = Condition(table, key, None, version, "absent" if version is None else "version")
    draft = Transact(ACCESS_LEDGER, b"", 0, by, (operation,), (unchanged,))
    writer.accepted(*await writer.write(draft, writer.new_stamp(), context=b"", turn=None))
