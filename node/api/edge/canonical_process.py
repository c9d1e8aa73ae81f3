"""Canonicalize request bodies: the function, and a process that runs it.

This module imports little, so that the process starts quickly and stays small.
"""

from __future__ import annotations

import gc
import signal
import struct
import sys
from typing import BinaryIO

import msgspec

from node import limits
from node.api.edge.long_numbers import Declared, converted_body, operations_in
from stele.common.piped_child import read_exactly
from stele.format.canonical import encode_parsed, parse_object
from stele.format.errors import CanonicalError

_REQUEST_HEAD = struct.Struct(">?QQQ")
"""The header of a request to the canonicalizing process.

Fields: whether the body is a transaction, size limit, body size, size of the declarations after the body.
"""

_ANSWER_HEAD = struct.Struct(">?Q")
"""Whether the body is refused, and the size of the rest of the answer."""

_OUTLINED_SIZE_BYTES_MIN = 1 << 10
"""Above this size, a transaction's documents are replaced by `{}`, so that the rest decodes faster.

For a smaller body, replacing them takes more time than it saves.
"""


class _Operation(msgspec.Struct):
    data: msgspec.Raw = msgspec.Raw()


class _Transaction(msgspec.Struct):
    operations: list[_Operation] = []


class _Batch(_Transaction):
    transactions: list[_Transaction] = []


_decode_transaction = msgspec.json.Decoder(_Batch).decode
_encode = msgspec.msgpack.encode
_decode_parts = msgspec.msgpack.Decoder(list[bytes]).decode
_decode_declared = msgspec.msgpack.Decoder(Declared | None).decode
_decode_refusal = msgspec.msgpack.Decoder(tuple[str, str, str]).decode


def canonical_parts(
    body: bytes, size_bytes_max: int, *, is_transaction: bool, declared: Declared | None = None
) -> list[bytes]:
    """Canonicalize a JSON object, and return `[canonical]`. Raises CanonicalError.

    For a transaction or batch, return `[canonical, outline, *documents]`. `outline` is the body with `{}` in
    place of each document, so it is quick to decode; for a small body, it equals `canonical`. `declared` has
    field types to convert values to first, for a body whose numbers are too long for canonical JSON.
    """
    if declared is not None:
        body = converted_body(body, declared)
    value, canonical = parse_object(body, size_bytes_max)
    if not is_transaction:
        return [canonical]
    outline = canonical
    if len(canonical) > _OUTLINED_SIZE_BYTES_MIN:
        for operation in operations_in(value):
            if isinstance(operation.get("data"), dict):
                operation["data"] = {}
        outline = encode_parsed(value)
    try:
        # Any part of canonical JSON is canonical itself.
        batch = _decode_transaction(canonical)
        found = [bytes(each.data) for part in (batch, *batch.transactions) for each in part.operations]
    except msgspec.ValidationError:
        found = []  # The caller decodes the outline, and reports the error.
    return [canonical, outline, *[data for data in found if data.startswith(b"{")]]


def ask(
    requests: BinaryIO,
    answers: BinaryIO,
    body: bytes,
    size_bytes_max: int,
    *,
    is_transaction: bool,
    declared: Declared | None = None,
) -> list[bytes]:
    """Run `canonical_parts` in the process behind these pipes. Blocks.

    Raises CanonicalError, and OSError or EOFError when the process has ended.
    """
    declarations = _encode(declared)
    requests.write(_REQUEST_HEAD.pack(is_transaction, size_bytes_max, len(body), len(declarations)))
    requests.write(body)
    requests.write(declarations)
    requests.flush()
    is_refused, size_bytes = _ANSWER_HEAD.unpack(read_exactly(answers, _ANSWER_HEAD.size))
    answer = read_exactly(answers, size_bytes)
    if is_refused:
        raise CanonicalError(*_decode_refusal(answer))
    return _decode_parts(answer)


def serve(requests: BinaryIO, answers: BinaryIO) -> None:
    """Read JSON bodies from a pipe until it closes, and write back each canonical form or error."""
    while True:
        try:
            is_transaction, size_bytes_max, size_bytes, declared_size_bytes = _REQUEST_HEAD.unpack(
                read_exactly(requests, _REQUEST_HEAD.size)
            )
            body = read_exactly(requests, size_bytes)
            declared = _decode_declared(read_exactly(requests, declared_size_bytes))
        except EOFError:
            return
        try:
            parts = canonical_parts(body, size_bytes_max, is_transaction=is_transaction, declared=declared)
            answer = _encode(parts)
            is_refused = False
        except CanonicalError as error:
            answer = _encode((error.path, error.code, error.message))
            is_refused = True
        try:
            answers.write(_ANSWER_HEAD.pack(is_refused, len(answer)))
            answers.write(answer)
            answers.flush()
        except BrokenPipeError:
            return
        if is_refused:
            gc.collect()  # The traceback references the body in a cycle.


if __name__ == "__main__":
    # Ignore signals to the process group: the node ends this process by closing the pipe.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    gc.disable()  # Parsed JSON has no cycles, and searching for them would take most of the time.
    try:
        serve(sys.stdin.buffer, sys.stdout.buffer)
    finally:
        # Printing a traceback blocks if the stderr pipe is full, and the node waits for this process.
        signal.alarm(limits.STDERR_DRAIN_TIMEOUT_S)
