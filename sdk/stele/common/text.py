"""Decode text files saved by editors, spreadsheets and mail programs.

A byte order mark determines the encoding and is removed. Without one, text is UTF-8 unless the caller gives
another encoding. `restored` also undoes changed line ends, for formats where these matter.
"""

from __future__ import annotations

import codecs
import io
from typing import Any, Protocol

from stele.common.errors import InputError

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # Before UTF-16, whose mark is a prefix of this one.
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_MARK_SIZE_BYTES_MAX = 4
_PIECE_SIZE_BYTES = 256 * 1024


class NotText(ValueError):
    """Bytes that are not text in the expected encoding. The message names the line."""


class CutCharacter(NotText):
    """A stream ends within a character, so its encoding may be right."""


def is_marked(data: bytes) -> bool:
    """Whether a file begins with a byte order mark."""
    return data.startswith(tuple(mark for mark, _ in _MARKS))


def check_encoding(name: str) -> str:
    """Python's name of a text encoding. Raises NotText for an unknown one."""
    try:
        "".encode(name)  # Refuses codecs that are not text encodings, such as "hex".
        return codecs.lookup(name).name
    except (LookupError, ValueError):
        raise NotText(f"there is no text encoding {name!r}") from None


def decode(data: bytes, encoding: str = "utf-8") -> str:
    """Decode a whole file. Raises NotText."""
    decoder = _Decoder(encoding)
    return decoder.feed(data, final=True)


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
        self._source = source
        self._decoder = _Decoder(encoding)
        self._waiting = memoryview(b"")
        self._ended = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any, /) -> int:
        while not self._waiting and not self._ended:
            piece = self._source.read1(_PIECE_SIZE_BYTES)
            self._ended = not piece
            self._waiting = memoryview(self._decoder.feed(piece, final=self._ended).encode())
        count = min(len(buffer), len(self._waiting))
        buffer[:count] = self._waiting[:count]
        self._waiting = self._waiting[count:]
        return count


class _Decoder:
    """Decodes chunks of a file and counts its lines."""

    def __init__(self, encoding: str) -> None:
        self._encoding = encoding
        self._start = b""
        self._decoder: codecs.IncrementalDecoder | None = None
        self._line = 1

    def feed(self, data: bytes, *, final: bool) -> str:
        decoder = self._decoder
        if decoder is None:
            self._start += data
            if len(self._start) < _MARK_SIZE_BYTES_MAX and not final and self._may_begin_a_mark():
                return ""
            decoder, data = self._begin()
        try:
            text = decoder.decode(data, final)
        except UnicodeDecodeError as error:
            self._count(error.object[: error.start].decode(self._encoding, "replace"))
            if final and not data:
                raise CutCharacter(f"line {self._line} ends within a character") from None
            raise NotText(
                f"line {self._line}: byte 0x{error.object[error.start]:02x} is not {self._encoding.upper()}"
            ) from None
        self._count(text)
        return text

    def _count(self, text: str) -> None:
        """Count the lines of a text. Raises NotText for a NUL character, which text never contains."""
        before, nul, _ = text.partition("\0")
        self._line += before.count("\n")
        if nul:
            raise NotText(
                f"line {self._line} holds a NUL character, as UTF-16 does when it is read as another encoding"
            )

    def _may_begin_a_mark(self) -> bool:
        return any(mark.startswith(self._start) for mark, _ in _MARKS)

    def _begin(self) -> tuple[codecs.IncrementalDecoder, bytes]:
        """Detect the encoding; return its decoder and the data after the byte order mark."""
        data, self._start = self._start, b""
        for mark, encoding in _MARKS:
            if data.startswith(mark):
                self._encoding, data = encoding, data[len(mark) :]
                break
        self._decoder = codecs.getincrementaldecoder(self._encoding)()
        return self._decoder, data
