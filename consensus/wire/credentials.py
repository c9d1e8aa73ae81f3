"""Load certificates and private keys from PEM files, and reload them on change."""

from __future__ import annotations

import logging
import math
import ssl
from collections.abc import Callable, Sequence
from pathlib import Path
from time import monotonic
from typing import Generic, TypeVar

from cryptography import x509

from consensus.errors import CredentialsInvalid
from stele.common.files import NotPrivate, read_private
from stele.common.text import NotText
from stele.key_files.pem import openssl_file, plain_pem

logger = logging.getLogger(__name__)

_KEY_FILE_SIZE_BYTES_MAX = 64 << 10
REFUSED_AGAIN_S = 60.0
"""How often refused files are tried again."""

Made = TypeVar("Made")

_Fingerprint = tuple[tuple[int, int, int], ...]


def _admit(_new: object, _current: object) -> None:
    """Accept all files that `load` accepts."""


class Reloaded(Generic[Made]):
    """The result of `load`, reloaded when one of its files has changed.

    If changed files cannot be used, this is logged once and the previous result stays in use: while an
    operator replaces key and certificate one after the other, they do not match. Raises CredentialsInvalid
    when the files cannot be used at first.
    """

    def __init__(
        self, files: Sequence[Path], load: Callable[[], Made], admit: Callable[[Made, Made], None] = _admit
    ) -> None:
        """`admit` gets a new result and the current one. It raises CredentialsInvalid to keep the current."""
        self._files = files
        self._load = load
        self._admit = admit
        # Taken before the files are read, so that a change in between is noticed the next time.
        self._seen = self._fingerprint()
        self._made = load()
        self._again_s = math.inf
        self._refused = ""

    @property
    def refused(self) -> str:
        """Why the files, as they are now, are not in use; empty if they are."""
        self.current()
        return self._refused

    def current(self) -> Made:
        fingerprint = self._fingerprint()
        # Refused files are tried again, because a certificate may only become valid later.
        if fingerprint != self._seen or monotonic() >= self._again_s:
            self._seen = fingerprint
            self._reload()
        return self._made

    def _reload(self) -> None:
        try:
            made = self._load()
            self._admit(made, self._made)
        except CredentialsInvalid as error:
            if str(error) != self._refused:
                logger.error("could not reload the certificate; keeping the current one: %s", error)
            self._refused, self._again_s = str(error), monotonic() + REFUSED_AGAIN_S
        else:
            logger.info("new certificate from %s", self._files[0])
            self._made, self._refused, self._again_s = made, "", math.inf

    def _fingerprint(self) -> _Fingerprint:
        """Changes with the content or the permissions of a file; empty while a file is missing."""
        try:
            found = [path.stat() for path in self._files]
        except OSError:
            return ()
        return tuple((each.st_ctime_ns, each.st_ino, each.st_size) for each in found)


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
