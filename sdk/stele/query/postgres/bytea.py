r"""PostgreSQL's bytea. A value is its text `\x…` in lower case, which sorts as the bytes do."""

from __future__ import annotations

import base64
import re

from stele.query.postgres.sqlstates import INVALID_ARGUMENT, Failed, invalid_text, unsupported_value
from stele.query.postgres.texts import bounded

PREFIX = "\\x"
_ESCAPE = re.compile(rb"\\(\\|[0-3][0-7][0-7])?")
_is_hex = re.compile(r"(?:[0-9a-fA-F]{2}|[ \n\t\r])*+").fullmatch
_BASE64_LINE_SIZE_BYTES = 57


def of_bytes(data: bytes) -> str:
    return bounded(PREFIX + data.hex())


def bytes_of(value: str) -> bytes:
    return bytes.fromhex(value.removeprefix(PREFIX))


def read(text: str) -> str:
    def unescaped(found: re.Match[bytes]) -> bytes:
        if found[1] is None:
            raise invalid_text("bytea", text)
        return b"\\" if found[1] == b"\\" else bytes([int(found[1], 8)])

    if text.startswith(PREFIX):
        return decoded(text.removeprefix(PREFIX), "hex")
    return of_bytes(_ESCAPE.sub(unescaped, text.encode()))


def decoded(text: str, encoding: str) -> str:
    if encoding.lower() != "hex":
        raise unsupported_value("decoding anything but hex")
    if not _is_hex(text):
        raise Failed(INVALID_ARGUMENT, "invalid hexadecimal data: write two digits for each byte")
    return of_bytes(bytes.fromhex(text))


def encoded(value: str, encoding: str) -> str:
    if encoding.lower() == "hex":
        return value.removeprefix(PREFIX)
    if encoding.lower() != "base64":
        raise unsupported_value("an encoding other than hex and base64")
    data = bytes_of(value)
    lines = base64.encodebytes(data).decode()
    return (
        lines.removesuffix("\n") if len(data) % _BASE64_LINE_SIZE_BYTES else lines
    )  # Only a full line ends with a line feed.
