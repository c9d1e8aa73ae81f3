"""Proofs of the rows, count and sum in ranges of a provable index."""

from __future__ import annotations

from contextlib import closing

from aiohttp import web

from node.api.edge.answers import Response, WholeAnswer, begin_stream
from node.api.edge.bodies import Bodies
from node.api.edge.failures import problem_of
from node.api.edge.gate import Gate
from node.api.edge.parameters import Cosignatures, Cosigners, ReadQuery
from node.api.edge.route import NDJSON, Call, Content, Routes
from node.api.edge.tracebacks import drop_tracebacks
from node.config import Config
from node.service.range_proofs import RangeProof, RangeProofs
from stele.verify.range_shape import RangeRequest

RANGES_SIZE_BYTES_MAX = 2 << 20
"""The largest request body for an index proof: room for the maximum of ranges, with the longest bounds."""

ROUTES = Routes("indexes", "/v1/ledgers/{ledger}/tables/{table}/indexes")


class RangeProofQuery(ReadQuery, kw_only=True, frozen=True):
    cosignatures: Cosignatures = 0
    cosigners: Cosigners = ""


@ROUTES(
    "POST",
    "/{index}/proof",
    "A line that proves the root, then a line for each node.",
    permission="read",
    leader="asked",
    only_reads=True,
    body=RangeRequest,
    body_size_bytes_max=RANGES_SIZE_BYTES_MAX,
    content=Content(NDJSON),
    problems=("index-unknown", "index-building", "index-not-provable", "stream-limit"),
)
async def prove_ranges(
    call: Call, query: RangeProofQuery, config: Config, bodies: Bodies, proofs: RangeProofs, gate: Gate
) -> Response:
    """Prove the count and sum, or all rows, of ranges of a provable index.

    The proof is as of the newest seal. If it cannot be finished, its last line is `{"problem": …}`, or the
    connection is reset.
    """
    ledger, table, index = call.names
    request, _ = await bodies.parse(call, RangeRequest)
    with closing(await proofs.prove(call.reading(query), query, table, index, request)) as proof:
        if call.read_notes is not None and request.ranges:
            call.read_notes.totals(ledger, table, index)
        piece = await _next_piece(call, proof)
        if proof.is_done:
            return WholeAnswer(piece, 200, {"Content-Type": NDJSON})
        with proofs.streaming(proof, None if gate.is_open else call.principal.name):
            response = await begin_stream(call, config.node_id)
            await _stream(call, gate, proof, response, piece)
            return response


async def _next_piece(call: Call, proof: RangeProof) -> bytes:
    piece, keys = await proof.next_piece()
    call.note_read(call.names[1], keys)
    return piece


async def _stream(
    call: Call, gate: Gate, proof: RangeProof, response: web.StreamResponse, sent: bytes
) -> None:
    await response.write(sent)
    try:
        while not proof.is_done:
            await gate.check(call)
            if piece := await _next_piece(call, proof):
                await response.write(piece)
                sent = piece
    except Exception as error:
        problem = problem_of(error)
        if problem is None or not sent.endswith(b"\n"):
            raise
        proof.close()
        drop_tracebacks(error)
        await response.write(b'{"problem":%b}\n' % problem.encoded())
    await response.write_eof()
