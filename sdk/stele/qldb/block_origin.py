"""Tell blocks that were imported from QLDB from those that a client of QLDB's protocol has written.

Both kinds store an outline in `info["qldb"]`: a QLDB-format block as Ion text, without its documents.
"""

from __future__ import annotations

import re

# Stele writes its members in this order, and QLDB began with blockAddress. Look at the beginning only: the
# statements in a block may have any text.
_is_own = re.compile(r'\{transactionId:"\w+",entriesHash:').match
# They begin with plain text, which `re` finds several times as fast as a word boundary.
_block_hash = re.compile(r"blockHash:\{\{([^}]*)\}\}").search
_previous_hash = re.compile(r"previousBlockHash:\{\{([^}]*)\}\}").search


def imported_block_hash(outline: str) -> str | None:
    """QLDB's hash of an imported block, in base64; None for a block that Stele has made."""
    found = None if _is_own(outline) else _block_hash(outline)
    return None if found is None else found[1]


def previous_block_hash(outline: str) -> str | None:
    """QLDB's hash of the block before an imported one, in base64; None for a block that Stele has made."""
    found = None if _is_own(outline) else _previous_hash(outline)
    return None if found is None else found[1]


def is_native(outline: str) -> bool:
    """Whether a block imported in QLDB's format was first written through Stele's API.

    Such a block's Ion text has the member `stele` (stele.qldb.native). Text inside a statement cannot match,
    because its quotes are escaped.
    """
    return not _is_own(outline) and ',stele:{header:"{' in outline
