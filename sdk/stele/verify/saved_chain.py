"""Save the state of a journal's verification, to resume it later.

The state is saved as of just before a seal, a block that records the state map's root. Resuming reads that
seal again. The journal's root must then match a signed checkpoint, the seal must match the saved state map,
and the map must match every key's saved newest version. The checkpoint thus authenticates the saved state.
The exceptions are parts of which the journal has no hash: table ids, approval rules, holds, times of puts,
ended retentions, erasures, the owners of files and contexts, and the roots of indexes.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import TypeVar

import msgspec

from stele.format.hold import Hold
from stele.rules.table import Table
from stele.verify.chain import Chain
from stele.verify.contents import Reread
from stele.verify.errors import Malformed, Mismatch
from stele.verify.index_replay import NewRows
from stele.verify.index_roots import SavedRoots
from stele.verify.lifetimes import SavedRow
from stele.verify.limits import SAVED_ROWS_PER_FRAME_MAX
from stele.verify.merkle import TreeBuilder
from stele.verify.replaced_puts import ReplacedPut, ReplacedPuts


class Mark(msgspec.Struct, frozen=True):
    """A point at which a journal's verification can resume: just before a seal (a state root block).

    It needs no copy of the documents' newest versions, because a seal writes no documents.
    """

    size: int
    subtrees: tuple[bytes, ...]
    previous: str
    first_at: str
    last_at: str
    revisions: int
    seals: int
    offset_bytes: int
    """The offset in the journal's file of the block at which verification resumes."""
    digest: bytes
    """A digest of the journal's file up to `offset_bytes`."""
    corrections: tuple[tuple[int, str], ...]
    withheld: int = 0


class Head(msgspec.Struct, frozen=True, array_like=True):
    stele_saved: int
    ledger: str
    name: str
    mark: Mark
    tables: list[str]
    erased: int
    awaited: list[tuple[int, str, str, list[int]]]
    catalogue: dict[str, Table]
    unsigned_releases: int
    keep_days: dict[str, int]
    newest_put_at: dict[int, str]
    roots: SavedRoots
    opened_holds: dict[int, Hold]
    unkept_contexts: int


class _Version(msgspec.Struct, frozen=True, array_like=True):
    """Decodes only the format version of a saved state, which every format has first."""

    stele_saved: int


class OtherVersion(Malformed):
    """A replay saved by another version of this package. Replay the journal from its first block."""


_VERSION = 11
_Row = TypeVar("_Row")
_Key = tuple[str, str, int, int, int | None]
_encode = msgspec.msgpack.Encoder().encode
_decode_version = msgspec.msgpack.Decoder(_Version).decode
_decode_head = msgspec.msgpack.Decoder(Head).decode
_decode_keys = msgspec.msgpack.Decoder(list[_Key]).decode
_decode_puts = msgspec.msgpack.Decoder(list[ReplacedPut]).decode
_decode_ended = msgspec.msgpack.Decoder(list[tuple[int, int]]).decode
_decode_lifetimes = msgspec.msgpack.Decoder(list[SavedRow]).decode
_decode_buckets = msgspec.msgpack.Decoder(list[bytes]).decode


def mark(chain: Chain, offset_bytes: int, digest: bytes) -> Mark:
    """Capture a journal verifier's position, to resume there later. Call it just before a seal block.

    `offset_bytes` is where the seal's line begins in the file, and `digest` hashes the bytes before it.
    """
    return Mark(
        size=chain.next_seq,
        subtrees=chain.tree.subtrees,
        previous=chain.previous or "",
        first_at=chain.first_at,
        last_at=chain.last_at,
        revisions=chain.revisions,
        seals=chain.seals,
        offset_bytes=offset_bytes,
        digest=digest,
        corrections=chain.corrections,
        withheld=chain.withheld,
    )


def saved(chain: Chain, marked: Mark) -> Iterator[bytes]:
    """Serialize a journal verifier's state as chunks of bytes, which `restored` reads back.

    Get `marked` from `mark`, append exactly one seal block, and then call this. Raises Malformed if more
    blocks were appended, or if `chain` was created with `history=False`.
    """
    chain.settle()
    head = head_of(chain, marked, with_keys=True)
    if chain.history is None or chain.state is None:
        raise AssertionError("head_of refuses a chain without history")
    digest = hashlib.sha256()
    puts, ended = iter(chain.history.replaced), iter(chain.approvals.ended_retentions)
    lifetimes = chain.lifetimes.saved()
    for frame in _frames(head, chain.history.newest(), chain.state.buckets(), puts, ended, lifetimes):
        digest.update(frame)
        yield frame
    yield digest.digest()


def head_of(chain: Chain, marked: Mark, *, with_keys: bool = False) -> Head:
    """Collect a journal verifier's in-memory state for saving: the part that is not in its paged `Store`.

    Get `marked` from `mark`, append exactly one seal block, and then call this.
    """
    if not (chain.history and chain.state and chain.indexes) or chain.next_seq != marked.size + 1:
        raise Malformed("a replay can only be saved just after the seal for which it was marked")
    erasures = chain.erasures
    return Head(
        _VERSION,
        chain.ledger,
        chain.name,
        marked,
        chain.history.tables,
        erasures.erased,
        erasures.awaited_claims() if with_keys else [],
        chain.approvals.tables,
        chain.approvals.unsigned_releases,
        chain.approvals.keep_days,
        dict(erasures.newest_put_at) if with_keys else {},
        chain.indexes.saved(with_keys=with_keys),
        chain.approvals.opened_holds,
        chain.lifetimes.unkept_contexts,
    )


def mark_in(frames: Iterable[bytes]) -> Mark | None:
    """Read the resume point from a saved state; None if damaged or of another version."""
    digest, first, last = hashlib.sha256(), b"", b""
    for frame in frames:
        digest.update(last)
        first, last = first or frame, frame
    if last != digest.digest() or _decode_version(first).stele_saved != _VERSION:
        return None
    return _decode_head(first).mark


def _frames(head: Head, *sections: Iterator[object]) -> Iterator[bytes]:
    yield _encode(head)
    for rows in sections:
        while some := list(islice(rows, SAVED_ROWS_PER_FRAME_MAX)):
            yield _encode(some)
        yield _encode([])


def restored(
    frames: Iterable[bytes],
    ledger: str,
    name: str,
    replaced: ReplacedPuts | None = None,
    *,
    reread: Reread | None = None,
    new_rows: NewRows = dict,
) -> tuple[Chain, Mark]:
    """Deserialize the output of `saved`. Returns the chain, and the journal position at which it resumes.

    Trust the chain only after appending the next block, a seal, and comparing the tree's root with a signed
    checkpoint. Raises OtherVersion, Malformed and Mismatch.
    """
    digest = hashlib.sha256()
    waiting = iter(frames)

    def following() -> bytes:
        frame = next(waiting, b"")
        digest.update(frame)
        return frame

    chain = Chain(ledger, name, replaced=replaced, reread=reread, new_rows=new_rows)
    history, state = chain.history, chain.state
    if history is None or state is None:
        raise AssertionError("a chain that starts at block 0 has a history and a state map")
    try:
        first = following()
        if _decode_version(first).stele_saved != _VERSION:
            raise OtherVersion("the replay that was kept is of another version")
        head = _decode_head(first)
        if (head.ledger, head.name) != (ledger, name):
            raise Mismatch("journal of the replay that was kept", expected=ledger, found=head.ledger)
        for key in _section(following, _decode_keys):
            history.restore_key(*key)
        for bucket in _section(following, _decode_buckets):
            state.restore(bucket)
        for put in _section(following, _decode_puts):
            history.replaced.add(put)
        for ended in _section(following, _decode_ended):
            chain.approvals.ended_retentions.add(*ended)
        for row in _section(following, _decode_lifetimes):
            chain.lifetimes.restore(row)
    except msgspec.MsgspecError as error:
        raise Malformed(f"the replay that was kept cannot be read: {error}") from None
    if next(waiting, b"") != digest.digest():
        raise Mismatch("digest of the replay that was kept")
    take_up(chain, head)
    _compare(chain)
    return chain, head.mark


def _section(following: Callable[[], bytes], decode: Callable[[bytes], list[_Row]]) -> Iterator[_Row]:
    while rows := decode(following()):
        yield from rows


def take_up(chain: Chain, head: Head) -> None:
    """Load saved state into the new journal verifier `chain`, which then resumes at a seal block.

    The caller must already have loaded the per-document state that was saved with `head`.
    """
    if chain.history is not None:
        chain.history.restore(head.tables)
    at = head.mark
    tree = TreeBuilder.restored(at.size, at.subtrees)
    chain.restore(tree, at.previous, at.first_at, at.last_at, at.corrections)
    chain.revisions, chain.seals, chain.withheld = at.revisions, at.seals, at.withheld
    chain.erasures.restore(head.erased, head.awaited)
    chain.approvals.tables, chain.approvals.keep_days = head.catalogue, head.keep_days
    chain.approvals.unsigned_releases = head.unsigned_releases
    chain.approvals.opened_holds = head.opened_holds
    chain.lifetimes.unkept_contexts = head.unkept_contexts
    chain.erasures.newest_put_at.update(head.newest_put_at)
    if chain.indexes is not None:
        chain.indexes.restore(head.roots, head.catalogue.values(), at.size)


def _compare(chain: Chain) -> None:
    """Raise Mismatch unless `chain.state` and `chain.history` have the same keys and newest versions."""
    if chain.history is None or chain.state is None:
        return
    count = 0
    for table, key, version, seq, _ in chain.history.newest():
        row = chain.state.row(table, key)
        found = None if row is None else (row.version, row.seq)
        if found != (version, seq):
            raise Mismatch(
                f"newest version and block of {key!r} in {table}", expected=found, found=(version, seq)
            )
        count += 1
    if count != chain.state.rows:
        raise Mismatch("keys of the replay that was kept", expected=chain.state.rows, found=count)
