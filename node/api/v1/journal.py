"""The journal: blocks, checkpoints, proofs and export.

Blocks never change, so any node that has a block can serve it.
"""

from __future__ import annotations

from typing import Annotated

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, UnsetType

from node import limits
from node.access.roles import require
from node.api.edge.answers import WholeAnswer, answer, answer_struct, begin_stream, encode
from node.api.edge.gate import Gate
from node.api.edge.parameters import (
    NUMBER_MAX,
    Cosignatures,
    Cosigners,
    LedgerQuery,
    ReadQuery,
    Seq,
    Size,
)
from node.api.edge.route import NDJSON, TEXT, Call, Content, Routes
from node.api.v1 import schemas
from node.config import Config
from node.problems import Problem
from node.service.block_reads import note_blocks
from node.service.proofs import CATALOGUE_TABLE, Proofs, without_salts
from node.service.views import Views
from node.trust.signing import Signing
from stele.format.errors import InvalidName
from stele.format.names import check_document_key, table_name
from stele.verify.proof_shape import BlockProof
from stele.wire.journal import CheckpointPage, Consistency, Inclusion, KeptCheckpoint
from storage.errors import BlockUnknown, LedgerUnknown, NotSealed
from storage.journal.blocks import Journal, decode_leaf
from storage.rows import Sealed, StoredBlock
from storage.store import LedgerInfo, Store

BLOCKS_LIMIT_MAX = 1_000

EXPORT_CHUNK_SIZE_BYTES = 256 << 10
EXPORT_CHUNK_BLOCKS_MAX = 256
"""An export yields to the event loop after this many blocks."""


class BlockQuery(LedgerQuery, kw_only=True, frozen=True):
    proof: Annotated[bool, Meta(description="Add a proof against a signed checkpoint.")] = False
    cosignatures: Cosignatures = 0
    cosigners: Cosigners = ""


class BlocksQuery(LedgerQuery, kw_only=True, frozen=True, rename={"start": "from"}):
    start: Annotated[int, Meta(ge=0, le=NUMBER_MAX, description="First block of the page.")] = 0
    limit: Annotated[int, Meta(ge=1, le=BLOCKS_LIMIT_MAX)] = limits.PAGE_LIMIT_DEFAULT


class CheckpointQuery(LedgerQuery, kw_only=True, frozen=True):
    cosignatures: Cosignatures = 0
    cosigners: Cosigners = ""


class CheckpointsQuery(LedgerQuery, kw_only=True, frozen=True):
    size: (
        Annotated[int, Meta(ge=0, le=NUMBER_MAX, description="Only the checkpoint of this size.")] | UnsetType
    ) = UNSET
    from_size: Annotated[int, Meta(ge=0, le=NUMBER_MAX, description="Smallest size in the page.")] = 0
    limit: Annotated[int, Meta(ge=1, le=limits.CHECKPOINTS_LIMIT_MAX)] = limits.PAGE_LIMIT_DEFAULT


class ExportQuery(ReadQuery, kw_only=True, frozen=True, rename={"start": "from", "end": "to"}):
    start: Annotated[int, Meta(ge=0, le=NUMBER_MAX, description="First block.")] = 0
    end: Size | UnsetType = UNSET
    """The number of the block before which the export ends."""
    cosignatures: Cosignatures = 0
    cosigners: Cosigners = ""


class InclusionQuery(LedgerQuery, kw_only=True, frozen=True):
    seq: Seq
    size: (
        Annotated[int, Meta(ge=1, le=NUMBER_MAX, description="Size of the tree. Default: the current size.")]
        | UnsetType
    ) = UNSET


class ConsistencyQuery(LedgerQuery, kw_only=True, frozen=True, rename={"old": "from", "new": "to"}):
    old: Annotated[int, Meta(ge=1, le=NUMBER_MAX, description="The smaller size.")]
    new: (
        Annotated[int, Meta(ge=1, le=NUMBER_MAX, description="The larger size. Default: the current size.")]
        | UnsetType
    ) = UNSET


class StateQuery(LedgerQuery, kw_only=True, frozen=True):
    table: schemas.Name
    key: schemas.Key
    cosignatures: Cosignatures = 0
    cosigners: Cosigners = ""


ROUTES = Routes("journal", "/v1/ledgers/{ledger}")


def _shows_contents(call: Call, leaf: bytes) -> bool:
    """Whether the sender may read the content of a leaf.

    Names of tables are visible to every reader of the journal.
    """
    ledger, may = call.names[0], call.principal.may
    if may("read", ledger):
        return True
    table = table_name(decode_leaf(leaf).table)
    return table == CATALOGUE_TABLE or may("read", ledger, table)


def _note(call: Call, journal: Journal, span: range) -> None:
    """Queue the contents of the blocks in `span` for the read log."""
    if call.read_notes is not None:
        note_blocks(call.read_notes, call.principal, call.names[0], journal, span)


def block_body(journal: Journal, block: StoredBlock, call: Call, later: range = range(0)) -> bytes:
    """Encode a block as JSON, without the contents that the sender may not read.

    Erasures by the blocks in `later` are not mentioned.
    """
    return journal.encoded(block, lambda leaf: _shows_contents(call, leaf), later)


@ROUTES("GET", "/blocks/{seq}", "The block.", permission="audit", problems=("block-unknown",))
async def get_block(
    call: Call, query: BlockQuery, views: Views, proofs: Proofs
) -> WholeAnswer[schemas.Block]:
    """Get a block of the journal."""
    ledger, text = call.names
    seq = int(text)
    journal = await views.journal(call.reading(query), seq + 1)
    if not query.proof:
        async with views.reads.slice():
            _note(call, journal, range(seq, seq + 1))
            return answer(block_body(journal, journal.block(seq), call))

    async def make() -> tuple[tuple[bytes, BlockProof], Sealed]:
        sealed = await views.sealing.covering(ledger, seq)
        _note(call, journal, range(seq, seq + 1))
        body = block_body(journal, journal.block(seq), call)
        return (body, proofs.prover(ledger, sealed).block(seq)), sealed

    (body, proof), note = await proofs.cosigned(ledger, query, make)
    encoded = encode(msgspec.structs.replace(proof, checkpoint=note))
    return answer(body[:-1] + b',"proof":' + encoded + b"}")


@ROUTES("GET", "/blocks", "A page; pass `next` as `from`.", permission="audit", problems=("block-unknown",))
async def list_blocks(call: Call, query: BlocksQuery, views: Views) -> WholeAnswer[schemas.Blocks]:
    """List blocks of the journal in order."""
    journal = await views.journal(call.reading(query), query.start + query.limit, required=False)
    end = min(query.start + query.limit, journal.size)
    parts: list[bytes] = []
    size_bytes = revisions = 0
    async with views.reads.slice():
        for seq in range(query.start, end):
            block = journal.block(seq)
            revisions += len(block.leaves)
            if parts and revisions > limits.REVISIONS_AT_ONCE_MAX:
                break
            body = block_body(journal, block, call)
            size_bytes += len(body)
            if parts and size_bytes > limits.PAGE_SIZE_BYTES_MAX:
                break
            parts.append(body)
        _note(call, journal, range(query.start, query.start + len(parts)))
    following = query.start + len(parts)
    tail = b',"next":%d}' % following if parts and following < journal.size else b"}"
    return answer(b'{"blocks":[' + b",".join(parts) + b"]" + tail)


@ROUTES(
    "GET",
    "/checkpoint",
    "A signed note.",
    permission="verify",
    content=Content(TEXT),
    problems=("log-key-missing",),
)
async def get_checkpoint(
    call: Call, query: CheckpointQuery, config: Config, views: Views, proofs: Proofs
) -> web.Response:
    """Get the signed root of the journal up to its newest seal (C2SP tlog-checkpoint).

    The log's signature comes first, then the cosignatures of replicas and witnesses that the node has (C2SP
    tlog-cosignature).
    """
    journal = await views.journal(call.reading(query))
    if config.is_local:  # A program saves the checkpoint after its last write, and ends.
        await views.sealing.covering(call.names[0], journal.size - 1)
    return web.Response(text=await proofs.checkpoint(call.names[0], query), content_type=TEXT)


@ROUTES(
    "GET",
    "/checkpoints",
    "A page; pass `next` as `from_size`.",
    permission="verify",
    problems=("checkpoint-unknown",),
)
async def list_checkpoints(
    call: Call, query: CheckpointsQuery, store: Store, signing: Signing
) -> WholeAnswer[CheckpointPage]:
    """List the checkpoints that the answering node has stored, smallest first.

    A node stores every checkpoint that it has signed, with its cosignatures, permanently.
    """
    (ledger,) = call.names
    if query.wanted_ledger:
        store.check_identity(ledger, query.wanted_ledger)
    one = query.size is not UNSET
    from_size, limit = (query.size, 1) if query.size is not UNSET else (query.from_size, query.limit)
    found = signing.checkpoints.listed(ledger, from_size, limit + 1)
    if one and (not found or found[0][0] != query.size):
        detail = f"this node has no checkpoint of {query.size} blocks"
        raise Problem("checkpoint-unknown", detail, field="size")
    return answer_struct(
        CheckpointPage(
            checkpoints=[KeptCheckpoint(size=size, note=note) for size, note in found[:limit]],
            next=found[-1][0] if len(found) > limit and not one else None,
        )
    )


@ROUTES(
    "GET",
    "/proofs/inclusion",
    "The path, from the leaf up.",
    permission="verify",
    problems=("block-unknown",),
)
async def get_inclusion_proof(call: Call, query: InclusionQuery, views: Views) -> WholeAnswer[Inclusion]:
    """Prove that a block is in the tree of a given size (RFC 6962)."""
    if query.size is not UNSET and query.seq >= query.size:
        detail = f"block {query.seq} is not among the first {query.size} blocks"
        raise Problem("invalid-parameter", detail, field="seq")
    journal = await views.journal(call.reading(query), None if query.size is UNSET else query.size)
    size = journal.size if query.size is UNSET else query.size
    return answer_struct(
        Inclusion(
            seq=query.seq,
            size=size,
            path=[node.hex() for node in journal.inclusion(query.seq, size)],
            leaf_hash=journal.leaf_hash(query.seq).hex(),
        )
    )


@ROUTES("GET", "/proofs/consistency", "The path.", permission="verify", problems=("block-unknown",))
async def get_consistency_proof(
    call: Call, query: ConsistencyQuery, views: Views
) -> WholeAnswer[Consistency]:
    """Prove that a larger tree begins with a smaller one (RFC 6962)."""
    _check_order(query.old, query.new)
    journal = await views.journal(call.reading(query), None if query.new is UNSET else query.new)
    new = journal.size if query.new is UNSET else query.new
    if query.old > new:
        raise BlockUnknown(query.old - 1, new)
    path = [node.hex() for node in journal.consistency(query.old, new)]
    return answer_struct(
        Consistency(from_size=query.old, to_size=new, path=path, departure=journal.departure)
    )


@ROUTES("GET", "/proofs/state", "The proof, as of a seal.", permission="audit", by_table=True)
async def get_state_proof(call: Call, query: StateQuery, proofs: Proofs) -> WholeAnswer[schemas.ProvedState]:
    """Prove the newest revision under a key, or that there is none.

    The proof is the one in GET document with proof=true. This route also answers when the document does not
    exist or was deleted.
    """
    (ledger,) = call.names
    require(call.principal, "audit", ledger, query.table)
    try:
        check_document_key(query.key)
    except InvalidName as error:
        raise Problem("invalid-parameter", str(error), field="key") from error
    proof = await proofs.state(call.reading(query), query, query.table, query.key)
    if not call.principal.may("read", ledger, query.table):
        proof = without_salts(proof)
    return answer_struct(schemas.ProvedState(table=query.table, key=query.key, proof=proof))


@ROUTES(
    "GET",
    "/export",
    "A line that describes the export, then a line for each block.",
    permission="audit",
    content=Content(NDJSON),
    streams=True,
)
async def export_journal(
    call: Call, query: ExportQuery, config: Config, views: Views, proofs: Proofs, gate: Gate
) -> web.StreamResponse:
    """Export the journal as NDJSON, which can be verified offline."""
    (ledger,) = call.names
    _check_order(query.start, query.end)
    await views.fresh(call.reading(query))
    info = views.store.ledger(ledger)
    if info is None:
        raise LedgerUnknown(ledger)
    # Raises LedgerUnknown once this ledger is deleted, even if another one has its name by then.
    journal = views.store.journal(ledger)
    call.shows(info.id, info.size - 1)
    # Fix the size first. Without `to`, export up to a seal that covers all present blocks, so that a
    # checkpoint covers the export.
    sealed, note = await _checkpoint_at_end(views, proofs, info, query)
    info = info._replace(size=journal.size)
    end = (info.size if sealed is None else sealed.size) if query.end is UNSET else query.end
    if end > info.size:
        raise BlockUnknown(end - 1, info.size)
    if query.start > end:
        raise BlockUnknown(query.start, end)
    head = {
        "export": 1,
        "ledger": info.id.hex(),
        "name": info.name,
        "from": query.start,
        "to": end,
        "size": info.size if sealed is None else sealed.size,
        "checkpoint": note,
    }
    response = await begin_stream(call, config.node_id)
    await response.write(encode(head) + b"\n")
    following = query.start
    while following < end:
        await gate.check(call)
        async with views.reads.slice():
            # Raises LedgerUnknown if the ledger was deleted. The answer then breaks off, so that it does not
            # look complete.
            # An erasure beyond the journal's end is damage, and is shown so that verifiers refuse it. Only an
            # unfinished import may still bring that block.
            later = range(end, NUMBER_MAX if info.importing else journal.size)
            lines = _lines(journal, range(following, end), call, later if end == head["size"] else range(0))
            _note(call, journal, range(following, following + len(lines)))
        following += len(lines)
        await response.write(b"".join(lines))
    await response.write_eof()
    return response


def _check_order(start: int, end: int | UnsetType) -> None:
    """Raise Problem when `from` is above `to`."""
    if end is not UNSET and start > end:
        raise Problem("invalid-parameter", f"from ({start}) is above to ({end})", field="from")


async def _checkpoint_at_end(
    views: Views, proofs: Proofs, info: LedgerInfo, query: ExportQuery
) -> tuple[Sealed | None, str | None]:
    """Return (the seal block at the end of an export, its cosigned checkpoint).

    Both are None if the last block is not a seal, or if no seal exists and no cosignatures were requested.
    """
    ledger = info.name
    if query.end is not UNSET:
        sealed = views.store.seal_at_or_after(ledger, query.end)
        if sealed is None or sealed.size != query.end:
            return None, None
        # Replicas cosign only the newest seal, so missing cosignatures of an older one will not come.
        return sealed, await proofs.signing.checkpoint(ledger, sealed)

    async def make() -> tuple[Sealed, Sealed]:
        sealed = await views.sealing.covering(ledger, info.size - 1)
        return sealed, sealed

    try:
        return await proofs.cosigned(ledger, query, make)
    except NotSealed:
        if query.cosignatures or query.cosigners:
            raise
        return None, None


def _lines(journal: Journal, span: range, call: Call, later: range) -> list[bytes]:
    """Encode the first blocks of `span` as export lines, up to the size of a chunk.

    Erasures by the blocks in `later` are not mentioned.
    """
    lines: list[bytes] = []
    size_bytes = 0
    for seq in span:
        line = block_body(journal, journal.block(seq), call, later) + b"\n"
        lines.append(line)
        size_bytes += len(line)
        if size_bytes >= EXPORT_CHUNK_SIZE_BYTES or len(lines) >= EXPORT_CHUNK_BLOCKS_MAX:
            break
    return lines
