"""Converts Stele's blocks to and from Amazon QLDB's format, and computes QLDB's hashes.

A conversion takes a second for each megabyte, so large conversions run in a worker process
(node/qldb/conversions.py).

An *outline* is a QLDB block as Ion text, without its documents and without the fields that depend on its
position in the journal. A Stele block stores the outline in its metadata (`information`), as imported blocks
do (stele.qldb.original). The documents are stored as ordinary revisions, so that they can be erased.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec
from amazon.ion.simple_types import IonPyDict

from stele.format.canonical import canonicalize
from stele.qldb import tree
from stele.qldb.commit_digest import statement_digest
from stele.qldb.declared import typed
from stele.qldb.document import from_json
from stele.qldb.ion import IonValue, checked_depth, read_binary, read_text, write_text
from stele.qldb.ion_hash import ion_hash
from stele.qldb.original import REDACTED, with_documents
from stele.rules.declaration import Declaration

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_OUTLINES_KEPT = 16
"""How many parsed QLDB blocks are cached. A history often has many revisions from one block in a row."""


def moment(at_us: int) -> IonValue:
    """A time in QLDB's format: UTC, in milliseconds."""
    at = _EPOCH + timedelta(milliseconds=at_us // 1000)
    return read_text(at.isoformat(timespec="milliseconds").replace("+00:00", "Z"))


def parameter(given: bytes | str) -> IonValue:
    """Decode a parameter of a statement: binary Ion or Ion text. Raises InvalidIon."""
    return read_text(checked_depth(given)) if isinstance(given, str) else read_binary(given)


class Address(NamedTuple):
    strand: str
    sequence_no: int

    def ion(self) -> IonPyDict:
        return _struct({"strandId": self.strand, "sequenceNo": self.sequence_no})


class Revision(msgspec.Struct, frozen=True):
    """A stored document revision, with the data needed to convert it to QLDB's format.

    `tx` is the transaction's id in QLDB's format, `block` Stele's block number. `address` is None for a
    block that QLDB's journal skips. `content` is canonical JSON, empty for deletions and erased contents.
    """

    id: str
    version: int
    at_us: int
    tx: str
    block: int
    leaf_index: int
    address: Address | None
    content: bytes

    def ion(self, outlines: Mapping[int, str], declaration: Declaration | None = None) -> IonPyDict:
        """Convert the revision to QLDB's format.

        `outlines` has the QLDB metadata of blocks that QLDB clients wrote, by block number. Data in those
        blocks stays as it was hashed. Data in other blocks gets the types in `declaration`.
        """
        has_content = self.content not in (b"", REDACTED)
        data = from_json(self.content) if has_content else None
        outline = outlines.get(self.block)
        revisions = () if outline is None else _revisions(outline)
        if self.leaf_index < len(revisions):
            known = revisions[self.leaf_index]
        else:
            metadata = _struct(
                {"id": self.id, "version": self.version, "txTime": moment(self.at_us), "txId": self.tx}
            )
            data = typed(data, declaration) if has_content else None
            content_hash = ion_hash(data) if has_content else b""
            known = {"hash": tree.dot(ion_hash(metadata), content_hash), "metadata": metadata}
        shown = {"hash": known["hash"], "metadata": known["metadata"]}
        if not has_content and "dataHash" in known:
            shown["dataHash"] = known["dataHash"]
        if self.address is not None:
            shown["blockAddress"] = self.address.ion()
        if has_content:
            shown["data"] = data
        return _struct(shown)


@lru_cache(_OUTLINES_KEPT)
def _revisions(outline: str) -> list[IonPyDict]:
    """QLDB's hashes and metadata of a block's revisions."""
    return [each for each in read_text(outline).get("revisions") or () if "metadata" in each]


def _struct(members: Mapping[str, IonValue]) -> IonPyDict:
    found = IonPyDict()
    for name, value in members.items():
        found[name] = value
    return found


class Block(msgspec.Struct, frozen=True):
    """A stored block to convert to QLDB's format. `contents` has each revision's JSON, if any."""

    address: Address
    tx: str
    at_us: int
    block_hash: bytes
    previous_hash: bytes
    leaf_hash: bytes
    outline: str | None
    contents: list[bytes]

    @property
    def size_bytes(self) -> int:
        return len(self.outline or "") + sum(map(len, self.contents))

    def ion(self) -> dict[str, Any]:
        """The block in the format of GetBlock."""
        made: dict[str, Any] = {
            "blockAddress": self.address.ion(),
            "transactionId": self.tx,
            "blockTimestamp": moment(self.at_us),
            "blockHash": self.block_hash,
            "previousBlockHash": self.previous_hash,
        }
        if self.outline is None:
            return {**made, "entriesHash": self.leaf_hash, "entriesHashList": [self.leaf_hash]}
        found = dict(with_documents(read_text(self.outline), self.contents).items())
        for revision in found.get("revisions") or ():
            if "metadata" in revision:
                revision["blockAddress"] = made["blockAddress"]
        return {**made, **found}


# Conversions that a worker process can execute. Each returns bytes, and may raise InvalidIon.


class ShowBlock(msgspec.Struct, frozen=True, tag=True):
    """A task that renders a block as Ion text, in the format of QLDB's GetBlock."""

    block: Block

    @property
    def size_bytes(self) -> int:
        return self.block.size_bytes

    def execute(self) -> bytes:
        return write_text(self.block.ion()).encode()


class ProvedRevision(msgspec.Struct, frozen=True):
    """A revision as Ion text, and its proof up to the block's hash."""

    revision: str
    path: list[bytes]


class ShowRevision(msgspec.Struct, frozen=True, tag=True):
    """A task that finds the revision of `document` in `block`, with its inclusion proof.

    The result is a ProvedRevision as MessagePack, or empty if the block has no such revision.
    """

    block: Block
    document: str

    @property
    def size_bytes(self) -> int:
        return self.block.size_bytes

    def execute(self) -> bytes:
        block = self.block.ion()
        revisions = block.get("revisions") or []
        ids = [each.get("metadata", {}).get("id") for each in revisions]
        if self.document not in ids:
            return b""
        place = ids.index(self.document)
        hashes, entries = [each["hash"] for each in revisions], block["entriesHashList"]
        path = [
            *tree.path(hashes, place),
            *tree.path(entries, entries.index(tree.root(hashes))),
            block["previousBlockHash"],
        ]
        return msgspec.msgpack.encode(ProvedRevision(write_text(revisions[place]), path))


class HashStatement(msgspec.Struct, frozen=True, tag=True):
    """QLDB's digest of a statement with its parameters, which are binary Ion (bytes) or Ion text (str)."""

    statement: str
    parameters: list[Any]

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self.parameters))

    def execute(self) -> bytes:
        return statement_digest(self.statement, map(parameter, self.parameters))


class Statement(NamedTuple):
    """A statement that a transaction has executed, with its digest."""

    text: str
    start_us: int
    digest: bytes


class Written(NamedTuple):
    """A revision that a transaction creates.

    `data_hash` is the Ion hash of its content, empty for a deletion; `statements` are the indexes of the
    statements that have written it.
    """

    document: str
    version: int
    table: str
    table_id: str
    data_hash: bytes
    statements: list[int]


_WRITTEN_SIZE_BYTES = 400
"""The estimated size of one revision's hash and metadata in a stored QLDB block."""


class MakeInformation(msgspec.Struct, frozen=True, tag=True):
    """A task that builds the metadata of a transaction's block: the QLDB block without documents."""

    transaction_id: str
    at_us: int
    statements: list[Statement]
    written: list[Written]

    @property
    def size_bytes(self) -> int:
        return len(self.written) * _WRITTEN_SIZE_BYTES

    def execute(self) -> bytes:
        information = {
            "statements": [
                {"statement": each.text, "startTime": moment(each.start_us), "statementDigest": each.digest}
                for each in self.statements
            ],
            "documents": {
                each.document: {
                    "tableName": each.table,
                    "tableId": each.table_id,
                    "statements": each.statements,
                }
                for each in self.written
            },
        }
        revisions = [*self._revisions(moment(self.at_us))]
        entries = [ion_hash(information)]
        if revisions:
            entries.insert(0, tree.root([each["hash"] for each in revisions]))
        outline = {
            "transactionId": self.transaction_id,
            "entriesHash": tree.root(entries),
            "entriesHashList": entries,
            "transactionInfo": information,
            "revisions": revisions,
        }
        return canonicalize({"qldb": write_text(outline)})

    def _revisions(self, at: IonValue) -> Iterable[dict[str, Any]]:
        for each in self.written:
            metadata = {
                "id": each.document,
                "version": each.version,
                "txTime": at,
                "txId": self.transaction_id,
            }
            revision = {"hash": tree.dot(ion_hash(metadata), each.data_hash), "metadata": metadata}
            if each.data_hash:  # Needed once the content is erased.
                revision["dataHash"] = each.data_hash
            yield revision


decode_revision = msgspec.msgpack.Decoder(Revision).decode
