"""The metadata of a block that corrects a ledger's time.

It is canonical JSON (RFC 8785), and its digest is in the block's header:

    {"by", "correction": {"previous_at", "reason"}}

`previous_at` is the time of the previous block. Preceding blocks that are dated after the correction block
count as committed at the correction block's time.
"""

from __future__ import annotations

from stele.format.canonical import canonicalize
from stele.format.times import format_time


def correction_information_bytes(by: str, previous_at_us: int, reason: str) -> bytes:
    """Encode, as canonical JSON, the metadata of a block that corrects the ledger's time.

    `previous_at_us` is the previous block's time, in microseconds since the epoch.
    """
    correction = {"previous_at": format_time(previous_at_us), "reason": reason}
    return canonicalize({"by": by, "correction": correction})
