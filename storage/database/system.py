"""Portable wrappers for file system calls that exist on Linux but not on macOS."""

from __future__ import annotations

import os
import sys


def sync_data(descriptor: int) -> None:
    """Syncs the contents of a file. On macOS, they may stay in the drive's cache. Raises OSError."""
    getattr(os, "fdatasync", os.fsync)(descriptor)


def prefetch(descriptor: int, offset: int, size_bytes: int) -> None:
    """Makes the kernel read a part of a file into its cache, if it takes such advice."""
    if sys.platform == "linux" and hasattr(os, "posix_fadvise"):
        os.posix_fadvise(descriptor, offset, size_bytes, os.POSIX_FADV_WILLNEED)
