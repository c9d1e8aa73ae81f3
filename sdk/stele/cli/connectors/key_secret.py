"""The secret with which a source or a receiver hashes keys."""

from __future__ import annotations

from pathlib import Path

from stele.cli.process.exits import InputError
from stele.common.files import NotPrivate, read_private

_SECRET_SIZE_BYTES_MIN = 16
_SECRET_SIZE_BYTES_MAX = 4096


def read_key_secret(path: Path | None) -> bytes | None:
    """The secret of `--key-secret-file`. Raises InputError."""
    if path is None:
        return None
    try:
        secret = read_private(path, _SECRET_SIZE_BYTES_MAX).strip()
    except NotPrivate as error:
        raise InputError(str(error)) from error
    if len(secret) < _SECRET_SIZE_BYTES_MIN:
        raise InputError(f"{path} needs a secret of at least {_SECRET_SIZE_BYTES_MIN} bytes")
    return secret
