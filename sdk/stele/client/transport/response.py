"""Read an HTTP response into memory, and decode it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TypeVar

import aiohttp
import msgspec

from stele.client.errors import ServerFailed, SteleError
from stele.client.limits import ANSWER_SIZE_BYTES_MAX
from stele.client.transport.outcome import in_doubt
from stele.wire.numbers import decode_exactly

T = TypeVar("T")


# Not frozen: that would make each request several percent slower.
@dataclass(slots=True)
class Answer:
    """A successful answer, read completely."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    follows_doubt: bool = False
    """An earlier attempt of the request may have been carried out, or may still be."""
    is_of_write: bool = False
    idempotency_key: str | None = None

    def decode(self, kind: type[T]) -> T:
        """Decode the body as `kind`. Raises `unusable` if it does not match."""
        try:
            return msgspec.json.decode(self.body, type=kind)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise self.unusable(str(error)) from error

    def decode_exactly(self, kind: type[T]) -> T:
        """As `decode`, without rounding a number."""
        try:
            return decode_exactly(self.body, kind)
        except ServerFailed as error:
            raise self.unusable(str(error.__cause__)) from error

    def check_empty(self) -> None:
        """Raise an error unless the status is 204 No Content."""
        if self.status != 204:
            raise self.unusable(f"it has the status {self.status}, and a node sends 204")

    def unusable(self, reason: str) -> SteleError:
        """The error for a malformed success response: ServerFailed, and for a write also OutcomeUnknown."""
        error = ServerFailed(f"the answer is not what this client expects: {reason}")
        error.idempotency_key = self.idempotency_key
        return in_doubt(error) if self.is_of_write else error


def following_page(start: int, following: int | None) -> int | None:
    """The start of the next page of a list, or None.

    Raises ServerFailed unless it is after the start of this one: the list would never end.
    """
    if following is not None and following <= start:
        raise ServerFailed(f"the page from {start} is followed by the one from {following}")
    return following


async def read_body(response: aiohttp.ClientResponse, size_bytes_max: int | None = None) -> bytes:
    """Read the whole body. Raises ServerFailed beyond `size_bytes_max`, by default ANSWER_SIZE_BYTES_MAX."""
    size_bytes_max = size_bytes_max or ANSWER_SIZE_BYTES_MAX
    pieces: list[bytes] = []
    size_bytes = 0
    while piece := await response.content.readany():
        size_bytes += len(piece)
        if size_bytes > size_bytes_max:
            raise ServerFailed(f"the answer is larger than {size_bytes_max} bytes")
        pieces.append(piece)
    return b"".join(pieces)
