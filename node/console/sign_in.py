"""Sign-in with an API token, which is stored in a cookie that scripts cannot read."""

from __future__ import annotations

from urllib.parse import parse_qsl

from aiohttp import web

from node import limits
from node.api.edge.bodies import Bodies
from node.api.edge.parameters import Query
from node.api.edge.route import Call, Routes
from node.console.own_api import COOKIE, OwnApi, Refused
from node.console.pages import FORM, HTML, ROOT, SIGN_IN, check_own_form, page, redirect, render
from node.problems import Problem

ROUTES = Routes("console", ROOT)


class SignInQuery(Query, kw_only=True, frozen=True):
    next: str = ROOT


@ROUTES("GET", "/sign-in", "A page.", permission="public", content=HTML)
@page
async def show_sign_in(call: Call, query: SignInQuery) -> web.Response:
    """Show the sign-in page."""
    return render("sign_in.html", following=_own_page(query.next), refused=None)


@ROUTES(
    "POST",
    "/sign-in",
    {303: "Signed in."},
    permission="public",
    content=HTML,
    body=FORM,
    body_size_bytes_max=limits.CONSOLE_FORM_SIZE_BYTES_MAX,
)
@page
async def sign_in(call: Call, api: OwnApi, bodies: Bodies) -> web.Response:
    """Check an API token, and store it in a cookie."""
    check_own_form(call)
    form = await read_form(call, bodies)
    token, following = form.get("token", "").strip(), _own_page(form.get("next", ROOT))
    try:
        if not token.isascii() or not token.isprintable() or " " in token:
            raise Problem("unauthenticated", "this is not an API token")
        await api.check_token(call, token)
    except (Refused, Problem) as refused:
        return render("sign_in.html", 401, following=following, refused=refused)
    answer = redirect(following)
    answer.set_cookie(
        COOKIE,
        token,
        path=ROOT,
        httponly=True,
        samesite="Strict",
        # By the browser's URL, because TLS may end at a proxy.
        secure=(call.header("Origin") or "").startswith("https:"),
    )
    return answer


@ROUTES("POST", "/sign-out", {303: "Signed out."}, permission="public", content=HTML, body=FORM)
@page
async def sign_out(call: Call) -> web.Response:
    """Delete the browser's cookie."""
    check_own_form(call)
    answer = redirect(SIGN_IN)
    answer.del_cookie(COOKIE, path=ROOT, httponly=True, samesite="Strict")
    return answer


async def read_form(call: Call, bodies: Bodies) -> dict[str, str]:
    """Read the fields of a form. Raises Problem."""
    body = await bodies.read(call)
    try:
        fields = parse_qsl(body.decode(), keep_blank_values=True, max_num_fields=limits.CONSOLE_FIELDS_MAX)
    except ValueError as error:
        raise Problem("invalid-parameter", f"the form cannot be read: {error}") from error
    return dict(fields)


def _own_page(path: str) -> str:
    """Return the path if it belongs to the console, else the start page.

    A link to the sign-in page may contain any path.
    """
    is_own = path == ROOT or path.startswith((f"{ROOT}/", f"{ROOT}?"))
    return path if is_own and path.isascii() and path.isprintable() else ROOT
