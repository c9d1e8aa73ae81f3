"""A compact list of byte strings. A body can have millions of records of two bytes."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator
from io import BytesIO


class Texts:
    def __init__(self, texts: Iterable[bytes] = ()) -> None:
        self._content, self._sizes = BytesIO(), array("I")
        self._sizes.extend(map(self._content.write, texts))

    def append(self, text: bytes | bytearray | memoryview) -> None:
        self._sizes.append(self._content.write(text))

    def __len__(self) -> int:
        return len(self._sizes)

    def __iter__(self) -> Iterator[bytes]:
        return map(BytesIO(self._content.getvalue()).read, self._sizes)

    def last(self) -> bytes:
        return self._content.getvalue()[self._content.tell() - self._sizes[-1] :]
