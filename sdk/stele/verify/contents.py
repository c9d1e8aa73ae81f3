"""Check revisions' contents against their hashes, and reread a table's documents to verify a new index."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from hashlib import sha256
from itertools import islice
from typing import TypeAlias

import msgspec

from stele.format.canonical import parse_object
from stele.format.errors import CanonicalError
from stele.verify import shape
from stele.verify.entry import altered_content
from stele.verify.errors import Incomplete, Malformed, Mismatch
from stele.verify.history import History
from stele.verify.index_replay import Content
from stele.verify.merkle import leaf_hash
from stele.verify.state_replay import StateReplay
from stele.verify.state_rows import StateRow
from stele.verify.store import Map

Reread: TypeAlias = Callable[[int, int], Iterable[bytes]]
"""Returns the lines of the blocks `from_seq` to `to_seq` (exclusive) again. They need not be trusted."""

_SALT_SIZE_BYTES = 32
_block_decoder = msgspec.json.Decoder(shape.Block)


def rereading(export: Callable[[int, int], Iterable[bytes]]) -> Reread:
    """Wrap an export function, such as `BlockingLedger.export`, to skip the export's header line."""
    return lambda from_seq, to_seq: islice(export(from_seq, to_seq), 1, None)


def current_contents(
    history: History, state: StateReplay, reread: Reread | None, table_id: str
) -> Iterator[tuple[str, Content | None]]:
    """Yield (key, content) of a table's undeleted documents; the content is None if it is unavailable.

    Call it at a seal block, whose state root authenticates the reread data. Raises VerificationError.
    """
    if reread is None:
        yield from ((key, None) for key, _ in history.newest_puts(table_id))
        return
    state.root()
    wanted = Map(history.store.scratch, None, int, int)
    for _, seq in history.newest_puts(table_id):
        wanted[seq] = wanted.get(seq, 0) + 1
    if not wanted:
        return
    for seq, line in enumerate(reread(min(wanted), max(wanted) + 1), min(wanted)):
        if seq in wanted:
            found = dict(_current_in(line, seq, state, table_id))
            if len(found) != wanted.pop(seq):
                raise Mismatch(f"block {seq} has other revisions than when it was first read")
            yield from found.items()
    if wanted:
        raise Incomplete(f"block {min(wanted)} cannot be read a second time")


def _current_in(
    line: bytes, seq: int, state: StateReplay, table_id: str
) -> Iterator[tuple[str, Content | None]]:
    for index, revision in enumerate(shape.decode(_block_decoder, line, f"block {seq}").revisions):
        leaf = revision.leaf
        if leaf.table != table_id or leaf.op != "put":
            continue
        hashed = leaf_hash(shape.canonical(leaf))
        if state.row(table_id, leaf.key) == StateRow(leaf.version, seq, hashed):
            is_shown = isinstance(revision.salt, str)
            yield leaf.key, Content(hashed, *opened(revision, seq, index)) if is_shown else None


def _payload(revision: shape.Revision, seq: int, index: int) -> bytes:
    """The canonical document, or nothing for a delete."""
    is_put = revision.leaf.op == "put"
    if is_put != isinstance(revision.data, msgspec.Raw):
        raise Malformed(f"block {seq}: revision {index}: data belongs to a put, and to nothing else")
    if not isinstance(revision.data, msgspec.Raw):
        return b""
    try:
        return parse_object(bytes(revision.data))[1]
    except CanonicalError as error:
        raise Malformed(f"block {seq}: revision {index}: data: {error}") from None


def opened(revision: shape.Revision, seq: int, index: int) -> tuple[bytes, bytes]:
    """The salt and payload of a revision, checked against its commitment. Raises VerificationError."""
    payload = _payload(revision, seq, index)
    if not isinstance(revision.salt, str):
        raise Malformed(f"block {seq}: revision {index}: neither salt nor erased")
    salt = shape.decode_hex(revision.salt, _SALT_SIZE_BYTES, f"block {seq}: revision {index}: salt")
    found = sha256(salt + payload).hexdigest()
    if found != revision.leaf.commitment:
        raise altered_content(revision.leaf, found, f"block {seq}: ")
    return salt, payload
