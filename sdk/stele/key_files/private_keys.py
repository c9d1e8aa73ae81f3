"""Private keys in files: unencrypted PEM, or references to keys in hardware.

A key in hardware is stored as a line with its `pkcs11:` URI, followed by the public key in PEM, so that the
file can be read without the token.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final, TypeAlias

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA44PrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
    load_pem_public_key,
)

from stele.common.drafts import one_writer
from stele.common.files import NotPrivate, read_private, write_private
from stele.common.text import NotText
from stele.hardware import HardwareKey, HardwareKeyError, KeyUri, KeyUriInvalid, is_key_uri
from stele.key_files.pem import plain_pem

PrivateKey: TypeAlias = Ed25519PrivateKey | MLDSA44PrivateKey

KEY_FILE_SIZE_BYTES_MAX: Final = 64 << 10

_entries = re.compile(
    rb"(?:^(pkcs11:[^\n]*)\n)?(-----BEGIN [A-Z ]+-----\n.+?\n-----END [A-Z ]+-----\n)",
    re.DOTALL | re.MULTILINE,
).findall


class PrivateKeyInvalid(ValueError):
    """A file or URI without a usable key.

    The message never contains any of the file's contents.
    """


def encode_private_key(key: PrivateKey) -> bytes:
    """Encode a key for a file. For a key in hardware, only its URI and public key."""
    if isinstance(key, HardwareKey):
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        return f"{key.uri}\n".encode() + public
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def read_private_keys(path: Path) -> list[PrivateKey]:
    """All keys in a private file, in order. Raises PrivateKeyInvalid."""
    try:
        content = plain_pem(read_private(path, KEY_FILE_SIZE_BYTES_MAX))
    except (NotPrivate, NotText) as error:
        raise PrivateKeyInvalid(str(error)) from error
    if content.startswith(b"pkcs11:") and not _entries(content):
        raise PrivateKeyInvalid(
            f"{path} names a key in hardware without its public key; steled keys find prints both"
        )
    return [_parsed(path, uri, pem) for uri, pem in _entries(content) or [(b"", content)]]


def _parsed(path: Path, uri: bytes, pem: bytes) -> PrivateKey:
    """Parse a PEM private key, or a `pkcs11:` URI with its public key. Raises PrivateKeyInvalid."""
    try:
        if uri:
            public = load_pem_public_key(pem)
            if isinstance(public, Ed25519PublicKey):
                return HardwareKey(KeyUri.parse(uri.decode("utf-8", "replace")), public)
            raise PrivateKeyInvalid(f"{path}: the public key behind a pkcs11: URI is not Ed25519")
        key = load_pem_private_key(pem, password=None)
    except KeyUriInvalid as error:
        raise PrivateKeyInvalid(f"{path}: {error}") from error
    except PrivateKeyInvalid:
        raise
    except (ValueError, TypeError) as error:
        kind = re.search(rb"-----BEGIN ([A-Z ]{1,40})-----", pem)  # The label alone is no secret.
        held = f"; it holds: {kind[1].decode()}" if kind else ""
        raise PrivateKeyInvalid(f"{path} is not an unencrypted PEM private key (PKCS#8){held}") from error
    if not isinstance(key, Ed25519PrivateKey | MLDSA44PrivateKey):
        raise PrivateKeyInvalid(f"{path} holds a key that is neither Ed25519 nor ML-DSA-44")
    return key


def load_or_create_key(source: Path) -> Ed25519PrivateKey:
    """The Ed25519 key of a person who signs, from a file or in hardware.

    `source` is a file, which is created with a new key if it does not exist, or a `pkcs11:` URI. Raises
    PrivateKeyInvalid.
    """
    if is_key_uri(source):
        try:
            return HardwareKey.open(str(source))
        except HardwareKeyError as error:
            raise PrivateKeyInvalid(str(error)) from error
    try:
        if not source.exists():
            source.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            with one_writer(source):
                if not source.exists():
                    write_private(source, encode_private_key(Ed25519PrivateKey.generate()))
    except OSError as error:
        raise PrivateKeyInvalid(f"{source}: {error.strerror or error}") from error
    key = read_private_keys(source)[0]
    if not isinstance(key, Ed25519PrivateKey):
        raise PrivateKeyInvalid(f"{source} is not an Ed25519 key")
    return key
