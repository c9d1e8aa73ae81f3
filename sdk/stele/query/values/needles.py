"""Search a stored document for a string, without decoding the document."""

from __future__ import annotations

import re
from collections.abc import Callable

from msgspec import Struct

from stele.format.canonical import canonicalize

_SEARCHED_SIZE_BYTES_MAX = 64
"""The start of a long string is selective enough, and is compiled quickly."""


class Needle(Struct, frozen=True, array_like=True):
    """Matches the documents in which a member may be `text`.

    It also matches those in which comparing the field at `path` with `text` may fail: a member with its last
    name, in any case, is neither a string nor null, or one with an earlier name neither an object nor null.
    """

    text: str
    path: tuple[str, ...] = ()

    def search(self) -> Callable[[bytes, int], object]:
        """A function (bytes, offset of canonical JSON in them) whose result is true for a match."""
        wanted = re.escape(canonicalize(self.text)[:_SEARCHED_SIZE_BYTES_MAX])
        if self.path:
            *outer, last = [re.escape(canonicalize(name)) for name in self.path]
            wrong = [b'[^"n](?<=(?i:%b):.)' % last, *[b"[^{n](?<=(?i:%b):.)" % name for name in outer]]
            wanted = b":(?:%b)" % b"|".join([wanted, *wrong])
        return re.compile(wanted).search
