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

    With `name`, it also matches those in which a member of that name, in any case, is neither a string nor
    null, because comparing such a value with `text` is an error.
    """

    text: str
    name: str | None = None

    def search(self) -> Callable[[bytes, int], object]:
        """A function (bytes, offset of canonical JSON in them) whose result is true for a match."""
        wanted = re.escape(canonicalize(self.text)[:_SEARCHED_SIZE_BYTES_MAX])
        if self.name is not None:
            wanted = b':(?:%b|[^"n](?<=(?i:%b):.))' % (wanted, re.escape(canonicalize(self.name)))
        return re.compile(wanted).search
