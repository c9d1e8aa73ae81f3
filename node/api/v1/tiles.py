"""The journal as static files for third-party tools (C2SP tlog-tiles).

Only what the newest checkpoint covers is served. It never changes, so any node that has it can serve it;
other nodes ask the leader.
"""

from __future__ import annotations

import gzip
import re
from typing import Any

from aiohttp import web

from node.access.roles import ANONYMOUS
from node.api.edge.answers import WholeAnswer
from node.api.edge.route import TEXT, Call, Content, Routes
from node.ledger.reads import Reads
from node.ledger.sealing import Sealing
from node.service.views import Views
from node.trust.signing import Signing
from stele.format.tiles import entry_bundle, parse_tile_place
from storage.store import Store

ENTRIES_AT_ONCE_MAX = 32
"""Blocks read for an entry bundle in one step of the event loop. Their rows may be large."""

_BYTES = "application/octet-stream"

IMMUTABLE = "public, max-age=31536000, immutable"
"""For tiles and bundles, including partial ones: their paths name exactly these bytes (RFC 8246)."""

CHECKPOINT_CACHING = "public, max-age=1"
"""tlog-tiles forbids caching a checkpoint for more than a few seconds. There is a new one every second."""

_GZIP = re.compile(r"(?:^|,)[ \t]*(?:gzip|x-gzip|\*)[ \t]*(?:;[ \t]*q=([01](?:\.[0-9]{0,3})?))?[ \t]*(?=,|$)")


_FILE = {
    "content": Content(_BYTES, {"type": "string", "format": "binary"}),
    "answer_headers": {"Cache-Control": "A year for tiles and bundles, a second for the checkpoint."},
    "problems": ("ledger-unknown", "tile-unknown"),
}

ROUTES = Routes("tlog", "/v1/ledgers/{ledger}/tlog")


@ROUTES(
    "GET",
    "/checkpoint",
    "A signed note.",
    permission="verify",
    **_FILE | {"content": Content(TEXT), "problems": ("ledger-unknown", "not-sealed")},
)
async def get_tlog_checkpoint(
    call: Call, store: Store, reads: Reads, sealing: Sealing, signing: Signing
) -> web.Response:
    """Get the newest checkpoint of the answering node (C2SP tlog-tiles)."""
    (ledger,) = call.names
    if store.ledger(ledger) is None:
        await reads.strong()
    sealed = store.sealed(ledger) or await sealing.covering(ledger, 0)
    return web.Response(
        text=await signing.checkpoint(ledger, sealed),
        content_type=TEXT,
        headers={"Cache-Control": _caching(call, CHECKPOINT_CACHING)},
    )


@ROUTES("GET", "/tile/{tile_level}/{tile}", "Hashes of 32 bytes.", permission="verify", **_FILE)
async def get_tile(call: Call, views: Views) -> WholeAnswer[Any]:
    """Get up to 256 hashes of the Merkle tree (C2SP tlog-tiles)."""
    ledger, level_text, place_text = call.names
    level, place = int(level_text), parse_tile_place(place_text)
    journal = await views.published(ledger, level, place)
    return _answer(call, journal.tile(level, place.index, place.width))


@ROUTES(
    "GET",
    "/tile/entries/{tile}",
    "Entries, each preceded by its length (big-endian uint16).",
    permission="verify",
    **_FILE,
)
async def get_entry_bundle(call: Call, views: Views) -> WholeAnswer[Any]:
    """Get up to 256 block headers, each preceded by its length (C2SP tlog-tiles)."""
    ledger, place_text = call.names
    place = parse_tile_place(place_text)
    journal = await views.published(ledger, 0, place)
    end = place.tree_size(0)
    headers: list[bytes] = []
    for start in range(end - place.width, end, ENTRIES_AT_ONCE_MAX):
        async with views.reads.slice():
            headers += map(journal.header, range(start, min(start + ENTRIES_AT_ONCE_MAX, end)))
    bundle = entry_bundle(headers)
    if not _takes_gzip(call):
        return _answer(call, bundle, vary=True)
    response = _answer(call, gzip.compress(bundle, mtime=0), vary=True)
    response.headers["Content-Encoding"] = "gzip"
    return response


def _caching(call: Call, rule: str) -> str:
    """The Cache-Control header.

    For authenticated requests, it excludes shared caches, which would answer without checking credentials.
    """
    return rule if call.principal is ANONYMOUS else rule.replace("public", "private")


def _answer(call: Call, body: bytes, *, vary: bool = False) -> WholeAnswer[Any]:
    headers = {"Content-Type": _BYTES, "Cache-Control": _caching(call, IMMUTABLE)}
    if vary:
        headers["Vary"] = "Accept-Encoding"
    return WholeAnswer(body, 200, headers)


def _takes_gzip(call: Call) -> bool:
    """Whether Accept-Encoding allows gzip (RFC 9110, section 12.5.3)."""
    accepted = ",".join(call.request.headers.getall("Accept-Encoding", [])).lower()
    weights = _GZIP.findall(accepted)
    return bool(weights) and all(weight == "" or float(weight) > 0 for weight in weights)
