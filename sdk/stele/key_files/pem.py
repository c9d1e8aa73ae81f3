"""Read PEM files as editors and mail programs save them: with a byte order mark, in UTF-16, or indented.

Text around the blocks is allowed (RFC 7468, section 2). OpenSSL skips a block after a byte order mark.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from stele.common.text import restored

_OPEN_FILES = Path("/proc/self/fd")
_MFD_CLOEXEC = 1


def plain_pem(content: bytes) -> bytes:
    """Normalize a PEM file to UTF-8 with LF, without byte order marks or indentation. Raises NotText."""
    lines = restored(content).split("\n")
    return "\n".join(line.strip("\ufeff \t") for line in lines).encode("utf-8", "surrogateescape")


@contextmanager
def openssl_file(path: Path) -> Iterator[Path]:
    """Context manager: yield a path from which OpenSSL can read the PEM file.

    If the file needs cleaning up or is a pipe, the path leads to a copy in memory. Such a copy needs Linux
    with /proc. Raises OSError and NotText.
    """
    # Not os.memfd_create, which a Python built with old headers lacks, such as conda-forge's.
    libc = ctypes.CDLL(None, use_errno=True) if _OPEN_FILES.is_dir() else None
    if libc is None or not hasattr(libc, "memfd_create"):
        yield path
        return
    content = path.read_bytes()
    plain = plain_pem(content)
    if plain == content and path.is_file():  # A pipe can only be read once.
        yield path
        return
    descriptor = libc.memfd_create(b"pem", _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    with open(descriptor, "wb", buffering=0) as copy:
        copy.write(plain)
        yield _OPEN_FILES / str(descriptor)
