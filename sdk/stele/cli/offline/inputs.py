"""Read receipts, policies and certificates, without the decoders of stele.load."""

from __future__ import annotations

import gzip
import io
import zlib
from pathlib import Path
from typing import TYPE_CHECKING

from stele.common.errors import InputError
from stele.common.text import NotText, Utf8Stream, read_exact
from stele.verify.errors import InvalidTimestamp, VerificationError
from stele.verify.limits import POLICY_SIZE_BYTES_MAX
from stele.verify.policy import TrustPolicy

if TYPE_CHECKING:
    from cryptography.x509 import Certificate


def read_text(path: str, size_bytes_max: int) -> bytes:
    """A file, which may be compressed with gzip, as UTF-8 without a byte order mark. Raises InputError."""
    try:
        with open(path, "rb") as file:
            unpacked = gzip.GzipFile(fileobj=file) if file.peek(2).startswith(b"\x1f\x8b") else file
            text = io.BufferedReader(Utf8Stream(unpacked)).read(size_bytes_max + 1)
    except NotText as error:
        raise InputError(f"{path}: {error}; save it as UTF-8") from error
    except (OSError, EOFError, zlib.error) as error:
        raise InputError(f"cannot read {path}: {getattr(error, 'strerror', None) or error}") from error
    if len(text) > size_bytes_max:
        raise InputError(f"{path} is larger than {size_bytes_max} bytes")
    return text


def read_policy(path: Path) -> TrustPolicy:
    """A policy file. Raises InputError."""
    try:
        return TrustPolicy.parse(read_exact(str(path), POLICY_SIZE_BYTES_MAX))
    except VerificationError as error:
        raise InputError(f"{path} is not a trust policy: {error}") from error


def read_authorities(path: Path | None) -> list[Certificate]:
    """Read the certificates of a --timestamp-ca-file. Raises InputError."""
    if path is None:
        return []
    # Importing the library of timestamps slows the start of the other commands.
    from stele.verify.timestamp import AUTHORITIES_SIZE_BYTES_MAX, parse_authorities

    try:
        return parse_authorities(read_text(str(path), AUTHORITIES_SIZE_BYTES_MAX))
    except InvalidTimestamp as error:
        raise InputError(f"{path}: {error}") from error
