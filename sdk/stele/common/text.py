"""Decode text files saved by editors, spreadsheets and mail programs.

A byte order mark determines the encoding and is removed. Without one, text is UTF-8 unless the caller gives
another encoding. `restored` also undoes changed line ends, for formats where these matter.
"""

from __future__ import annotations

import codecs
import io
import json
from typing import Any, Protocol

from stele.common.errors import InputError

_MARKS = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE, codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)
_PIECE_SIZE_BYTES = 256 * 1024


class NotText(ValueError):
    """Bytes that are not text in the expected encoding."""


def is_marked(data: bytes) -> bool:
    """Whether a file begins with a byte order mark."""
    return data.startswith(_MARKS)


def check_encoding(name: str) -> str:
    """Python's name of a text encoding. Raises NotText for an unknown one."""
    try:
        "".encode(name)  # Refuses codecs that are not text encodings, such as "hex".
        return codecs.lookup(name).name
    except (LookupError, ValueError):
        raise NotText(f"there is no text encoding {name!r}") from None


def decode(data: bytes, encoding: str = "utf-8") -> str:
    """Decode a whole file. Raises NotText."""
    return _Decoder(data, encoding).feed(data, final=True)


def restored(text: str | bytes) -> str:
    """Undo changes of editors and mail programs: remove a byte order mark, and end lines in LF.

    For formats where line ends matter: trust policies, signed notes, keys. Bytes that are not UTF-8 become
    surrogates (PEP 383), and the format decides whether they are allowed. Raises NotText.
    """
    if isinstance(text, bytes):
        text = decode(text) if is_marked(text) else text.decode("utf-8", "surrogateescape")
    lines = text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")
    return lines.rstrip("\n") + "\n"


def read_exact(path: str, size_bytes_max: int) -> str:
    """Read a text file whose exact lines matter.

    Undoes changes that editors make to line ends. Raises InputError.
    """
    try:
        with open(path, "rb") as file:
            data = file.read(size_bytes_max + 1)
        if len(data) > size_bytes_max:
            raise InputError(f"{path} is larger than {size_bytes_max} bytes")
        return restored(data)
    except NotText as error:
        raise InputError(f"{path}: {error}") from error
    except OSError as error:
        raise InputError(f"cannot read {path}: {error.strerror or error}") from error


class Readable(Protocol):
    """A binary stream with `read1`, which does not wait for all `size` bytes, such as io.BufferedReader."""

    def read1(self, size: int = -1, /) -> bytes: ...


class Utf8Stream(io.RawIOBase):
    """Converts a text stream of any encoding to UTF-8 without a byte order mark.

    Reading raises NotText.
    """

    def __init__(self, source: Readable, encoding: str = "utf-8") -> None:
        self._source, self._encoding = source, encoding
        self._decoder: _Decoder | None = None
        self._start = b""
        self._waiting = memoryview(b"")
        self._ended = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any, /) -> int:
        while not self._waiting and not self._ended:
            piece = self._source.read1(_PIECE_SIZE_BYTES)
            self._ended = not piece
            if self._decoder is None:
                piece = self._start = self._start + piece
                if not self._ended and any(mark.startswith(piece) for mark in _MARKS):
                    continue  # A pipe may deliver a mark in parts.
                self._decoder = _Decoder(piece, self._encoding)
            self._waiting = memoryview(self._decoder.feed(piece, final=self._ended).encode())
        count = min(len(buffer), len(self._waiting))
        buffer[:count] = self._waiting[:count]
        self._waiting = self._waiting[count:]
        return count


class _Decoder:
    """Python's incremental decoder for a file that begins with `start`."""

    def __init__(self, start: bytes, encoding: str) -> None:
        codec = json.detect_encoding(start) if is_marked(start) else encoding
        self._decoder = codecs.getincrementaldecoder(codec)()
        self._name = codec.upper().removesuffix("-SIG")

    def feed(self, data: bytes, *, final: bool) -> str:
        try:
            text = self._decoder.decode(data, final)
        except UnicodeDecodeError as error:
            _refuse_nul(error.object[: error.start].decode(error.encoding, "replace"))
            byte = error.object[error.start]
            raise NotText(f"byte 0x{byte:02x} is not {self._name} ({error.reason})") from None
        except UnicodeError as error:  # Before Python 3.13, for UTF-16 or UTF-32 without a mark.
            raise NotText(str(error)) from None
        _refuse_nul(text)
        return text


def _refuse_nul(text: str) -> None:
    if "\0" in text:
        raise NotText("the text holds a NUL character, as UTF-16 does when it is read as another encoding")
