"""The format of a batch of write requests: POST /v1/ledgers/{ledger}/writes."""

from __future__ import annotations

import re
from typing import Annotated

import msgspec
from msgspec import Meta

WRITES_PER_REQUEST_MAX = 100

_WRITE = re.compile(
    r"((PUT|PATCH|DELETE) /tables/[^/?#]+/documents/[^/?#]+"
    r"|POST /(tables/[^/?#]+/documents|transactions|sessions/[0-9a-f]{32}/commit))(\?[^#]*)?"
)


def is_write(method: str, target: str) -> bool:
    """Whether a request is a write that can be batched. `target` is its URL after the ledger's path."""
    return _WRITE.fullmatch(f"{method} {target}") is not None


class SingleWrite(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, gc=False):
    """One write in a batch: the HTTP request that would otherwise be sent separately."""

    method: str
    target: Annotated[str, Meta(description="Path and query after the ledger's path, percent-encoded.")]
    headers: dict[str, str] = {}
    body: Annotated[str, Meta(description="The text of the body.")] = ""
    follows: Annotated[bool, Meta(description="Commit it after the previous write of the list.")] = False


class Writes(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    writes: Annotated[list[SingleWrite], Meta(min_length=1, max_length=WRITES_PER_REQUEST_MAX)]


class WriteResponse(msgspec.Struct, frozen=True, gc=False):
    """One line of a batch's response: the HTTP response to the write at `index`."""

    index: int
    status: int
    headers: dict[str, str]
    body: msgspec.Raw
