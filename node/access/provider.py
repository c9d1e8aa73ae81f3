"""The client of the OpenID provider: its endpoints, its keys, the exchange of codes, and UserInfo.

Only a background task fetches keys, so a provider that hangs delays nothing but tokens of unknown keys.
"""

from __future__ import annotations

import asyncio
import ssl
from base64 import b64encode
from contextlib import suppress
from typing import Any, TypeVar
from urllib.parse import quote_plus

import aiohttp
import msgspec
import structlog
from joserfc.errors import JoseError
from joserfc.jwk import ECKey, OKPKey, RSAKey

from node.config import Config, ConfigInvalid, is_provider_url
from node.problems import Problem
from stele.client.errors import Invalid
from stele.client.transport.proxies import reason_of, service_session
from stele.common.files import NotPrivate, read_private
from stele.common.sockets import outgoing_socket

REQUEST_TIMEOUT_S = 5.0
RESPONSE_SIZE_BYTES_MAX = 512 << 10
FETCH_PAUSE_S = 2.0
"""The least time between two fetches of the keys, however many unknown keys clients name."""

RETRY_S = 15.0
KEYS_MAX = 100
RSA_SIZE_BITS_MIN = 2048
WAITING_MAX = 128
"""The most requests that may wait while the OpenID provider's signing keys are fetched."""

EXCHANGES_MAX = 32
"""Requests for tokens or UserInfo that may run at the same time."""

_SECRET_SIZE_BYTES_MAX = 4096

_log = structlog.get_logger("node.access")

PublicKey = RSAKey | ECKey | OKPKey
_KEY_TYPES: dict[str, type[PublicKey]] = {"RSA": RSAKey, "EC": ECKey, "OKP": OKPKey}

T = TypeVar("T")


class ProviderFailed(Exception):
    """The provider gave no usable response."""


class _ClientRefused(ProviderFailed):
    """The provider does not accept the client's credentials, or the way they were sent."""


class Endpoints(msgspec.Struct, frozen=True):
    """The provider's metadata (OpenID Connect Discovery, section 3).

    A provider that only issues tokens to programs has no sign-in endpoints.
    """

    issuer: str
    jwks_uri: str
    authorization_endpoint: str = ""
    token_endpoint: str = ""
    userinfo_endpoint: str | None = None
    token_endpoint_auth_methods_supported: tuple[str, ...] = ()


class _KeySet(msgspec.Struct):
    keys: list[dict[str, Any]]


class Tokens(msgspec.Struct):
    """The response of the token endpoint."""

    id_token: str
    access_token: str | None = None


class _Error(msgspec.Struct):
    error: str


class Provider:
    """Caches the OpenID provider's endpoints and signing keys, which the task `run` refreshes.

    The constructor raises ConfigInvalid if the CA file or the client secret's file is unusable.
    """

    def __init__(self, config: Config) -> None:
        self._config = config
        self._tls = _tls(config)
        self._secret()
        self.endpoints: Endpoints | None = None
        self.keys: tuple[PublicKey, ...] = ()
        """The provider's signing keys. The tuple is replaced only when the keys change."""

        self._published: list[dict[str, Any]] | None = None
        self._failure: str | None = None
        self._session: aiohttp.ClientSession | None = None
        self._wanted = asyncio.Event()
        self._next_fetch = asyncio.Event()
        """Set when the next fetch of the signing keys ends. A fetch already in progress does not count."""

        self._waiting = 0
        self._exchanges = 0

    def alarms(self) -> list[str]:
        """An alarm while the keys cannot be fetched."""
        if self._failure is None:
            return []
        effect = "only tokens of the keys fetched before are accepted" if self.keys else "nobody can sign in"
        return [f"{self._failure}; {effect}. API tokens are not affected"]

    async def run(self) -> None:
        """Fetch the keys at intervals and on demand, as a background task."""
        if not self._config.oidc_issuer:
            return
        async with service_session(
            connector=aiohttp.TCPConnector(ssl=self._tls, force_close=True, socket_factory=outgoing_socket),
            timeout=aiohttp.ClientTimeout(total=REQUEST_TIMEOUT_S),
            cookie_jar=aiohttp.DummyCookieJar(),
            headers={"Accept": "application/json, application/jwk-set+json", "Accept-Encoding": "identity"},
            auto_decompress=False,
        ) as self._session:
            while True:
                self._wanted.clear()
                fetched, self._next_fetch = self._next_fetch, asyncio.Event()
                await self._refresh()
                fetched.set()
                if self._failure is not None:
                    self._next_fetch.set()  # Requests do not wait for a second failure.
                    self._next_fetch = asyncio.Event()
                await asyncio.sleep(FETCH_PAUSE_S)
                interval_s = self._config.oidc_refresh_interval_s
                if self._failure is not None:
                    interval_s = min(interval_s, RETRY_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(interval_s - FETCH_PAUSE_S):
                        await self._wanted.wait()

    async def fetch_again(self) -> None:
        """Request a new fetch of the provider's signing keys, and wait for it.

        Raises Problem (provider-unreachable, overloaded).
        """
        self._wanted.set()
        if self._failure is None:
            if self._waiting >= WAITING_MAX:
                raise Problem("overloaded", "too many requests wait for the keys of the sign-in provider")
            self._waiting += 1
            try:
                await self._next_fetch.wait()
            finally:
                self._waiting -= 1
        if self._failure is not None:
            raise Problem(
                "provider-unreachable",
                "this node cannot fetch the keys of the sign-in provider, and its alarms say why: retry, or "
                "use an API token",
            )

    async def _refresh(self) -> None:
        try:
            await self._fetch()
        except ProviderFailed as error:
            if self._failure != str(error):
                _log.warning("could not fetch the keys of the sign-in provider", reason=str(error))
            self._failure = str(error)
        else:
            if self._failure is not None:
                _log.info("the sign-in provider responds again")
            self._failure = None

    async def _fetch(self) -> None:
        """Fetch the provider's endpoints and signing keys. Raises ProviderFailed."""
        issuer = self._config.oidc_issuer
        found = await self._ask(f"{issuer.rstrip('/')}/.well-known/openid-configuration", Endpoints)
        if found.issuer != issuer:
            raise ProviderFailed(f"oidc_issuer is {issuer!r}, but the provider says {found.issuer[:255]!r}")
        for url in (found.jwks_uri, *filter(None, (found.authorization_endpoint, found.token_endpoint))):
            self._check_url(url)
        self.endpoints = found
        published = (await self._ask(found.jwks_uri, _KeySet)).keys
        if published != self._published:
            self._published = published
            self.keys = tuple(key for each in published[:KEYS_MAX] if (key := _signing_key(each)) is not None)
            _log.info("keys of the sign-in provider", key_ids=[each.kid for each in self.keys])
        if not self.keys:
            raise ProviderFailed(f"{found.jwks_uri} has no usable public key for signatures")

    def _check_url(self, url: str) -> None:
        """Raise ProviderFailed unless an endpoint uses https, or http on loopback as the issuer does.

        A provider on another host must not direct this node to its own loopback.
        """
        is_downgrade = url.startswith("http:") and not self._config.oidc_issuer.startswith("http:")
        if is_downgrade or not is_provider_url(url):
            raise ProviderFailed(f"the provider names {url[:255]!r}, which is not an https URL")

    async def exchange(self, code: str, verifier: str, redirect_uri: str) -> Tokens:
        """Exchange an authorization code for tokens, which are not verified yet.

        Raises ProviderFailed, and Problem (provider-unreachable, overloaded).
        """
        endpoints, client_id = await self.console_endpoints(), self._config.oidc_client_id
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "code_verifier": verifier,
            "redirect_uri": redirect_uri,
        }
        try:
            secret = self._secret()
        except ConfigInvalid as error:
            raise ProviderFailed(str(error)) from error
        url = endpoints.token_endpoint
        if secret is None:
            return await self._ask_for_person(url, Tokens, form | {"client_id": client_id})
        # The form comes first, because providers disagree on the escaping in the header. But the client may
        # be registered for the header only.
        methods = endpoints.token_endpoint_auth_methods_supported
        if "client_secret_post" in methods:
            try:
                credentials = {"client_id": client_id, "client_secret": secret}
                return await self._ask_for_person(url, Tokens, form | credentials)
            except _ClientRefused:
                if "client_secret_basic" not in methods:
                    raise
        pair = f"{quote_plus(client_id)}:{quote_plus(secret)}"  # RFC 6749, section 2.3.1.
        return await self._ask_for_person(url, Tokens, form, f"Basic {b64encode(pair.encode()).decode()}")

    async def user_info(self, access_token: str | None) -> dict[str, Any] | None:
        """The claims at the UserInfo endpoint; None if the provider has no such endpoint.

        Raises ProviderFailed, and Problem (provider-unreachable, overloaded).
        """
        url = (await self.console_endpoints()).userinfo_endpoint
        if not url:
            return None
        self._check_url(url)
        if not access_token:
            raise ProviderFailed("the provider issued no access token for UserInfo")
        return await self._ask_for_person(url, dict[str, Any], None, f"Bearer {access_token}")

    async def _ask_for_person(
        self, url: str, kind: type[T], form: dict[str, str] | None, authorization: str | None = None
    ) -> T:
        """Send the provider a request for a sign-in, and decode the response.

        Raises ProviderFailed, and Problem (overloaded) if too many such requests are running.
        """
        headers = {} if authorization is None else {"Authorization": authorization}
        if self._exchanges >= EXCHANGES_MAX:
            raise Problem("overloaded", "too many people are signing in at once")
        self._exchanges += 1
        try:
            return await self._ask(url, kind, form, headers)
        finally:
            self._exchanges -= 1

    async def console_endpoints(self) -> Endpoints:
        """The provider's endpoints, including the authorization and token URLs for sign-in by browser.

        Raises ProviderFailed and Problem (provider-unreachable, overloaded).
        """
        if self.endpoints is None:
            await self.fetch_again()
        found = self.endpoints
        if found is None or not found.authorization_endpoint or not found.token_endpoint:
            raise ProviderFailed("the provider names no authorization_endpoint or no token_endpoint")
        return found

    async def _ask(
        self,
        url: str,
        kind: type[T],
        form: dict[str, str] | None = None,
        headers: dict[str, str] | None = None,
    ) -> T:
        """GET a URL, or POST a form, and decode the response. Raises ProviderFailed."""
        if self._session is None or self._session.closed:
            raise ProviderFailed("this node is starting or stopping")
        body = bytearray()
        try:
            async with self._session.request(
                "GET" if form is None else "POST", url, data=form, headers=headers, allow_redirects=False
            ) as response:
                async for piece in response.content.iter_any():
                    body += piece
                    if len(body) > RESPONSE_SIZE_BYTES_MAX:
                        raise ProviderFailed(f"{url} sends more than {RESPONSE_SIZE_BYTES_MAX} bytes")
        except TimeoutError as error:
            raise ProviderFailed(f"{url} does not respond within {REQUEST_TIMEOUT_S:g} s") from error
        except (aiohttp.ClientError, OSError, ValueError, Invalid) as error:
            raise ProviderFailed(f"{url} cannot be reached: {reason_of(error)}") from error
        if response.status != 200:
            code = _error_code(body)
            failure = _ClientRefused if response.status == 401 or code == "invalid_client" else ProviderFailed
            raise failure(f"{url} responds with the status {response.status}{code and f' ({code!r})'}")
        try:
            return msgspec.json.decode(body, type=kind)
        except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
            raise ProviderFailed(f"the response of {url} cannot be read: {error}") from error

    def _secret(self) -> str | None:
        """The client secret, read for each use so that a new one needs no restart. Raises ConfigInvalid."""
        path = self._config.oidc_client_secret_file
        if path is None:
            return None
        try:
            secret = read_private(path, _SECRET_SIZE_BYTES_MAX).decode("utf-8-sig").strip()
        except NotPrivate as error:
            raise ConfigInvalid(f"oidc_client_secret_file: {error}") from error
        except UnicodeDecodeError:
            raise ConfigInvalid(f"oidc_client_secret_file: {path} is not UTF-8") from None
        if not secret:
            raise ConfigInvalid(f"oidc_client_secret_file: {path} is empty")
        return secret


def _tls(config: Config) -> ssl.SSLContext | bool:
    """A TLS context that trusts `oidc_ca_file`, or True for the default CAs. Raises ConfigInvalid."""
    if config.oidc_ca_file is None:
        return True
    try:
        return ssl.create_default_context(cafile=config.oidc_ca_file)
    except OSError as error:
        raise ConfigInvalid(f"oidc_ca_file: {config.oidc_ca_file}: {error.strerror or error}") from error


def _error_code(body: bytearray) -> str:
    """The error of OAuth in a response (RFC 6749, section 5.2); empty if there is none."""
    try:
        return msgspec.json.decode(body, type=_Error).error[:64]
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return ""


def _signing_key(published: dict[str, Any]) -> PublicKey | None:
    """A key of the provider; None unless it is a sound public key for signatures."""
    kind = _KEY_TYPES.get(str(published.get("kty")))
    if kind is None or published.get("use", "sig") != "sig" or "d" in published:
        return None
    try:
        # Six bits a character, checked first because joserfc only warns of short keys.
        if kind is RSAKey and 6 * len(published["n"]) < RSA_SIZE_BITS_MIN:
            raise ValueError(f"it has fewer than {RSA_SIZE_BITS_MIN} bits")
        return kind.import_key(published)
    except (JoseError, ValueError, TypeError, KeyError) as error:
        _log.warning("ignoring a key of the sign-in provider", key_id=published.get("kid"), reason=str(error))
        return None
