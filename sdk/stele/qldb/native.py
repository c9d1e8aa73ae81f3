"""Represent blocks written through Stele's own API in a QLDB-format export.

Such a block's `entriesHashList` has one hash: the Merkle leaf hash of Stele's block header. An extra field,
`stele`, links that hash to the documents and tables, so QLDB's digest covers them (docs/qldb/export.md).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Literal

import msgspec
from amazon.ion.simple_types import IonPyDict

from stele.format.block import Header, commitment, parse_header
from stele.format.errors import FormatError
from stele.format.merkle import leaf_hash, root_of_leaves
from stele.format.names import table_name
from stele.qldb.ids import is_id
from stele.qldb.ion import IonValue
from stele.rules.system import system_kind
from stele.rules.table import TableEntry
from stele.verify.errors import Malformed, Mismatch
from stele.verify.history import CATALOGUE

NATIVE = "stele"

TABLES = "steleTables"
"""The block field with each revision's table name and id. Used if a key occurs in two tables of the block."""

ERASED = "steleErased"
"""Marks an imported revision that was erased later, so that its `dataHash` is unknown."""


class Leaf(msgspec.Struct, frozen=True):
    commitment: str
    key: str
    op: Literal["put", "delete"]
    table: str
    version: int

    @property
    def table_name(self) -> str:
        return table_name(self.table)


decode_leaf = msgspec.json.Decoder(Leaf).decode


class NativeRevision(msgspec.Struct, omit_defaults=True, forbid_unknown_fields=True, rename="camel"):
    """A revision that was written through Stele's API: its encoded Merkle leaf and its JSON content.

    `table_id` is the table's id in QLDB's format, set only for users' documents. `salt` is in hex. An erased
    revision has no salt, and `data_hash` then holds the leaf's commitment (the salted hash of the content).
    """

    leaf: str
    table_id: str = ""
    salt: str = ""
    json: str = ""
    data_hash: str = ""

    def set_content(self, payload: bytes) -> None:
        """Set the revision's JSON. `payload` is empty for a deletion and for erased content."""
        self.json = payload.decode()
        if not payload:
            leaf = decode_leaf(self.leaf)
            self.salt, self.data_hash = "", leaf.commitment if leaf.op == "put" else ""


class NativeBlock(msgspec.Struct, forbid_unknown_fields=True):
    header: str
    revisions: list[NativeRevision]

    @classmethod
    def of(cls, value: IonValue) -> NativeBlock:
        """Decode a block's member `stele`. Raises Malformed."""
        try:
            return msgspec.convert(_plain(value), cls)
        except msgspec.ValidationError as error:
            raise Malformed(f"{NATIVE}: {error}") from error

    def ion(self) -> IonValue:
        return msgspec.to_builtins(self)

    @property
    def documents(self) -> list[NativeRevision]:
        return [each for each in self.revisions if each.table_id]

    @property
    def system_tables(self) -> list[str]:
        """The ids of the tables that the block claims are system tables.

        Their revisions have no QLDB table id. Only the catalogue can confirm the claim.
        """
        tables = {decode_leaf(each.leaf).table for each in self.revisions if not each.table_id}
        return sorted(tables - {CATALOGUE})

    def with_contents(self, contents: Iterable[bytes]) -> NativeBlock:
        for revision, payload in zip(self.documents, contents, strict=False):
            revision.set_content(payload)
        return self

    def check(self, entries_hash: bytes) -> tuple[Header, list[TableEntry]]:
        """Verify all hashes. Returns the header and the changed tables. Raises VerificationError."""
        if leaf_hash(self.header.encode()) != entries_hash:
            raise Mismatch(f"{NATIVE}.header: its hash is not entriesHash")
        try:
            header = parse_header(self.header.encode())
            hashes = [leaf_hash(each.leaf.encode()) for each in self.revisions]
            if root_of_leaves(hashes).hex() != header.revision_root:
                raise Mismatch(f"{NATIVE}.revisions: the root of their leaves is not that of the header")
            return header, [entry for each in self.revisions if (entry := _checked(each)) is not None]
        except (FormatError, ValueError, msgspec.MsgspecError) as error:
            raise Malformed(f"{NATIVE}: {error}") from error


def _checked(revision: NativeRevision) -> TableEntry | None:
    """Verify a revision against its Merkle leaf. Returns the table definition, if it holds one."""
    leaf = decode_leaf(revision.leaf)
    what = f"{NATIVE}.revisions: document {leaf.key!r}"
    if revision.json:
        if commitment(bytes.fromhex(revision.salt), revision.json.encode()).hex() != leaf.commitment:
            raise Mismatch(f"{what} has other content than its leaf")
    elif revision.table_id and leaf.op == "put" and revision.data_hash != leaf.commitment:
        raise Mismatch(f"{what} lacks its content")
    if not revision.table_id and leaf.table == CATALOGUE:
        return msgspec.json.decode(revision.json, type=TableEntry)
    if not revision.table_id and system_kind(leaf.table, is_marked=True):
        return None
    if leaf.table == CATALOGUE or not is_id(revision.table_id):
        raise Malformed(f"{what} has a wrong tableId")
    return None


def _plain(value: IonValue) -> Any:
    if isinstance(value, dict | IonPyDict):
        return {name: _plain(each) for name, each in value.items()}
    return [_plain(each) for each in value] if isinstance(value, list) else value
