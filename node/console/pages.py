"""Rendering of pages: templates, security headers, and error pages."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable
from contextlib import nullcontext
from functools import partial, wraps
from http import HTTPStatus
from inspect import signature
from typing import Any
from urllib.parse import quote, urlencode

from aiohttp import web
from jinja2 import Environment, PackageLoader, StrictUndefined

from node.api.edge.route import Call, Content
from node.background import on_thread
from node.console.cookies import stored_token
from node.console.own_api import OwnApi, Refused, principal_of
from node.problems import Problem
from stele.client.times import time_text
from stele.format.names import table_name, table_number
from stele.format.visible import escape, make_visible

CONSOLE_PAGE_CHARACTERS_MAX = 4 << 20
"""The maximum length of a page's HTML, including the markup that reveals invisible characters."""

ROOT = "/console"
SIGN_IN = f"{ROOT}/sign-in"
HTML = Content("text/html")
FORM = Content("application/x-www-form-urlencoded")

_POLICY = "; ".join(
    (
        "default-src 'none'",
        "script-src 'self'",
        "style-src 'self'",
        "img-src 'self'",
        "connect-src 'self'",
        "form-action 'self'",
        "base-uri 'none'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
        "trusted-types 'none'",
    )
)
HEADERS = {
    "Content-Security-Policy": _POLICY,
    # With "no-referrer", forms would send `Origin: null`, which the node refuses (web_pages.py).
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
}

_Handler = Callable[..., Awaitable[web.StreamResponse]]


def path_of(*segments: object, **query: object) -> str:
    """The path of a page. Escapes names, and omits parameters that are None or empty."""
    path = "/".join([ROOT, *(quote(str(each), safe="$@") for each in segments)])
    given = {name.rstrip("_"): value for name, value in query.items() if value not in (None, "")}
    return f"{path}?{urlencode(given)}" if given else path


def _moment(text: str) -> str:
    """Format a time of the API: 2026-12-23 12:34:09.557 UTC."""
    return f"{text[:10]} {text[11:23]}".rstrip("Z")


def _size(size_bytes: int) -> str:
    """Format a number of bytes: 1.4 MiB."""
    size, units = float(size_bytes), ["B", "KiB", "MiB", "GiB", "TiB"]
    while size >= 1024 and len(units) > 1:
        size /= 1024
        units.pop(0)
    return f"{size:.0f} {units[0]}" if units[0] == "B" else f"{size:.1f} {units[0]}"


_templates = Environment(
    loader=PackageLoader("node.console"),
    autoescape=True,
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
    auto_reload=False,
)
_templates.globals["path_of"] = path_of
_templates.globals["principal_of"] = principal_of
_templates.filters["moment"] = _moment
_templates.filters["time_text"] = time_text
_templates.filters["size"] = _size
_templates.filters["table_name"] = table_name
_templates.filters["table_number"] = table_number


_MARKUP = re.compile("(<title>[^<]*</title>|<textarea[^<]*</textarea>|<[^>]*>)")
"""Matches HTML tags, and whole title and textarea elements. Data cannot match: its < and > are escaped."""

_TO_THE_LEFT = "\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\U00010800-\U00010fff\U0001e800-\U0001efff"
_PHRASE_TO_THE_LEFT = re.compile(f"[{_TO_THE_LEFT}](?:[ .,-]*[{_TO_THE_LEFT}])*")
"""Words of Hebrew, Arabic and other scripts that are written from right to left."""


_TOO_LARGE = {
    "title": "This page is too large",
    "detail": "It has too much text or too many invisible characters. Select less, or use the command line.",
    "slug": "",
}


class _PageTooLarge(Exception):
    """A page exceeds CONSOLE_PAGE_CHARACTERS_MAX."""


def _with_visible_characters(pieces: Iterable[str], signed: bool) -> str:
    """Join a page's HTML, showing invisible and reordering characters as their codes.

    The page's scripts still read the original characters. Each such character grows to about 50 characters of
    markup, so the size is checked while the page is built. Raises _PageTooLarge.
    """
    left = CONSOLE_PAGE_CHARACTERS_MAX

    def counted(text: str) -> str:
        nonlocal left
        left -= len(text)
        if left < 0:
            raise _PageTooLarge
        return text

    parts = _MARKUP.split("".join(map(counted, pieces)))
    if signed:
        # Without isolation, such words reverse the order of numbers and quoted strings next to them.
        parts[::2] = [_PHRASE_TO_THE_LEFT.sub(r"<bdi>\g<0></bdi>", each) for each in parts[::2]]
    parts[::2] = [
        make_visible(each, lambda one: counted(_character(one)), signed=signed) for each in parts[::2]
    ]
    parts[1::2] = [make_visible(each) if each.startswith("<title>") else each for each in parts[1::2]]
    return "".join(parts)


def _character(character: str) -> str:
    # The parser of HTML would turn a carriage return into a line feed.
    kept = "&#13;" if character == "\r" else character
    return f'<span class="character" data-code="{escape(character)}">{kept}</span>'


def render(template: str, status: int = 200, *, signed: bool = False, **values: Any) -> web.Response:
    """Render a template with only the given `values`, as an HTML response.

    Set `signed` if the user will sign the displayed data, as in an approval: no character is then invisible.
    """
    pieces = _templates.get_template(template).generate({"reader": None, "problem": None, **values})
    try:
        text = _with_visible_characters(pieces, signed)
    except _PageTooLarge:
        return render(
            "problem.html", HTTPStatus.UNPROCESSABLE_ENTITY, problem=_TOO_LARGE, reader=values.get("reader")
        )
    headers = {**HEADERS, "Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store"}
    return web.Response(text=text, status=status, headers=headers)


async def show(call: Call, api: OwnApi, template: str, status: int = 200, **values: Any) -> web.Response:
    """Render a page for the signed-in reader.

    Raises Refused (unauthenticated) without one.
    """
    reader = await api.get(call, "access", "whoami")
    # On a thread, because it would block the event loop for milliseconds.
    return await on_thread(partial(render, template, status, reader=reader, **values))


async def show_of_ledger(call: Call, api: OwnApi, template: str, **values: Any) -> web.Response:
    """Render a page, passing the name and description of the URL's ledger to the template. Raises Refused."""
    ledger = call.names[0]
    return await show(
        call, api, template, ledger=ledger, described=await api.get(call, "ledgers", ledger), **values
    )


def page(handler: _Handler) -> _Handler:
    """Decorate a handler: show errors as pages, and missing credentials as sign-in."""
    _, *names = signature(handler).parameters

    @wraps(handler)
    async def answer(call: Call, *parts: Any) -> web.StreamResponse:
        try:
            # Only the pages of ledgers show contents, which may be large.
            async with parts[names.index("api")].admitted(call) if call.names else nullcontext():
                return await handler(call, *parts)
        except (Refused, Problem) as error:
            if call.streaming:
                raise  # The server resets the connection, so the browser discards the download.
            if error.slug == "unauthenticated":
                return redirect(f"{SIGN_IN}?{urlencode({'next': call.raw_path})}")
            return _problem_page(call, error)

    return answer


def problem_page_for(call: Call, problem: Problem) -> web.Response | None:
    """The page for a browser's request that no handler of the console received, such as an unknown path."""
    if not call.raw_path.startswith(f"{ROOT}/") or "text/html" not in (call.header("Accept") or ""):
        return None
    path, question_mark, query = call.raw_path.partition("?")
    if problem.slug == "route-unknown" and call.method == "GET" and path.endswith("/"):
        return redirect(path.rstrip("/") + question_mark + query)
    return _problem_page(call, problem)


def _problem_page(call: Call, error: Refused | Problem) -> web.Response:
    title = error.kind.title if isinstance(error, Problem) else error.title
    shown = {"title": title, "detail": error.detail, "slug": error.slug}
    # The API may be what has failed, so it is not asked for the reader's name.
    reader = {"access_control": True, "principal": ""} if stored_token(call) else None
    return render("problem.html", error.status, problem=shown, reader=reader)


def redirect(path: str) -> web.Response:
    """Redirect the browser to another page of the console."""
    return web.Response(status=HTTPStatus.SEE_OTHER, headers={**HEADERS, "Location": path})


def download_headers(name: str) -> dict[str, str]:
    """The headers of a file that browsers save under `name`, and never render."""
    return {
        **HEADERS,
        "Content-Security-Policy": "default-src 'none'; sandbox",
        "Content-Disposition": f"attachment; filename*=UTF-8''{quote(name, safe='')}",
        "Cache-Control": "no-store",
    }


def check_own_form(call: Call) -> None:
    """Raise Problem (cross-origin) unless a page of this console sent the form.

    web_pages.py has checked the value of Origin already. Every browser sends it with a POST.
    """
    if call.header("Origin") is None:
        raise Problem("cross-origin", "a form without the header Origin is refused", field="Origin")
