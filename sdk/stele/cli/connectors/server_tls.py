"""The certificate of a gateway or receiver, which is renewed without a restart."""

from __future__ import annotations

import ssl
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from prometheus_client import CollectorRegistry, Gauge

from stele.cli.process.exits import InputError
from stele.key_files.pem import openssl_file
from stele.key_files.reloaded import Reloaded


class _Loaded(NamedTuple):
    context: ssl.SSLContext
    certificate: x509.Certificate

    @property
    def is_valid(self) -> bool:
        return (
            self.certificate.not_valid_before_utc <= datetime.now(UTC) < self.certificate.not_valid_after_utc
        )


class ServerTls:
    """A server's TLS `context` that reloads its certificate when the files change.

    Unusable new files are ignored. The constructor raises InputError.
    """

    def __init__(self, certificate_file: Path, key_file: Path | None, protocol: str) -> None:
        files = certificate_file, key_file or certificate_file
        watched = files if all(each.is_file() for each in files) else ()  # A pipe can only be read once.
        self._loaded = Reloaded(watched, partial(_load, *files, protocol), _check_dates, invalid=InputError)
        self.context = self._loaded.current().context
        self.context.sni_callback = self._choose  # OpenSSL also calls it for a client that names no server.

    def _choose(self, connection: ssl.SSLSocket | ssl.SSLObject, _name: str | None, _first: object) -> None:
        connection.context = self._loaded.current().context

    def export_expiry(self, registry: CollectorRegistry, use: str) -> None:
        text = "When the certificate in use expires, in seconds since 1970."
        gauge = Gauge("stele_certificate_expiry_timestamp_seconds", text, ["use"], registry=registry)
        gauge.labels(use).set_function(
            lambda: self._loaded.current().certificate.not_valid_after_utc.timestamp()
        )


def _load(certificate_file: Path, key_file: Path, protocol: str) -> _Loaded:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols([protocol])
    try:
        with openssl_file(certificate_file) as certificate, openssl_file(key_file) as key:
            # An empty password, because OpenSSL would prompt for that of an encrypted key.
            context.load_cert_chain(certificate, key, password="")
            return _Loaded(context, x509.load_pem_x509_certificate(certificate.read_bytes()))
    except (OSError, ValueError) as error:
        raise InputError(
            f"{certificate_file} is not a PEM certificate with an unencrypted private key: {error}"
        ) from error


def _check_dates(new: _Loaded, current: _Loaded) -> None:
    if current.is_valid and not new.is_valid:
        raise InputError("the new certificate has expired, or is not valid yet")
