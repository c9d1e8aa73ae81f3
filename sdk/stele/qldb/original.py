"""Reconstruct the original Amazon QLDB block from a block imported into Stele.

The imported block's metadata holds the QLDB block as Ion text, without its documents. The documents are
stored as normal revisions, so that they can be erased. Putting them back reproduces QLDB's hashes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from amazon.ion.simple_types import IonPyDict

from stele.format.canonical import canonicalize
from stele.qldb.block_origin import imported_block_hash
from stele.qldb.document import from_json
from stele.qldb.errors import InvalidIon
from stele.qldb.ion import IonValue, read_text
from stele.qldb.native import NATIVE, NativeBlock

REDACTED = b'{"$ion":"null.struct"}'
"""The content of a revision that was redacted in QLDB."""

ERASED_AT_ORIGIN = "erased before the import from QLDB's format"
"""The erasure reason for a document that was already erased in the export, and imported as a placeholder."""


def original_block(block: Mapping[str, Any]) -> IonValue | None:
    """Reconstruct QLDB's block from a block as served (header, info, revisions).

    Returns None if it was not imported. A revision erased since then has no `data`, but keeps its hash.
    Raises InvalidIon.
    """
    outline = block["info"].get("qldb")
    if outline is None or imported_block_hash(outline) is None:
        return None
    contents = [canonicalize(each["data"]) if "data" in each else b"" for each in block["revisions"]]
    return with_documents(read_text(outline), contents)


def with_documents(outline: IonValue, contents: Iterable[bytes]) -> IonValue:
    """Put the documents back into `outline`, a QLDB block that was stored without them.

    `contents` is the canonical JSON of its revisions, in order; empty for deletions and erased contents.
    Raises InvalidIon.
    """
    if not isinstance(outline, IonPyDict):
        raise InvalidIon("the information of this block has no block of QLDB")
    left = (b"" if each == REDACTED else each for each in contents)
    if NATIVE in outline:
        outline[NATIVE] = NativeBlock.of(outline[NATIVE]).with_contents(left).ion()
    for revision in outline.get("revisions") or ():
        if "metadata" in revision:
            payload = next(left, b"")
            if payload:
                revision["data"] = from_json(payload)
                if "dataHash" in revision:
                    del revision["dataHash"]
    return outline
