"""The start of a connection: TLS, start-up parameters, and the token."""

from __future__ import annotations

import re
import ssl
import time
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from urllib.parse import quote

from pygwire import messages as pg

from stele.client import Client, Forbidden, Invalid, Ledger, NotFound, SteleError, Unauthenticated
from stele.client.errors import FOREIGN_SLUG_PREFIX
from stele.gateway.channel import Channel
from stele.gateway.errors import NOT_SUPPORTED, PROTOCOL_VIOLATION, SYNTAX_ERROR, Fatal
from stele.gateway.limits import LOGIN_MESSAGE_SIZE_BYTES_MAX
from stele.gateway.messages import Fields, startup_parameters
from stele.gateway.settings import Settings
from stele.wire.postgres import USER_HEADER

ClientOf = Callable[[str | None, Mapping[str, str]], Client]
"""Makes a client with a token and headers."""

_CANCEL, _SSL, _GSS = 80877102, 80877103, 80877104
_VERSION = 3 << 16
_ACCESS_CONTROL_KNOWN_S = 60.0
"""How long to remember that the cluster requires a token.

Finding out takes a request without a token, which nodes count as a denial.
"""
_OPTION = re.compile(r"(?:[^\s\\]|\\.)+", re.DOTALL)


async def negotiate(channel: Channel, tls: ssl.SSLContext | None) -> dict[str, str] | bytes:
    """The start-up parameters, or the key of a CancelRequest. Raises Refusal."""
    offers = {_SSL, _GSS}
    while True:
        content = await channel.receive_startup()
        code = Fields(content).integer(4)
        if code == _CANCEL:
            return content[4:]
        if code not in offers:
            break
        offers.remove(code)
        if code == _SSL and tls is not None:
            await channel.encrypt(tls)
        else:
            channel.send_bytes(b"N")
            await channel.flush()
    if code >> 16 != _VERSION >> 16:
        raise Fatal(NOT_SUPPORTED, f"unsupported frontend protocol {code >> 16}.{code & 0xFFFF}; use 3.0")
    parameters = startup_parameters(content[4:])
    extensions = [name for name in parameters if name.startswith("_pq_.")]
    if extensions or code != _VERSION:
        channel.send(pg.NegotiateProtocolVersion(_VERSION, extensions))
    if not parameters.get("user"):
        raise Fatal("28000", "no user name specified in startup packet")
    return {name: value for name, value in parameters.items() if name not in extensions}


class Logins:
    """Makes a client for each connection. Methods raise Refusal and SteleError."""

    def __init__(self, client_of: ClientOf) -> None:
        self._client_of = client_of
        self._needs_token_until_s = 0.0

    async def needs_token(self) -> bool:
        if time.monotonic() < self._needs_token_until_s:
            return True
        try:
            async with self._client_of(None, {}) as client:
                return (await client.whoami()).access_control
        except Unauthenticated:
            self._needs_token_until_s = time.monotonic() + _ACCESS_CONTROL_KNOWN_S
            return True

    async def open(
        self, parameters: Mapping[str, str], token: str | None, stack: AsyncExitStack
    ) -> tuple[Ledger, str]:
        """Authenticate, and return the ledger and the user name. With a token, the user is its principal."""
        user, name = parameters["user"], parameters.get("database") or parameters["user"]
        headers = {USER_HEADER: quote(user)} if token is None else {}
        try:
            client = await stack.enter_async_context(self._client_of(token, headers))
            found = None if token is None else await client.whoami()
        except (Invalid, Unauthenticated) as error:
            if _is_proxy_failure(error):
                raise
            # Without the user's name, which may be a misplaced token.
            raise Fatal("28P01", f"password authentication failed: {error}") from None
        try:
            ledger = client.ledger(name)
            await ledger.info()
        except (Invalid, NotFound) as error:
            if _is_proxy_failure(error):
                raise
            raise Fatal("3D000", f'database "{name}" does not exist', H="Name a ledger.") from None
        except Forbidden:
            if found is None or all(each.ledger != name for each in found.grants):
                raise
        return ledger, user if found is None else found.principal


def _is_proxy_failure(error: SteleError) -> bool:
    """Whether the error came from a proxy, and so says nothing about the token or the ledger.

    A proxy's 401 does not count, because it is about the token.
    """
    return isinstance(error, Invalid) and (error.slug or "").startswith(FOREIGN_SLUG_PREFIX)


async def ask_password(channel: Channel) -> str:
    """Request the password in clear text, because nodes need the token itself. Raises Refusal."""
    channel.send(pg.AuthenticationCleartextPassword())
    await channel.flush()
    kind, content = await channel.receive(LOGIN_MESSAGE_SIZE_BYTES_MAX)
    if kind != "p":
        raise Fatal(PROTOCOL_VIOLATION, f"expected password response, got message type {ord(kind)}")
    return Fields(content).text()


def apply_parameters(parameters: Mapping[str, str], settings: Settings) -> None:
    """Apply the start-up parameters as the connection's initial settings. Raises Refusal."""
    for name, value in _options(parameters.get("options", "")):
        settings.set(name, value)
    for name, value in parameters.items():
        if name not in ("user", "database", "options"):
            settings.set(name, value)
    settings.end_startup()


def _options(text: str) -> list[tuple[str, str]]:
    """The settings of `-c name=value` and `--name=value`."""
    arguments = iter([re.sub(r"\\(.)", r"\1", each) for each in _OPTION.findall(text)])
    found = []
    for each in arguments:
        name, equals, value = (next(arguments, "") if each == "-c" else each[2:]).partition("=")
        if not (equals and each.startswith(("-c", "--"))):
            raise Fatal(SYNTAX_ERROR, "invalid start-up options: use -c name=value")
        found.append((name.replace("-", "_"), value))
    return found
