"""Makes glibc return large buffers to the system when they are freed."""

from __future__ import annotations

import ctypes
import platform

_M_MMAP_THRESHOLD = -3
_LARGE_SIZE_BYTES = 1 << 20


def release_large_buffers() -> None:
    """Pin glibc's mmap threshold. Otherwise it rises, and freed bodies stay as holes in the heap."""
    if platform.libc_ver()[0] == "glibc":
        ctypes.CDLL(None).mallopt(_M_MMAP_THRESHOLD, _LARGE_SIZE_BYTES)
