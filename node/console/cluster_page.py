"""The start pages: the ledgers, and for operators the nodes by zone with leader, lag and alarms."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import msgspec
from aiohttp import web

from node.api.edge.route import Call, Routes
from node.config import Config
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show
from node.console.series_page import ListedLedger, with_series
from stele.wire.ledgers import LedgerList

ROUTES = Routes("console", ROOT)

_METRIC = re.compile(rb"^(stele_disk_free_bytes|stele_clock_offset_seconds) (\S+)$", re.MULTILINE)


@ROUTES("GET", "", "A page.", permission="public", content=HTML)
@page
async def show_start(call: Call, api: OwnApi, config: Config) -> web.Response:
    """Show the start page: the cluster's state to operators, and the list of ledgers to other users."""
    is_operator = (await api.principal(call)).may("operate")
    return await (_cluster_page(call, api, config) if is_operator else _ledgers_page(call, api))


@ROUTES("GET", "/ledgers", "A page.", permission="public", content=HTML)
@page
async def show_ledgers(call: Call, api: OwnApi) -> web.Response:
    """List the ledgers on which the reader has a role."""
    return await _ledgers_page(call, api)


@ROUTES("GET", "/cluster", "A page.", permission="public", content=HTML)
@page
async def show_cluster(call: Call, api: OwnApi, config: Config) -> web.Response:
    """Show the nodes by zone, their alarms, and the ledgers."""
    return await _cluster_page(call, api, config)


async def _ledgers_page(call: Call, api: OwnApi) -> web.Response:
    ledgers = await _ledgers(call, api, "strong")
    if ledgers is None:
        ledgers = await _ledgers(call, api, "snapshot")
    may_create = (await api.principal(call)).may("define")
    return await show(call, api, "ledgers.html", ledgers=ledgers, may_create=may_create)


async def _cluster_page(call: Call, api: OwnApi, config: Config) -> web.Response:
    consistency = "strong"
    try:
        cluster = await api.get(call, "cluster", consistency=consistency)
    except Refused as refused:
        if refused.status != 503:
            raise
        # Without a leader, show this node's own view.
        consistency = "snapshot"
        cluster = await api.get(call, "cluster", consistency=consistency)
    ledgers, looks = await asyncio.gather(
        _ledgers(call, api, consistency),
        asyncio.gather(*(_look(call, api, each) for each in cluster["members"])),
    )
    zones: dict[str, list[Any]] = {}
    for member, look in sorted(
        zip(cluster["members"], looks, strict=True), key=lambda pair: (pair[0]["zone"], pair[0]["id"])
    ):
        zones.setdefault(member["zone"], []).append({**member, **look})
    return await show(
        call, api, "cluster.html", cluster=cluster, zones=zones, ledgers=ledgers, is_folder=config.is_local
    )


async def _ledgers(call: Call, api: OwnApi, consistency: str) -> list[ListedLedger] | None:
    """Fetch the list of ledgers; None on a 503, as from a node that does not know the grants yet."""
    try:
        listed: LedgerList = await api.get(call, "ledgers", kind=LedgerList, consistency=consistency)
    except Refused as refused:
        if refused.status != 503:
            raise
        return None
    return with_series(listed.ledgers)


async def _look(call: Call, api: OwnApi, member: Any) -> dict[str, Any]:
    """Ask a member for its alarms and metrics, as far as the reader may see them."""
    readiness, metrics = await asyncio.gather(
        api.ask_member(call, member["http"], "/readyz"), api.ask_member(call, member["http"], "/metrics")
    )
    said = {} if readiness is None else msgspec.json.decode(readiness[1])
    found = dict(_METRIC.findall(metrics[1] if metrics is not None else b""))
    free, offset = found.get(b"stele_disk_free_bytes"), found.get(b"stele_clock_offset_seconds")
    return {
        "answers": readiness is not None,
        # A node that cannot serve answers with a problem.
        "alarms": [said["detail"]] if "detail" in said else said.get("alarms", []),
        "is_monitored": metrics is not None and metrics[0] == 200,
        "disk_free_gib": None if free is None else float(free) / 2**30,
        "clock_offset_s": None if offset is None else float(offset),
    }
