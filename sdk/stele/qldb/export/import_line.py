"""Convert a block of a QLDB journal to a line for POST …/import/qldb."""

from __future__ import annotations

import msgspec
from msgspec import Raw

from stele.qldb.block_origin import previous_block_hash
from stele.qldb.document import to_json
from stele.qldb.export.block import Block
from stele.qldb.export.splitting import Outline
from stele.qldb.ion import IonValue, write_text
from stele.qldb.ion_hash import ion_hash
from stele.qldb.native import NATIVE, NativeBlock
from stele.qldb.original import REDACTED
from stele.qldb.tree import dot

_DELETED = Raw()
_REDACTED = Raw(REDACTED)


class _Revision(msgspec.Struct, omit_defaults=True, gc=False):
    id: str
    table: str
    table_id: str
    data: Raw = _DELETED  # Then omitted, because msgspec compares it with the default by identity.


class _Line(msgspec.Struct, gc=False):
    tx: str
    at: int
    block: str
    revisions: list[_Revision]


_encode = msgspec.json.Encoder().encode


def import_line(block: Block, value: IonValue, outline: Outline | None) -> bytes:
    """Encode a QLDB block as one line of an import request.

    `value` is the block as Ion, and `outline` its original text without the documents, if available.
    Documents are sent separately so that they can be erased. Raises InvalidIon if a document cannot be
    converted to JSON.
    """
    if block.tables is not None:
        return _native_line(block, value)
    revisions = []
    documents = 0
    if block.revisions:
        found = [each for each in value["revisions"] if "metadata" in each]
        for each, revision in zip(found, block.revisions, strict=True):
            data = _REDACTED
            if revision.kind == "deletion":
                data = _DELETED
            elif revision.kind == "data":
                data = Raw(to_json(each["data"]))
                documents += 1
            elif each.get("data") is not None:
                _redact(each)
                outline = None  # It lacks the hash of the content.
            revisions.append(_Revision(revision.document, revision.table, revision.table_id, data))
    text = None if outline is None or outline.documents != documents else outline.text
    if text is None or previous_block_hash(text) is None:  # Text with white space, which a tool has added.
        text = _outline(value)
    return _encode(_Line(block.transaction, block.at_us, text, revisions))


def _native_line(block: Block, value: IonValue) -> bytes:
    members = dict(value.items())
    native = NativeBlock.of(members.pop(NATIVE))
    revisions = []
    for each, revision in zip(native.documents, block.revisions, strict=True):
        if revision.kind == "data":
            data, each.json = Raw(each.json.encode()), ""
        else:
            data = _DELETED if revision.kind == "deletion" else _REDACTED
            each.set_content(b"")
        revisions.append(_Revision(revision.document, revision.table, revision.table_id, data))
    text = write_text({**members, NATIVE: native.ion()})
    return _encode(_Line(block.transaction, block.at_us, text, revisions))


def with_time(line: bytes, block: Block, at_us: int) -> bytes:
    """Return the encoded block `line` with its time replaced by `at_us`."""
    return line.replace(b'"at":%d,' % block.at_us, b'"at":%d,' % at_us, 1)


def _redact(revision: IonValue) -> None:
    """Replace the content of a revision by its hash, as QLDB did."""
    data_hash = ion_hash(revision["data"])
    del revision["data"]
    if dot(ion_hash(revision["metadata"]), data_hash) == revision["hash"]:  # Unless JSON has lost types.
        revision["dataHash"] = data_hash


def _outline(value: IonValue) -> str:
    """The block as Ion text without its documents."""
    members = dict(value.items())
    if members.get("revisions"):
        members["revisions"] = [
            {name: member for name, member in each.items() if name != "data"} for each in members["revisions"]
        ]
    return write_text(members)
