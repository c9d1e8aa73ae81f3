"""TLS of the HTTP API: certificates of this node, other nodes and clients.

A client certificate names its principal by a URI in its subject alternative name,
`urn:stele:<cluster>:principal:<name>`.
"""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache, partial
from pathlib import Path
from time import time
from typing import Any
from urllib.parse import urlsplit

from consensus.errors import CredentialsInvalid, CredentialsOutOfDate
from consensus.wire.credentials import load_authority, load_certificate, read_certificate
from node.config import Config
from stele.key_files.reloaded import Reloaded

_CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"
"""Cipher suites for TLS 1.2 with forward secrecy and authenticated encryption, which TLS 1.3 always has (RFC
9325, section 4.2)."""


_EXPIRED = (9, 10)
"""OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED."""


@dataclass(frozen=True)
class _Period:
    """When a certificate is valid, in seconds since 1970."""

    not_before_s: float
    not_after_s: float

    def __contains__(self, at_s: float) -> bool:
        return self.not_before_s <= at_s < self.not_after_s

    def __str__(self) -> str:
        first, last = (datetime.fromtimestamp(each, UTC) for each in (self.not_before_s, self.not_after_s))
        return f"{first:%Y-%m-%d %H:%M} to {last:%Y-%m-%d %H:%M} UTC"


@dataclass(frozen=True)
class _Contexts:
    """The TLS contexts, and the validity periods of this node's certificate and the CAs, by file."""

    server: ssl.SSLContext
    client: ssl.SSLContext
    periods: dict[Path, list[_Period]]

    def is_valid(self, path: Path) -> bool:
        now_s = time()
        return any(now_s in each for each in self.periods[path])


class HttpTls:
    """TLS contexts for server and client, reloaded when a file changes.

    A certificate or authority that has expired or is not valid yet does not replace a valid one. Raises
    CredentialsInvalid when the files cannot be used at the start.
    """

    def __init__(
        self,
        certificate: Path,
        key: Path,
        authority: Path | None,
        client_authority: Path | None,
        host: str | None = None,
    ) -> None:
        """Load the certificates and the key.

        The node's certificate must be valid for `host`, the name by which other nodes reach this node.
        """
        self._contexts = Reloaded(
            [each for each in (certificate, key, authority, client_authority) if each is not None],
            partial(_load, certificate, key, authority, client_authority, host),
            _check_dates,
            invalid=CredentialsInvalid,
        )

    def server_context(self) -> ssl.SSLContext:
        return self._contexts.current().server

    def client_context(self) -> ssl.SSLContext:
        """The context for requests to other nodes."""
        return self._contexts.current().client

    @property
    def not_after_s(self) -> float:
        """When the first certificate file expires, in seconds since 1970.

        A file with several certificates, such as a CA bundle, expires with its longest-lived certificate.
        """
        files = self._contexts.current().periods.values()
        return min(max(each.not_after_s for each in periods) for periods in files if periods)

    @property
    def refused(self) -> str:
        """Why the changed certificate files were not reloaded; empty if they are in use."""
        return self._contexts.refused


def http_tls(config: Config) -> HttpTls | None:
    """The TLS of a node's settings; None for plain HTTP. Raises CredentialsInvalid."""
    if config.http_certificate_file is None or config.http_key_file is None:
        return None
    own = next((each for each in config.peers if each.id == config.node_id), None)
    return HttpTls(
        config.http_certificate_file,
        config.http_key_file,
        config.http_ca_file,
        config.http_client_ca_file,
        None if own is None or not config.other_peers else urlsplit(own.http_url).hostname,
    )


def _load(
    certificate: Path, key: Path, authority: Path | None, client_authority: Path | None, host: str | None
) -> _Contexts:
    server = _server_context(certificate, key, client_authority)
    client = _client_context(authority)
    if host is not None:
        _check_trusted(server, client, host, certificate)
    own = read_certificate(certificate)
    periods = {
        certificate: [_Period(own.not_valid_before_utc.timestamp(), own.not_valid_after_utc.timestamp())]
    }
    for path, context in ((authority, client), (client_authority, server)):
        if path is not None:
            periods[path] = [
                _Period(*(ssl.cert_time_to_seconds(str(each[name])) for name in ("notBefore", "notAfter")))
                for each in context.get_ca_certs()
            ]
    return _Contexts(server, client, periods)


def _check_dates(new: _Contexts, current: _Contexts) -> None:
    """Raise CredentialsOutOfDate if a file is out of date and would replace a valid one."""
    for path, periods in new.periods.items():
        if current.is_valid(path) and not new.is_valid(path):
            when = ", ".join(map(str, periods)) or "never: it has no authority's certificate"
            raise CredentialsOutOfDate(f"{path} is not valid now, but {when}")


def _check_trusted(server: ssl.SSLContext, client: ssl.SSLContext, host: str, certificate: Path) -> None:
    """Do a handshake in memory, as another node would. Raises CredentialsInvalid.

    An expired certificate is accepted: the node can still replicate, and raises an alarm.
    """
    to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = (
        client.wrap_bio(to_client, to_server, server_hostname=host),
        server.wrap_bio(to_server, to_client, server_side=True),
    )
    try:
        for end in ends * 2:  # Two rounds complete a handshake of TLS 1.3.
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLCertVerificationError as error:
        if error.verify_code not in _EXPIRED:
            raise CredentialsInvalid(
                f"{certificate} would be refused by the other nodes, which reach this one at {host}: "
                f"{error.verify_message}. It must name that host (steled certificates renew --hosts), be for "
                "servers, and be certified by http_ca_file"
            ) from error


def _server_context(certificate: Path, key: Path, client_authority: Path | None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(_CIPHERS)
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    # Without tickets, no session is resumed, so every connection verifies the client's certificate.
    context.num_tickets = 0
    load_certificate(context, certificate, key)
    if client_authority is not None:
        load_authority(context, client_authority)
        context.verify_mode = ssl.CERT_OPTIONAL
    return context


def _client_context(authority: Path | None) -> ssl.SSLContext:
    """The client context, by default with this machine's authorities."""
    if authority is None:
        return ssl.create_default_context()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    load_authority(context, authority)
    return context


_expires_s = lru_cache(maxsize=1024)(ssl.cert_time_to_seconds)


def principal_uri(cluster: str, principal: str) -> str:
    """The URI that names a principal in a client certificate."""
    return f"urn:stele:{cluster}:principal:{principal}"


def expiry_s(certificate: Mapping[str, Any]) -> float:
    """When a client certificate expires, in seconds since the epoch."""
    return _expires_s(certificate["notAfter"])


def certified_principal(
    certificate: Mapping[str, Any], cluster: str, *, may_be_expired: bool = False
) -> str | None:
    """The principal that a verified client certificate names, in the format of ssl.SSLSocket.getpeercert.

    Returns None if the certificate does not name exactly one principal of this cluster. Without
    `may_be_expired`, also returns None if it has expired since the connection was made.
    """
    if time() >= expiry_s(certificate) and not may_be_expired:
        return None
    prefix = principal_uri(cluster, "")
    names = certificate.get("subjectAltName", ())
    found = [value for kind, value in names if kind == "URI" and value.startswith(prefix)]
    return found[0].removeprefix(prefix) if len(found) == 1 else None
