"""Bounds on reading a journal export. Names end in their unit."""

from __future__ import annotations

from typing import Final

EXPORT_OBJECTS_MAX: Final = 1_000_000
"""Files in the export's folder."""

MANIFEST_SIZE_BYTES_MAX: Final = 128 << 20
"""The maximum size of a manifest file. Enough to list a million data files."""

DIGEST_SIZE_BYTES_MAX: Final = 64 << 10
"""The maximum size of a file with a saved QLDB digest."""

DIGESTS_MAX: Final = 10_000

BLOCK_SIZE_BYTES_MAX: Final = 64 << 20
"""One block. QLDB committed at most 4 MB of documents at once."""

SYMBOLS_SIZE_BYTES_MAX: Final = 4 << 20
"""The maximum total size of the symbol tables in effect at once in binary Ion."""

NOTES_SHOWN_MAX: Final = 100
"""The most blocks, and documents, that a report lists per kind of unverified data. It still counts all."""

DOCUMENTS_COUNTED_MAX: Final = 20_000_000
"""The most documents that are checked for gaps in their versions. A million take 130 MB of memory."""
