"""Read blocks from a piece of a file, and check each against its own hashes."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import zip_longest
from typing import NamedTuple

import msgspec

from stele.qldb.errors import InvalidIon
from stele.qldb.export.block import MISSING, Block, check_block
from stele.qldb.export.import_line import import_line
from stele.qldb.export.json_blocks import is_json, with_types
from stele.qldb.export.redactions import Address
from stele.qldb.export.splitting import Piece, cut, outlines
from stele.qldb.ion import IonValue, read_binary_stream, read_plain_stream, read_text_stream
from stele.qldb.ion_guard import VERSION_MARKER
from stele.verify.errors import Incomplete, Malformed, VerificationError


class Checked(NamedTuple):
    """The result of verifying a chunk of an export file.

    `lines` has the valid `blocks` encoded for import, if requested. `failure` is the next block's error.
    """

    blocks: list[Block]
    lines: list[bytes]
    failure: VerificationError | None = None


def read_values(data: bytes) -> list[IonValue]:
    """Decode all values of an Ion stream, binary or text. Raises InvalidIon."""
    if data.startswith(VERSION_MARKER):
        return read_binary_stream(data)
    try:
        return read_text_stream(data.decode())
    except UnicodeDecodeError as error:
        raise InvalidIon(f"byte {error.start}: text that is not UTF-8") from None


class Wanted(msgspec.Struct, array_like=True):
    """Options for reading the blocks of a QLDB export.

    `lines`: also encode the blocks for import. `json`: accept blocks exported as JSON. `partial`: accept
    blocks with missing data. `redactions`: the redacted revisions of the whole export.
    """

    lines: bool = False
    json: bool = False
    partial: bool = False
    redactions: dict[Address, bool] = {}


def check_piece(piece: Piece, wanted: Wanted) -> Checked:
    """Parse a chunk of an export file, and verify each block's hashes. Stops at the first invalid block."""
    data = piece.data
    blocks: list[Block] = []
    values: list[IonValue] = []
    failure: VerificationError | None = None
    is_text = not data.startswith(VERSION_MARKER)
    try:
        for value in _values(data):
            if is_json(value):
                if not wanted.json:
                    raise Malformed(
                        "it was exported as JSON, which has lost the types of documents: add --json"
                    )
                value, is_text = with_types(_text_of(piece, len(blocks))), False
                block = check_block(value, is_json=True, redactions=wanted.redactions)
            else:
                try:
                    block = check_block(value, redactions=wanted.redactions)
                except VerificationError:
                    # The fast decoder drops repeated fields, which changes the hash. Retry without it.
                    value = read_values(data)[len(blocks)]
                    block = check_block(value, redactions=wanted.redactions)
            if block.doubts and not wanted.partial:
                _check_complete(block)
            blocks.append(block)
            values.append(value)
    except InvalidIon as error:
        failure = Malformed(str(error))
    except VerificationError as error:
        failure = error
    if not wanted.lines:
        return Checked(blocks, [], failure)
    # In a separate loop, because alternating between two large pieces of code evicts both from CPU caches.
    lines: list[bytes] = []
    texts = outlines(piece) if is_text else []
    try:
        for block, value, outline in zip_longest(blocks, values, texts[: len(blocks)]):
            lines.append(import_line(block, value, outline))
    except InvalidIon as error:
        failure = Malformed(str(error))
    return Checked(blocks[: len(lines)], lines, failure)


def _text_of(piece: Piece, index: int) -> bytes:
    """The source text of block `index` in a chunk of a file. Raises Malformed if the chunk is binary."""
    if index >= len(piece.spans):
        raise Malformed("blockHash is a string, but the block is not JSON")
    span = piece.spans[index]
    return piece.data[span[0] : span[-1]]


def _check_complete(block: Block) -> None:
    for what, document in block.doubts:
        if what in MISSING:
            where = f" (document {document})" if document else ""
            raise Incomplete(f"{what}{where}; to import the block without it, add --partial")


def _values(data: bytes) -> Iterator[IonValue]:
    """Decode values. Raises InvalidIon only after yielding the valid values before the error."""
    try:
        values = read_plain_stream(data)
    except InvalidIon:
        for each in cut([data], 0):
            yield from read_plain_stream(each.data)
    else:
        yield from values
