"""Tables that nodes create in a ledger when they are first needed, and alone write to.

They hold ordinary documents, so every verifier can check them. Their entries in the catalogue have `system`.
"""

from __future__ import annotations

import re
from typing import Final

CONTEXTS_TABLE: Final = "_stele_contexts"
"""The context of a transaction, in the same block, with the transaction's id in hex as key."""

ATTACHMENTS_TABLE: Final = "_stele_attachments"
"""The chunks and manifests of files."""

SYSTEM_TABLES: Final = frozenset((CONTEXTS_TABLE, ATTACHMENTS_TABLE))
"""The system tables with reserved names."""

ROOTS_TABLE: Final = "_index_roots"
"""The roots of provable indexes. If a user's table has this name, a number follows: `_index_roots_2`."""


def is_roots_name(name: str) -> bool:
    """Whether a system table with this name has the roots of provable indexes."""
    return re.fullmatch(f"{ROOTS_TABLE}(_[1-9][0-9]*)?", name) is not None
