"""Mutual TLS between members: its contexts, and the member a certificate names.

A member's identity is a URI in its certificate's subject alternative name, `urn:stele:<cluster>:node:<id>`
(docs/internals/consensus.md). TLS proves that the other end holds a key that the cluster's
authority certified; links.py compares the name in the certificate with the membership.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from consensus.errors import CredentialsInvalid, CredentialsOutOfDate, IdentityRefused
from consensus.wire.credentials import load_authority, load_certificate
from stele.key_files.reloaded import Reloaded

_PREFIX = "urn:stele:"
_OUT_OF_DATE = (9, 10)
"""OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED."""
_HANDSHAKE_FLIGHTS = 3
"""Of TLS 1.3 (RFC 8446, section 2): ClientHello; ServerHello to Finished; certificate to Finished."""


def member_uri(cluster: str, node_id: str) -> str:
    """The identity of a member; unique, because names have no colon (node/config.py)."""
    return f"{_PREFIX}{cluster}:node:{node_id}"


def certified_uri(transport: asyncio.BaseTransport) -> str:
    """The member that the other end's verified certificate names.

    Raises IdentityRefused when there is no such certificate, or when it does not name exactly one.
    """
    return _only_member_uri(transport.get_extra_info("peercert") or {})


def _only_member_uri(certificate: Mapping[str, Any]) -> str:
    """The member URI in a certificate from `ssl.SSLSocket.getpeercert`.

    Raises IdentityRefused unless there is exactly one.
    """
    names = certificate.get("subjectAltName", ())
    uris = [value for kind, value in names if kind == "URI" and value.startswith(_PREFIX)]
    if len(uris) != 1:
        raise IdentityRefused(f"its certificate names {len(uris)} members, not one")
    return str(uris[0])


@dataclass(frozen=True, slots=True)
class CredentialFiles:
    """PEM files of one member. `authority` may hold several certificates while an authority is replaced."""

    authority: Path
    certificate: Path
    key: Path


@dataclass(frozen=True, slots=True)
class _Contexts:
    server: ssl.SSLContext
    client: ssl.SSLContext
    not_after_s: float


class MutualTls:
    """The TLS contexts of one member. New connections use the current contents of the files.

    Raises CredentialsInvalid when the files cannot be used to begin with.
    """

    def __init__(self, files: CredentialFiles, *, cluster: str, node_id: str) -> None:
        self._contexts = Reloaded(
            (files.certificate, files.key, files.authority),
            partial(_load, files, member_uri(cluster, node_id)),
            invalid=CredentialsInvalid,
        )

    def server_context(self) -> ssl.SSLContext:
        return self._contexts.current().server

    def client_context(self) -> ssl.SSLContext:
        return self._contexts.current().client

    @property
    def not_after_s(self) -> float:
        """When this member's certificate or its last authority expires, in seconds since 1970."""
        return self._contexts.current().not_after_s

    @property
    def refused(self) -> str:
        """Why the TLS certificate and key files now on disk were rejected; empty if they are in use."""
        return self._contexts.refused


def _load(files: CredentialFiles, own_uri: str) -> _Contexts:
    server = _context(ssl.PROTOCOL_TLS_SERVER, files)
    # Without tickets, no session is resumed: every connection verifies the current certificate.
    server.num_tickets = 0
    client = _context(ssl.PROTOCOL_TLS_CLIENT, files)
    certificate = _try_out(server, client, files)
    try:
        found_uri = _only_member_uri(certificate)
    except IdentityRefused as error:
        raise CredentialsInvalid(f"{files.certificate}: {error}") from error
    if found_uri != own_uri:
        raise CredentialsInvalid(f"{files.certificate} is the certificate of {found_uri}, not of {own_uri}")
    own_s = ssl.cert_time_to_seconds(certificate["notAfter"])
    authorities_s = [ssl.cert_time_to_seconds(str(each["notAfter"])) for each in client.get_ca_certs()]
    return _Contexts(server, client, min(own_s, max(authorities_s, default=own_s)))


def _context(protocol: int, files: CredentialFiles) -> ssl.SSLContext:
    """TLS 1.3 only (RFC 8446), a certificate from both sides, and no authority but the cluster's."""
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # A member is named by a URI, not by the host it runs on.
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    load_certificate(context, files.certificate, files.key)
    load_authority(context, files.authority)
    return context


def _try_out(server: ssl.SSLContext, client: ssl.SSLContext, files: CredentialFiles) -> dict[str, Any]:
    """Tests the files with a handshake in memory, as other members would.

    Returns this member's certificate. Raises CredentialsInvalid, or CredentialsOutOfDate for its dates.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client_end = client.wrap_bio(to_client, to_server)
    server_end = server.wrap_bio(to_server, to_client, server_side=True)
    try:
        for _ in range(_HANDSHAKE_FLIGHTS):
            for end in (client_end, server_end):
                with contextlib.suppress(ssl.SSLWantReadError):
                    end.do_handshake()
        certificate = client_end.getpeercert()
    except (ssl.SSLError, ValueError) as error:  # ValueError: the handshake is not done.
        said = getattr(error, "verify_message", None) or getattr(error, "reason", None) or "no handshake"
        out_of_date = getattr(error, "verify_code", None) in _OUT_OF_DATE
        kind = CredentialsOutOfDate if out_of_date else CredentialsInvalid
        raise kind(f"{files.certificate} does not verify against {files.authority}: {said}") from error
    return certificate or {}
