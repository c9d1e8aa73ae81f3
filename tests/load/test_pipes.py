"""The temporary copy of a pipe."""

import io
import sys
from types import SimpleNamespace

import pytest

from stele.common.errors import InputError
from stele.load import sources


class FallsSilent(io.RawIOBase):
    """A pipe that delivers one line, and would then block."""

    line = b'{"data":{"n":1}}\n'

    def readable(self):
        return True

    def readinto(self, buffer):
        assert self.line, "the copy waits for more input before it handles what has arrived"
        size_bytes = len(self.line)
        buffer[:size_bytes], self.line = self.line, b""
        return size_bytes


def test_what_has_arrived_is_handled_before_the_next_wait(monkeypatch):
    """Python also runs the handlers of signals only then, so Ctrl-C depends on this."""
    pipe = io.BufferedReader(FallsSilent())
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(fileno=pipe.fileno, buffer=pipe))
    monkeypatch.setattr(sources, "SPOOLED_SIZE_BYTES_MAX", 8)
    with pytest.raises(InputError), sources.opened("-") as source, sources.seekable(source):
        pass
