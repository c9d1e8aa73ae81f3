"""The information of an erasure block: the revisions erased, and the reason.

It is canonical JSON (RFC 8785), and its digest is in the block's header:

    {"by", "erasure": {"key", "reason", "table", "versions": [[first, last], …]}[, "idempotency_key"]
     [, "signed"]}

`table` is the table's id. Ranges of versions are inclusive, ascending and as few as possible.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Annotated, Any

import msgspec

from stele.format.canonical import canonicalize
from stele.format.errors import InvalidErasure
from stele.format.limits import INTEGER_MAX
from stele.format.signed_write import Signed, erasure_statement

CONTEXT_REASON = "the contents of its transaction are erased"
"""The reason recorded for erasing a transaction's context (metadata) once all its contents are erased."""

NODE_PRINCIPAL = "stele"
"""The author of the erasures that nodes make themselves. No client can have this name."""

EXPIRY_REASON = "retention: not changed for {days} days"
_is_expiry_reason = re.compile(f"{EXPIRY_REASON.format(days='[0-9]+')}|{CONTEXT_REASON}").fullmatch

_Version = Annotated[int, msgspec.Meta(ge=0, le=INTEGER_MAX)]


class Erasure(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The revisions of one document that an erasure block names."""

    key: str
    reason: str
    table: str
    versions: tuple[tuple[_Version, _Version], ...]

    def __iter__(self) -> Iterator[int]:
        """All versions named, ascending."""
        for first, last in self.versions:
            yield from range(first, last + 1)

    def names(self, version: int) -> bool:
        return any(first <= version <= last for first, last in self.versions)

    def statement(self, ledger: str, signed: Signed) -> bytes:
        """The bytes to sign for this erasure, with the expiry and nonce of `signed`."""
        return erasure_statement(
            ledger, self.table, self.key, self.versions, self.reason, signed.expires, signed.nonce
        )


class ErasureInformation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The metadata of an erasure block: who erased which revisions, why, and with which signatures."""

    by: str
    erasure: Erasure
    idempotency_key: str | None = None
    signed: Signed | None = None


_decode = msgspec.json.Decoder(ErasureInformation).decode


def version_ranges(versions: Iterable[int]) -> tuple[tuple[int, int], ...]:
    """The fewest inclusive ranges that hold exactly these versions, ascending."""
    ranges: list[tuple[int, int]] = []
    for version in sorted(set(versions)):
        if ranges and ranges[-1][1] == version - 1:
            ranges[-1] = (ranges[-1][0], version)
        else:
            ranges.append((version, version))
    return tuple(ranges)


def erasure_information_bytes(
    by: str, erasure: Erasure, idempotency_key: str | None = None, signed: Signed | None = None
) -> bytes:
    """Encode an erasure block's metadata as canonical JSON.

    `by` is the principal who erases. `signed` has the signatures that approve the erasure.
    """
    # Only lists take the fast path of `canonicalize`.
    named = msgspec.to_builtins(erasure) | {"versions": [*map(list, erasure.versions)]}
    members: dict[str, Any] = {"by": by, "erasure": named}
    if idempotency_key is not None:
        members["idempotency_key"] = idempotency_key
    if signed is not None:
        members["signed"] = msgspec.to_builtins(signed)
    return canonicalize(members)


def signatures_of_erasure(information: bytes) -> Signed | None:
    """The signatures in the information of an erasure block.

    `parse_erasure` must have accepted it.
    """
    signed: Signed | None = _decode(information).signed
    return signed


def is_expiry(information: bytes) -> bool:
    """Whether a block's information shows that the cluster erased an expired document, or its context."""
    try:
        found = _decode(information)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return False
    is_automatic = found.by == NODE_PRINCIPAL and found.idempotency_key is None
    return is_automatic and _is_expiry_reason(found.erasure.reason) is not None


def parse_erasure(information: bytes) -> Erasure:
    """Parse the information of an erasure block. Raises InvalidErasure."""
    try:
        erasure = _decode(information).erasure
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise InvalidErasure(f"the information of an erasure: {error}") from None
    # Check ranges without expanding them: a forged range may be huge.
    before = -2
    for first, last in erasure.versions:
        if not before + 1 < first <= last:
            raise InvalidErasure("an erasure's ranges of versions must ascend and not touch")
        before = last
    if not erasure.versions:
        raise InvalidErasure("an erasure names at least one version")
    return erasure
