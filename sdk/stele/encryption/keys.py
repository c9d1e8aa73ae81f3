"""Public keys to encrypt for, and secret keys to decrypt with."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from importlib import import_module
from typing import Any

from stele.common.extras import install_advice
from stele.common.local_paths import local_path
from stele.encryption.errors import EncryptionUnavailable, KeyInvalid

RECIPIENTS_MAX = 100
_IDENTITY_FILE_SIZE_BYTES_MAX = 1 << 20

_has_secret = re.compile("AGE-SECRET-KEY-|PRIVATE KEY", re.IGNORECASE).search


def pyrage() -> Any:
    """Import the optional encryption library pyrage. Raises EncryptionUnavailable."""
    try:
        return import_module("pyrage")
    except ImportError as error:
        raise EncryptionUnavailable(f"encryption needs the extra age: {install_advice('age')}") from error


@dataclass(frozen=True)
class Recipients:
    """The public keys to encrypt for, sorted and without comments. An empty instance is falsy."""

    names: tuple[str, ...] = ()
    keys: tuple[object, ...] = field(default=(), compare=False, repr=False)

    @classmethod
    def parse(cls, texts: Iterable[str]) -> Recipients:
        """Parse keys of age or SSH. Raises KeyInvalid and EncryptionUnavailable."""
        given = [texts] if isinstance(texts, str) else list(texts)
        if len(given) > RECIPIENTS_MAX:
            raise KeyInvalid(f"there are {len(given)} recipients, and the limit is {RECIPIENTS_MAX}")
        found = dict(_recipient(text.strip(), number) for number, text in enumerate(given, start=1))
        return cls(tuple(sorted(found)), tuple(found.values()))

    def __bool__(self) -> bool:
        return bool(self.keys)


def _recipient(text: str, number: int) -> tuple[str, object]:
    """Parse an age or SSH public key. Return its normalized text and pyrage's recipient.

    Errors do not quote the text, which may be a secret of any kind.
    """
    if _has_secret(text):
        raise KeyInvalid(
            f"recipient {number} is a secret key: give its public key, which `age-keygen -y FILE` prints"
        )
    age = pyrage()
    invalid = f"recipient {number} is not one public key: give age1…, ssh-ed25519 … or ssh-rsa …"
    if len(re.findall(r"\bage1\w{58}|\bssh-\w+ AAAA", text)) > 1:  # It would pass as an SSH key's comment.
        raise KeyInvalid(invalid)
    try:
        if text.startswith("ssh-"):
            name = " ".join(text.split()[:2])
            return name, age.ssh.Recipient.from_str(name)
        key = age.x25519.Recipient.from_str(text)
    except (age.RecipientError, UnicodeError):
        raise KeyInvalid(invalid) from None
    return str(key), key


@dataclass(frozen=True)
class Identities:
    """Secret keys for decryption. An instance without keys is falsy."""

    keys: tuple[Any, ...] = field(default=(), repr=False)

    @classmethod
    def read(cls, paths: Identities | Iterable[str | os.PathLike[str]]) -> Identities:
        """Read files of `age-keygen`, or SSH keys. Raises KeyInvalid and EncryptionUnavailable."""
        if isinstance(paths, Identities):
            return paths
        given = [paths] if isinstance(paths, str | os.PathLike) else paths
        return cls(tuple(key for path in given for key in _identities_in(local_path(path, KeyInvalid))))

    def __bool__(self) -> bool:
        return bool(self.keys)


def temporary_keys() -> tuple[Recipients, Identities]:
    """A key pair for temporary files. The secret key exists only in memory."""
    key = pyrage().x25519.Identity.generate()
    return Recipients.parse([str(key.to_public())]), Identities((key,))


def _identities_in(path: str) -> list[object]:
    age, text = pyrage(), _identity_text(path)
    if text.lstrip().startswith(("-----BEGIN OPENSSH", "-----BEGIN RSA")):
        try:
            return [age.ssh.Identity.from_buffer(text.encode())]
        except age.IdentityError:
            raise KeyInvalid(f"{path} is not an Ed25519 or RSA key of SSH without a passphrase") from None
    keys = []
    for number, line in enumerate(map(str.strip, text.splitlines()), start=1):
        if line and not line.startswith("#"):
            try:
                keys.append(age.x25519.Identity.from_str(line))
            except age.IdentityError:
                raise KeyInvalid(
                    f"{path}: line {number} is not a secret key: give a file that age-keygen wrote"
                ) from None
    if not keys:
        raise KeyInvalid(f"{path} has no secret key: give a file that age-keygen wrote")
    return keys


def _identity_text(path: str) -> str:
    try:
        with open(path, "rb") as file:
            content = file.read(_IDENTITY_FILE_SIZE_BYTES_MAX + 1)
    except OSError as error:
        if _has_secret(path):
            raise KeyInvalid("an identity is the name of a file, not the secret key itself") from None
        raise KeyInvalid(f"cannot read the identity file {path}: {error.strerror}") from error
    if len(content) > _IDENTITY_FILE_SIZE_BYTES_MAX:
        raise KeyInvalid(f"{path} is too large for an identity file")
    return content.decode("utf-8-sig", "replace")
