"""Routes for clients to report jobs that a node cannot see, such as backups. Each has its own permission."""

from __future__ import annotations

from aiohttp import web

from node.api.edge.route import Call, Routes
from node.telemetry import Metrics

ROUTES = Routes("operations", "/v1/jobs")


@ROUTES("POST", "/backup", {204: "The time is noted."}, permission="copy", leader="never")
async def report_backup(call: Call, metrics: Metrics) -> web.Response:
    """Report that a backup is stored.

    The node shows the time in `stele_job_success_timestamp_seconds` until it restarts.
    """
    metrics.job_success.labels("backup").set_to_current_time()
    return web.Response(status=204)


@ROUTES("POST", "/checkpoints", {204: "The time is noted."}, permission="audit", leader="never")
async def report_checkpoints(call: Call, metrics: Metrics) -> web.Response:
    """Report that checkpoints are saved outside the cluster.

    The node shows the time in `stele_job_success_timestamp_seconds` until it restarts.
    """
    metrics.job_success.labels("checkpoints").set_to_current_time()
    return web.Response(status=204)
