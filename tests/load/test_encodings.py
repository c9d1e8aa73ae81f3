"""Text is the same however it was saved, and however a pipe delivers it."""

import io
import os
from types import SimpleNamespace

import pytest

from stele.common.text import NotText, Utf8Stream, decode
from stele.load.sources import opened

TEXT = "Müller,€\r\n𝄞\n"


def streamed(content, encoding="utf-8"):
    """Decode a stream that delivers one byte at a time."""
    file = io.BytesIO(content)
    return Utf8Stream(SimpleNamespace(read1=lambda _: file.read(1)), encoding).read().decode()


@pytest.mark.parametrize("read", [decode, streamed])
@pytest.mark.parametrize("saved_as", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize("text", [TEXT, "", "1"])
def test_a_mark_decides_and_otherwise_the_named_encoding(read, saved_as, text):
    assert read(f"\ufeff{text}".encode(saved_as), "cp1252") == text
    assert read(text.encode(saved_as), saved_as) == text


@pytest.mark.parametrize("read", [decode, streamed])
@pytest.mark.parametrize(
    ("content", "encoding", "cause"),
    [
        (b"M\xfcller", "utf-8", "0xfc is not UTF-8 "),
        (b"\xef\xbb\xbfM\xfcller", "utf-8", "0xfc is not UTF-8 "),
        (b"\xef\xbb", "utf-8", "0xef is not UTF-8 "),
        (b"a\x81", "cp1252", "0x81 is not CP1252"),
        (TEXT.encode("utf-16-le"), "utf-8", "NUL character"),
        (TEXT.encode("utf-32-be"), "utf-8", "NUL character"),
        (TEXT.encode("utf-16-le"), "utf-16", "BOM"),
    ],
)
def test_a_wrong_encoding_is_refused_with_its_cause(read, content, encoding, cause):
    with pytest.raises(NotText, match=cause):
        read(content, encoding)


def test_a_pause_in_a_non_blocking_pipe_cannot_look_like_its_end(monkeypatch):
    reading, writing = os.pipe()
    os.set_blocking(reading, False)
    with open(reading) as stdin, open(writing, "wb", buffering=0) as writer:
        writer.write(b"{}\n")
        monkeypatch.setattr("sys.stdin", stdin)
        with opened("-"):
            assert os.get_blocking(reading)
