"""Static files of the console: style sheet, scripts, icon and the receipt checker."""

from __future__ import annotations

from hashlib import sha256
from importlib.resources import files
from pathlib import PurePath

from aiohttp import web

from node.api.edge.route import Call, Content, Routes
from node.console.pages import HEADERS, ROOT, download_headers
from node.console.receipt_checker import FILE_NAME, checker_html
from node.problems import Problem

ROUTES = Routes("console", f"{ROOT}/assets")

_TYPES = {".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_FILES = {each.name: each.read_bytes() for each in files("node.console").joinpath("assets").iterdir()}
_CHECKER = checker_html()
_TAGS = {name: f'"{sha256(content).hexdigest()[:16]}"' for name, content in _FILES.items()}


@ROUTES("GET", "/{asset}", "The file.", permission="public", content=Content("text/javascript"))
async def get_asset(call: Call) -> web.Response:
    """Get a script, a style sheet, the icon or the receipt checker."""
    (name,) = call.names
    if name == FILE_NAME:
        return web.Response(body=_CHECKER, content_type="text/html", headers=download_headers(name))
    if name not in _FILES:
        raise Problem("route-unknown", f"the console has no file {name!r}")
    # Browsers must revalidate, because an upgrade changes pages and files together.
    headers = {**HEADERS, "Cache-Control": "no-cache", "ETag": _TAGS[name]}
    if call.header("If-None-Match") == _TAGS[name]:
        return web.Response(status=304, headers=headers)
    headers["Content-Type"] = f"{_TYPES[PurePath(name).suffix]}; charset=utf-8"
    return web.Response(body=_FILES[name], headers=headers)
