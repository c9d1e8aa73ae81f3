"""Sign-in with an API token or at the company's provider, and sign-out."""

from __future__ import annotations

from urllib.parse import parse_qsl

from aiohttp import web

from node import limits
from node.access.people import People
from node.access.provider import Provider
from node.api.edge.bodies import Bodies
from node.api.edge.parameters import Query, RawQuery
from node.api.edge.route import Call, Routes
from node.config import Config
from node.console import code_flow
from node.console.cookies import TOKEN_LENGTH_MAX, store_token, stored_token
from node.console.own_api import OwnApi, Refused
from node.console.pages import FORM, HTML, ROOT, SIGN_IN, check_own_form, page, redirect, render
from node.problems import Problem
from stele.wire.problem_rules import EXPIRED_RULE

ROUTES = Routes("console", ROOT)

_FOLLOWING_LENGTH_MAX = 2_000
"""The longest URL to return to after sign-in. It must fit into the sign-in cookie."""
_NOT_ACCEPTED = "This token is incomplete, revoked, or from another cluster."


class SignInQuery(Query, kw_only=True, frozen=True):
    next: str = ROOT


@ROUTES("GET", "/sign-in", "A page.", permission="public", content=HTML)
@page
async def show_sign_in(call: Call, query: SignInQuery, config: Config) -> web.Response:
    """Show the sign-in page."""
    has_ended = stored_token(call) and call.raw_path != SIGN_IN
    reason = Problem("unauthenticated", "Your session has ended. Sign in to continue.") if has_ended else None
    return _sign_in_page(config, _own_page(query.next), refused=reason)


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
async def sign_in(call: Call, api: OwnApi, bodies: Bodies, config: Config) -> web.Response:
    """Check an API token, and store it in a cookie."""
    check_own_form(call)
    form = await read_form(call, bodies)
    token, following = form.get("token", "").strip(), _own_page(form.get("next", ROOT))
    try:
        if not token.isascii() or not token.isprintable() or " " in token:
            raise Problem("unauthenticated", "this is not an API token")
        _check_length(token)
        await api.check_token(call, token)
    except Refused as refused:
        # The API's own text is for programs, and names an HTTP header.
        is_unknown = refused.slug == "unauthenticated" and refused.problem.rule != EXPIRED_RULE
        shown = Problem("unauthenticated", _NOT_ACCEPTED) if is_unknown else refused
        return _sign_in_page(config, following, 401, shown)
    except Problem as refused:
        return _sign_in_page(config, following, 401, refused)
    answer = redirect(following)
    store_token(answer, token, call.header("Origin") or "")
    return answer


@ROUTES(
    "POST",
    "/sign-in/company",
    "A page that leads to the provider.",
    permission="public",
    content=HTML,
    body=FORM,
    body_size_bytes_max=limits.CONSOLE_FORM_SIZE_BYTES_MAX,
)
@page
async def begin_company_sign_in(
    call: Call, bodies: Bodies, config: Config, provider: Provider
) -> web.Response:
    """Begin single sign-on: send the browser to the company's OpenID provider."""
    check_own_form(call)
    following = _own_page((await read_form(call, bodies)).get("next", ROOT))
    is_short = len(following) <= _FOLLOWING_LENGTH_MAX
    attempt = code_flow.Attempt(call.header("Origin") or "", following if is_short else ROOT)
    try:
        answer = _continue_at(await code_flow.authorization_url(config, provider, attempt))
    except Problem as refused:
        return _sign_in_page(config, following, refused.status, refused)
    attempt.store(answer)
    return answer


@ROUTES("GET", "/sign-in/callback", "A page that leads into the console.", permission="public", content=HTML)
@page
async def end_company_sign_in(
    call: Call, query: RawQuery, config: Config, provider: Provider, people: People
) -> web.Response:
    """Begin the session of a browser that returns from the provider, and store it in cookies."""
    try:
        attempt, response = code_flow.returned(call, config, query.text)
    except Problem as refused:  # Any site can link here, which must not end an attempt in another tab.
        return _sign_in_page(config, ROOT, refused.status, refused)
    following = _own_page(attempt.following)
    try:
        token = await code_flow.session(provider, people, attempt, response)
        _check_length(token)
    except Problem as refused:
        answer = _sign_in_page(config, following, refused.status, refused)
    else:
        answer = _continue_at(following)
        store_token(answer, token, attempt.origin)
    code_flow.forget_attempt(answer)
    return answer


@ROUTES("POST", "/sign-out", {303: "Signed out."}, permission="public", content=HTML, body=FORM)
@page
async def sign_out(call: Call) -> web.Response:
    """Delete the browser's token."""
    check_own_form(call)
    answer = redirect(SIGN_IN)
    store_token(answer, "", call.header("Origin") or "")
    return answer


async def read_form(call: Call, bodies: Bodies) -> dict[str, str]:
    """Read the fields of a form. Raises Problem."""
    body = await bodies.read(call)
    try:
        fields = parse_qsl(body.decode(), keep_blank_values=True, max_num_fields=limits.CONSOLE_FIELDS_MAX)
    except ValueError as error:
        raise Problem("invalid-parameter", f"the form cannot be read: {error}") from error
    return dict(fields)


def _sign_in_page(
    config: Config, following: str, status: int = 200, refused: Refused | Problem | None = None
) -> web.Response:
    has_provider = bool(config.oidc_client_id)
    return render("sign_in.html", status, following=following, refused=refused, has_provider=has_provider)


def _continue_at(url: str) -> web.Response:
    """Render a page that sends the browser to `url` with a Refresh header.

    A redirect would not work: forms may not lead to other sites, and a redirect that began at the identity
    provider carries no SameSite=Strict cookies.
    """
    answer = render("continue.html", url=url)
    answer.headers["Refresh"] = f"0; url={url}"
    return answer


def _check_length(token: str) -> None:
    if len(token) > TOKEN_LENGTH_MAX:
        raise Problem(
            "unauthenticated",
            f"the token has {len(token)} characters, and the console can keep {TOKEN_LENGTH_MAX}: let the "
            "provider list only the groups that Stele needs",
        )


def _own_page(path: str) -> str:
    """Return the path if it belongs to the console, else the start page.

    A link to the sign-in page may contain any path.
    """
    is_own = path == ROOT or path.startswith((f"{ROOT}/", f"{ROOT}?"))
    return path if is_own and path.isascii() and path.isprintable() else ROOT
