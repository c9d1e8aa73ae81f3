"""Keeps a command's output from replacing a file of another kind, which may be the last copy.

A file's beginning shows its kind. An output of the kind "other", such as an attachment, can have any content,
so it replaces any file that has none of the remaining kinds. Exports and API tokens have stricter checks.
"""

from __future__ import annotations

import re
import zlib
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import Literal

from stele.common.errors import InputError
from stele.common.files import Writable, destination, has_content

Kind = Literal[
    "a receipt",
    "a trust policy",
    "a checkpoint",
    "a hold's release",
    "an erasure plan",
    "a plan's approval",
    "an erasure list",
    "an export",
    "a report",
    "a report's page",
    "a report's signature",
    "a diagnostics file",
    "a private key",
    "an API token",
    "an encrypted file",
    "other",
]

_HEAD_SIZE_BYTES = 65_536
_BEGINNINGS: dict[Kind, bytes] = {
    "a receipt": rb'\{\s*"(receipt":\s*\d,|kind":\s*"series")',
    "a trust policy": rb"([ \t]*((#|witness\s|group\s|quorum\s).*|\r)?\n)*[ \t]*log\s+\S+\+[0-9a-f]{8}\+",
    "a checkpoint": rb"\S+\n\d+\n[A-Za-z0-9+/]{43}=\n",
    "a hold's release": rb"stele\.release/",
    "an erasure plan": rb'\{\s*"erasure_plan":',
    "a plan's approval": rb'\{\s*"erasure_approval":',
    "an erasure list": rb'\{\s*"erasure_list":',
    "an export": rb'\{\s*"export":\s*\d+,\s*"ledger"',
    "a report": rb'\{\s*"report":\s*\d+,\s*"cluster"',
    "a report's page": rb"(?s)\s*<!doctype html>.{,200}<title>Verification report",
    "a report's signature": rb"stele\.report/",
    "a diagnostics file": rb'\{\s*"at":.*\s*"findings":',
    "a private key": rb"(.*\n)*?(-----BEGIN [A-Z ]*PRIVATE KEY-----|AGE-SECRET-KEY-)",
    "an API token": rb"\s*stele_[0-9a-f]{16}_",
    "an encrypted file": rb"age-encryption\.org/|-----BEGIN AGE ENCRYPTED FILE",
}


def check_output(file: str | Path | None, kind: Kind) -> None:
    """Raise InputError if an output of this kind would replace a file of another kind."""
    try:
        found = kind if file is None or file == "-" or not has_content(Path(file)) else _kind_of(Path(file))
    except OSError as error:
        raise InputError(f"cannot check what {file} contains: {error.strerror or error}") from error
    if found != kind:
        fact = f"is not {kind}" if found == "other" else f"is {found}"
        raise InputError(f"{file} exists and {fact}, so it was not replaced: give the output another name")


def output_file(file: str | None, kind: Kind) -> AbstractContextManager[Writable]:
    """Like `destination`, after `check_output`."""
    check_output(file, kind)
    return destination(file)


def _kind_of(path: Path) -> Kind:
    with path.open("rb") as file:
        head = file.read(_HEAD_SIZE_BYTES)
    with suppress(zlib.error):  # It is not in gzip's format.
        head = zlib.decompressobj(16 + zlib.MAX_WBITS).decompress(head, _HEAD_SIZE_BYTES)
    return next((kind for kind, pattern in _BEGINNINGS.items() if re.match(pattern, head)), "other")
