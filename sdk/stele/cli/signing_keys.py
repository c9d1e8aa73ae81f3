"""Options for the keys with which authors and approvers sign."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from stele.cli.exits import InputError, UsageError
from stele.client import SigningKey
from stele.format.errors import InvalidNote


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Author:
    """The key to sign with."""

    sign_as: Annotated[str | None, Parameter(env_var="STELE_SIGN_AS")] = None
    """Your name, such as ada@example.com, to sign what you write."""

    key_file: Annotated[Path | None, Parameter(env_var="STELE_KEY_FILE")] = None
    """PEM file of your Ed25519 key, created if it does not exist, or the pkcs11: URI of a key in hardware."""

    def key(self) -> SigningKey | None:
        """The key, or None if the options are absent. Raises UsageError and InputError."""
        if self.sign_as is None and self.key_file is None:
            return None
        return self.needed_key()

    def needed_key(self) -> SigningKey:
        """The key. Raises UsageError if the options are absent, and InputError."""
        if self.sign_as is None or self.key_file is None:
            raise UsageError("to sign, give both --sign-as and --key-file")
        return signing_key(self.sign_as, self.key_file)


AUTHOR = Author()


def signing_key(name: str, path: Path) -> SigningKey:
    """The key in a file, which is created if it does not exist. Raises InputError."""
    # Imported here, because most commands do not sign.
    from stele.key_files.private_keys import PrivateKeyInvalid, load_or_create_key

    try:
        return SigningKey(name, load_or_create_key(path))
    except (PrivateKeyInvalid, InvalidNote) as error:
        raise InputError(str(error)) from error
