"""Conversions of blocks to the objects of QLDB's exports and the records of its streams."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from decimal import Decimal
from hashlib import md5
from typing import Any, Literal, NamedTuple

import msgspec
from amazon.ion.core import IonType
from amazon.ion.simple_types import IonPyNull

from node.query.qldb_blocks import Block, HashStatement, MakeInformation, Revision, ShowBlock, ShowRevision
from stele.format.block import parse_header
from stele.qldb.document import split
from stele.qldb.ion import IonValue, write_binary, write_text
from stele.qldb.ion_binary import type_of
from stele.qldb.native import ERASED, NATIVE, TABLES, NativeBlock, decode_leaf
from stele.rules.declaration import Declaration

OutputFormat = Literal["ION_TEXT", "ION_BINARY", "JSON"]

SEPARATORS: dict[OutputFormat, bytes] = {"ION_TEXT": b" ", "ION_BINARY": b"", "JSON": b"\n"}
"""The separator between exported blocks, by format. AWS's sample needs the space: it splits at `} {`."""

_HASHES_SIZE_BYTES = 400
"""The estimated size of the hashes that every block has."""

_AGGREGATED_SIZE_BYTES = 50 << 10
_AGGREGATED_MAGIC = b"\xf3\x89\x9a\xc2"


class WholeBlock(msgspec.Struct, frozen=True):
    """A block with the extra data that an export or a stream needs.

    A block without stored QLDB metadata has `native`, its form in Stele, and `declarations`. Other blocks
    have `tables`, the name and id of each revision's table, and `erased`, the indexes of erased revisions.
    """

    block: Block
    native: NativeBlock | None = None
    declarations: dict[str, Declaration | None] = {}
    tables: list[tuple[str, str]] = []
    erased: list[int] = []

    @property
    def size_bytes(self) -> int:
        """The block's estimated size. Every erasure lowers it."""
        revisions = () if self.native is None else self.native.revisions
        return (
            _HASHES_SIZE_BYTES
            + self.block.size_bytes
            + sum(len(each.leaf) + len(each.json) for each in revisions)
        )

    def ion(self) -> dict[str, Any]:
        """The block in the format of QLDB's GetBlock, plus the fields needed to import it into Stele."""
        block = self.block.ion()
        if self.native is not None:
            block[NATIVE] = self.native.ion()
        revisions = _of_documents(block)
        for index in self.erased if revisions else ():
            if "dataHash" not in revisions[index]:
                revisions[index][ERASED] = True
        if len({each["metadata"]["id"] for each in revisions}) < len(revisions):
            block[TABLES] = [list(each) for each in self.tables]
        return block

    def payloads(self) -> Iterator[tuple[str, dict[str, Any]]]:
        """The type and payload of each record of the block."""
        block = self.ion()
        details = list(self._native_details(block) if NATIVE in block else _details(block))
        summaries = [
            {"hash": each["hash"], **({"documentId": each["metadata"]["id"]} if "metadata" in each else {})}
            for each in block.get("revisions") or ()
        ]
        summary = {name: each for name, each in block.items() if name not in ("revisions", NATIVE, TABLES)}
        yield "BLOCK_SUMMARY", {**summary, "revisionSummaries": summaries}
        for name, table_id, revision in details:
            yield (
                "REVISION_DETAILS",
                {"tableInfo": {"tableName": name, "tableId": table_id}, "revision": revision},
            )

    def _native_details(self, block: dict[str, Any]) -> Iterator[tuple[str, str, IonValue]]:
        """Yield (table name, table id, revision in QLDB's format) for a block without QLDB metadata."""
        native = NativeBlock.of(block[NATIVE])
        header = parse_header(native.header.encode())
        origin = header.at_us, block["transactionId"], header.seq
        for index, each in enumerate(native.documents):
            leaf = decode_leaf(each.leaf)
            revision = Revision(
                leaf.key, leaf.version, *origin, index, self.block.address, each.json.encode()
            )
            shown = revision.ion({}, self.declarations.get(leaf.table))
            if each.data_hash:
                shown[ERASED] = True
            yield leaf.table_name, each.table_id, shown


def _of_documents(block: dict[str, Any]) -> list[IonValue]:
    return [each for each in block.get("revisions") or () if "metadata" in each]


def _details(block: dict[str, Any]) -> Iterator[tuple[str, str, IonValue]]:
    for index, each in enumerate(_of_documents(block)):
        named = block["transactionInfo"]["documents"][each["metadata"]["id"]]
        name, table_id = block[TABLES][index] if TABLES in block else (named["tableName"], named["tableId"])
        yield name, table_id, each


class _OfBlocks(msgspec.Struct, frozen=True, tag=True):
    blocks: list[WholeBlock]

    @property
    def size_bytes(self) -> int:
        return sum(each.size_bytes for each in self.blocks)


class ExportBlocks(_OfBlocks, frozen=True):
    """Encodes blocks as part of an export file."""

    output_format: OutputFormat

    def execute(self) -> bytes:
        return SEPARATORS[self.output_format].join(
            encoded(each.ion(), self.output_format) for each in self.blocks
        )


def encoded(value: IonValue, output_format: OutputFormat) -> bytes:
    if output_format == "ION_BINARY":
        return write_binary(value)
    return msgspec.json.encode(_json(value)) if output_format == "JSON" else write_text(value).encode()


def _json(value: IonValue) -> Any:
    """Convert an Ion value to JSON, as Ion's libraries do.

    Numbers keep all digits. Floats look like `1.5e0`, and decimals like `1.5` or `15e3`.
    """
    if value is None or isinstance(value, IonPyNull):
        return None
    match IonType.STRUCT if type(value) is dict else type_of(value):
        case IonType.STRUCT:
            return {"$0" if name is None else name: _json(each) for name, each in value.items()}
        case IonType.LIST | IonType.SEXP:
            return [_json(each) for each in value]
        case IonType.INT:
            return msgspec.Raw(str(Decimal(int(value))).encode())
        case IonType.DECIMAL:
            sign, digits, exponent = value.as_tuple()
            text = str(Decimal(value))
            if "E" in text or "." not in text:
                text = f"{Decimal((sign, digits, 0))}e{exponent}"
            return msgspec.Raw(text.encode())
        case IonType.FLOAT:
            mantissa, _, power = repr(float(value)).partition("e")
            text = f"{mantissa}{'' if '.' in mantissa else '.0'}e{power or 0}"
            return msgspec.Raw(text.encode()) if math.isfinite(value) else None
        case IonType.CLOB:
            return bytes(value).decode("latin-1")
    return split(value)[0]


class Record(NamedTuple):
    """A record of Kinesis."""

    partition_key: str
    data: bytes


decode_records = msgspec.msgpack.Decoder(list[Record]).decode


class StreamBlocks(_OfBlocks, frozen=True):
    """Encodes blocks as a MessagePack list of Kinesis records. `arn` names the QLDB stream."""

    arn: str
    aggregates: bool

    def execute(self) -> bytes:
        records = [_record(self.arn, *payload) for each in self.blocks for payload in each.payloads()]
        return msgspec.msgpack.encode([*map(_aggregated, _groups(records))] if self.aggregates else records)


def control_record(arn: str, kind: Literal["CREATED", "COMPLETED"]) -> Record:
    return _record(arn, "CONTROL", {"controlRecordType": kind})


def _record(arn: str, kind: str, payload: dict[str, Any]) -> Record:
    data = write_binary({"qldbStreamArn": arn, "recordType": kind, "payload": payload})
    return Record(md5(data, usedforsecurity=False).hexdigest(), data)


def _groups(records: Iterable[Record]) -> Iterator[list[Record]]:
    group: list[Record] = []
    size_bytes = 0
    for each in records:
        size_bytes += len(each.data)
        if group and size_bytes > _AGGREGATED_SIZE_BYTES:
            yield group
            group, size_bytes = [], len(each.data)
        group.append(each)
    yield group


def _aggregated(records: list[Record]) -> Record:
    """Join records in the format of the Kinesis Producer Library, a message of Protocol Buffers.

    All get one partition key: consumers drop inner records whose key belongs to another shard.
    """
    if len(records) == 1:
        return records[0]
    key, first_key = records[0].partition_key, b"\x08\x00"
    message = _field(1, key.encode()) + b"".join(
        _field(3, first_key + _field(3, each.data)) for each in records
    )
    return Record(key, _AGGREGATED_MAGIC + message + md5(message, usedforsecurity=False).digest())


def _field(number: int, content: bytes) -> bytes:
    """A length-delimited field."""
    head, length = [number << 3 | 2], len(content)
    while length >> 7:
        head.append(length & 0x7F | 0x80)
        length >>= 7
    return bytes([*head, length]) + content


Conversion = ShowBlock | ShowRevision | HashStatement | MakeInformation | ExportBlocks | StreamBlocks
decode_conversion = msgspec.msgpack.Decoder(Conversion).decode
