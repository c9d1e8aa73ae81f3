"""The log archive: the archiver's registration, and the segments that it stores."""

from __future__ import annotations

from typing import Annotated

from aiohttp import web
from msgspec import Meta, structs

from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.route import Call, Content, Routes
from node.api.v1.schemas import Count, Hex32, Strict
from node.ledger.reads import Reads
from node.stamps import Stamps
from node.telemetry import Metrics
from node.upkeep.archive_segments import Segments
from node.upkeep.archiver import Archiver
from stele.backup.segment import CHAIN_ID
from stele.wire.cluster import ArchivePosition, ArchiverInfo

ROUTES = Routes("operations", "/v1/backup")

_MEDIA_TYPE = "application/octet-stream"

_ChainId = Annotated[str, Meta(pattern=f"^{CHAIN_ID}$")]


class ArchiverBody(Strict, kw_only=True, frozen=True):
    """A registration. `destination` is the random id in the archive. `broken` names a chain with a gap."""

    destination: Hex32
    broken: _ChainId | None = None


class PositionBody(Strict, kw_only=True, frozen=True):
    """What the archiver has stored: the log of `chain` up to the entry `after`, whose hash is `previous`.

    `after` is null in a new chain. `at_us` and `cursor` are those of the last segment. `base_at_us` is the
    time of the chain's newest base backup: 0 without one, and null if that is not known.
    """

    chain: _ChainId
    after: Count | None = None
    previous: Annotated[str, Meta(pattern="^([0-9a-f]{64})?$")] = ""
    at_us: Count = 0
    cursor: Annotated[str, Meta(max_length=64)] = ""
    base_at_us: Count | None = None


@ROUTES(
    "PUT",
    "/archiver",
    "The registration.",
    permission="copy",
    body=ArchiverBody,
    problems=("archiver-refused", "ledger-limit"),
)
async def register_archiver(call: Call, bodies: Bodies, archiver: Archiver) -> WholeAnswer[ArchiverInfo]:
    """Register the cluster's archiver. The nodes then keep their log for it, as for an absent member."""
    asked, _ = await bodies.parse(call, ArchiverBody)
    return answer_struct(await archiver.register(asked.destination, asked.broken, call.principal.name))


@ROUTES("DELETE", "/archiver", {204: "No archiver is registered any more."}, permission="copy")
async def unregister_archiver(call: Call, archiver: Archiver) -> web.Response:
    """End the registration of the cluster's archiver."""
    await archiver.unregister(call.principal.name)
    return web.Response(status=204)


@ROUTES(
    "POST",
    "/segments",
    "A signed segment of the log (docs/reference/formats.md).",
    permission="copy",
    body=PositionBody,
    content=Content(_MEDIA_TYPE),
    only_reads=True,
    problems=("archiver-refused", "archiver-unknown", "archive-gap", "log-key-missing", "read-log-failed"),
)
async def read_segment(
    call: Call,
    bodies: Bodies,
    reads: Reads,
    stamps: Stamps,
    archiver: Archiver,
    segments: Segments,
    metrics: Metrics,
) -> web.Response:
    """Report what the archiver has stored, and get the committed log entries that follow."""
    asked, _ = await bodies.parse(call, PositionBody)
    position, asked_us = ArchivePosition(**structs.asdict(asked)), stamps.now_us()
    await reads.strong()  # A leader that is cut off would report for ever that nothing is new.
    archiver.check_registered(position.chain)
    segments.check_continues(position)
    archiver.stored(position)
    if position.base_at_us:
        metrics.base_stored(position.base_at_us / 1_000_000)
    segment, has_entries = await segments.after(position, asked_us)
    if has_entries and call.read_notes is not None:
        call.read_notes.everything()
    return web.Response(body=segment, content_type=_MEDIA_TYPE)
