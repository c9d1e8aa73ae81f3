"""Options for the keys with which authors and approvers sign."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter

from stele.cli.process.exits import InputError, UsageError, complain
from stele.client import SigningKey
from stele.format.errors import InvalidNote

IfMissing = Literal["create", "warn", "refuse"]
"""What to do without a key file. "warn" also creates it."""


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Author:
    """The key to sign with."""

    sign_as: Annotated[str | None, Parameter(env_var="STELE_SIGN_AS")] = None
    """Your name, such as ada@example.com, to sign what you write."""

    key_file: Annotated[Path | None, Parameter(env_var="STELE_KEY_FILE")] = None
    """PEM file of your Ed25519 key (stele approval key), or the pkcs11: URI of a key in hardware."""

    def key(self) -> SigningKey | None:
        """Load the signing key; None without --sign-as and --key-file. Raises UsageError and InputError."""
        if self.sign_as is None and self.key_file is None:
            return None
        return self.needed_key()

    def needed_key(self, if_missing: IfMissing = "refuse") -> SigningKey:
        """Load the signing key. Raises UsageError if --sign-as or --key-file is missing, and InputError."""
        if self.sign_as is None or self.key_file is None:
            raise UsageError("to sign, give both --sign-as and --key-file")
        return signing_key(self.sign_as, self.key_file, if_missing)


AUTHOR = Author()


def signing_key(name: str, path: Path, if_missing: IfMissing = "warn") -> SigningKey:
    """The key in a file or in hardware. Raises InputError."""
    # Imported here, because most commands do not sign.
    from stele.hardware import is_key_uri
    from stele.key_files.private_keys import PrivateKeyInvalid, load_or_create_key

    is_missing = not is_key_uri(path) and not os.path.exists(path)
    if is_missing and if_missing == "refuse":
        raise InputError(
            f"{path.absolute()} does not exist: give the key file of {name}. If {name} has no key yet, "
            "create one with stele approval key and the same --sign-as and --key-file"
        )
    try:
        key = SigningKey(name, load_or_create_key(path))
    except (PrivateKeyInvalid, InvalidNote) as error:
        raise InputError(str(error)) from error
    if is_missing and if_missing == "warn":
        complain(
            f"warning: {path.absolute()} did not exist, so a new key was created there, which no reader "
            f"knows yet. If {name} already has a key, correct the path"
        )
    return key
