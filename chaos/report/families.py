"""Groups faults by what they affect, for the colors of a report."""

from __future__ import annotations

from typing import Literal

Family = Literal["processes", "network", "disks", "clocks", "operations"]

# The order matters: "power loss" must match disks before "loss" matches the network.
_WORDS: dict[Family, tuple[str, ...]] = {
    "operations": ("member", "transfer", "certificate", "upgrade", "rolling", "restart", "backup"),
    "disks": (
        "disk", "enospc", "eio", "fsync", "space", "power", "torn", "flip", "rot", "wiped", "write error",
        "shortened", "older store",
    ),
    "network": (
        "isolate", "one way", "cut off", "split", "bridge", "ring", "loss", "delay", "duplicat", "reorder",
        "bandwidth", "jitter", "partition", "slow link",
    ),
    "clocks": ("clock", "skew"),
}  # fmt: skip


def family(kind: str) -> Family:
    """The group of a fault; "processes" if no word matches."""
    word = kind.lower()
    for name, words in _WORDS.items():
        if any(each in word for each in words):
            return name
    return "processes"
