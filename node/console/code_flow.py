"""OpenID Connect's authorization code flow with PKCE (RFC 7636).

The browser keeps the secrets of an attempt in a cookie, so any node can complete it.
"""

from __future__ import annotations

import hmac
import secrets
from base64 import urlsafe_b64decode, urlsafe_b64encode
from hashlib import sha256
from urllib.parse import parse_qsl, urlencode

import msgspec
from aiohttp import web

from node import limits
from node.access.claims import TokenRefused
from node.access.people import People
from node.access.provider import Provider, ProviderFailed
from node.api.edge.route import Call
from node.config import Config
from node.console.pages import SIGN_IN
from node.problems import Problem

CALLBACK = f"{SIGN_IN}/callback"
ATTEMPT_VALID_S = 900

_COOKIE = "stele-sign-in"


class Attempt(msgspec.Struct, frozen=True, array_like=True):
    """A sign-in from the console at `origin`, which continues at the page `following`."""

    origin: str
    following: str
    state: str = msgspec.field(default_factory=secrets.token_urlsafe)
    nonce: str = msgspec.field(default_factory=secrets.token_urlsafe)
    verifier: str = msgspec.field(default_factory=secrets.token_urlsafe)

    def store(self, response: web.Response) -> None:
        response.set_cookie(
            _COOKIE,
            _encoded(msgspec.json.encode(self)),
            path=CALLBACK,
            max_age=ATTEMPT_VALID_S,
            httponly=True,
            samesite="Lax",  # The browser returns from the provider's site.
            secure=self.origin.startswith("https:"),
        )


def forget_attempt(response: web.Response) -> None:
    response.del_cookie(_COOKIE, path=CALLBACK, httponly=True, samesite="Lax")


async def authorization_url(config: Config, provider: Provider, attempt: Attempt) -> str:
    """The URL of the OpenID provider's sign-in page, to which the browser is sent. Raises Problem."""
    if not config.oidc_client_id:
        raise Problem("unsupported", "this node has no company sign-in: it lacks the setting oidc_client_id")
    try:
        endpoint = (await provider.console_endpoints()).authorization_endpoint
    except ProviderFailed as error:
        raise Problem("provider-unreachable", str(error)) from error
    parameters = {
        "response_type": "code",
        "client_id": config.oidc_client_id,
        "redirect_uri": attempt.origin + CALLBACK,
        "scope": config.oidc_scopes,
        "state": attempt.state,
        "nonce": attempt.nonce,
        "code_challenge": _encoded(sha256(attempt.verifier.encode()).digest()),
        "code_challenge_method": "S256",
    }
    return f"{endpoint}{'&' if '?' in endpoint else '?'}{urlencode(parameters)}"


def returned(call: Call, config: Config, query: str) -> tuple[Attempt, dict[str, str]]:
    """Check the redirect back from the OpenID provider. Raises Problem (unauthenticated).

    Returns (the sign-in attempt stored in the browser's cookie, the redirect's query parameters).
    """
    unknown = Problem("unauthenticated", "this sign-in did not begin here, or took too long: sign in again")
    try:
        response = dict(parse_qsl(query, max_num_fields=limits.CONSOLE_FIELDS_MAX))
        stored = urlsafe_b64decode(call.request.full.cookies.get(_COOKIE, "") + "==")
        attempt = msgspec.json.decode(stored, type=Attempt)
        is_same = hmac.compare_digest(attempt.state.encode(), response.get("state", "").encode())
    except ValueError as error:
        raise unknown from error
    # The parameter iss is RFC 9207's.
    if (
        not is_same
        or not config.oidc_client_id
        or response.get("iss", config.oidc_issuer) != config.oidc_issuer
    ):
        raise unknown
    return attempt, response


async def session(provider: Provider, people: People, attempt: Attempt, response: dict[str, str]) -> str:
    """Exchange the response's code for the token of a session. Raises Problem."""
    if "code" not in response:
        reason = response.get("error_description") or response.get("error", "it sent no code")
        raise Problem("unauthenticated", f"the provider refused the sign-in: {reason[:500]}")
    try:
        tokens = await provider.exchange(response["code"], attempt.verifier, attempt.origin + CALLBACK)
        return await people.begin_session(tokens, attempt.nonce)
    except ProviderFailed as error:
        raise Problem("provider-unreachable", f"the sign-in failed at the provider: {error}") from error
    except TokenRefused as error:
        raise Problem("unauthenticated", f"the sign-in token {error}") from error


def _encoded(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")
