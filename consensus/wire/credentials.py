"""Load certificates and private keys from PEM files."""

from __future__ import annotations

import ssl
from pathlib import Path

from cryptography import x509

from consensus.errors import CredentialsInvalid
from stele.common.files import NotPrivate, read_private
from stele.common.text import NotText
from stele.key_files.pem import openssl_file, plain_pem

_KEY_FILE_SIZE_BYTES_MAX = 64 << 10


def load_certificate(context: ssl.SSLContext, certificate: Path, key: Path) -> None:
    """Use this certificate in the context. Raises CredentialsInvalid."""
    try:
        read_private(key, _KEY_FILE_SIZE_BYTES_MAX)
    except NotPrivate as error:
        raise CredentialsInvalid(str(error)) from error
    _check_file(certificate)
    try:
        with openssl_file(certificate) as readable, openssl_file(key) as readable_key:
            context.load_cert_chain(readable, readable_key, password=_refuse_password)
    except (OSError, NotText) as error:  # ssl.SSLError is an OSError.
        raise CredentialsInvalid(
            f"{certificate} and {key} are not a PEM certificate and its private key"
        ) from error


def load_authority(context: ssl.SSLContext, authority: Path) -> None:
    """Trust this authority's certificates in the context. Raises CredentialsInvalid."""
    _check_file(authority)
    try:
        with openssl_file(authority) as readable:
            context.load_verify_locations(readable)
    except (OSError, NotText) as error:
        raise CredentialsInvalid(f"{authority} holds no PEM certificate that can be read") from error


def read_certificate(path: Path) -> x509.Certificate:
    """The first certificate of a file. Raises CredentialsInvalid."""
    try:
        return x509.load_pem_x509_certificate(plain_pem(path.read_bytes()))
    except (OSError, ValueError) as error:
        raise CredentialsInvalid(f"{path} holds no PEM certificate that can be read") from error


def _check_file(path: Path) -> None:
    """Say why a file cannot be read; OpenSSL does not. Raises CredentialsInvalid."""
    if not path.is_file():
        raise CredentialsInvalid(f"{path} is not a file")
    try:
        path.open("rb").close()
    except OSError as error:
        raise CredentialsInvalid(f"{path} cannot be read: {error.strerror or error}") from error


def _refuse_password() -> str:
    """Called for an encrypted key; OpenSSL would otherwise prompt on the terminal."""
    raise CredentialsInvalid("the private key is encrypted; a node needs one without a passphrase")
