"""Tables that nodes create in a ledger when they are first needed, and alone write to.

They hold ordinary documents, so every verifier can check them. Their entries in the catalogue have `system`.
"""

from __future__ import annotations

from typing import Final

CONTEXTS_TABLE: Final = "_stele_contexts"
"""The context of a transaction, in the same block, with the transaction's id in hex as key."""

ATTACHMENTS_TABLE: Final = "_stele_attachments"
"""The chunks and manifests of files."""

SYSTEM_TABLES: Final = frozenset((CONTEXTS_TABLE, ATTACHMENTS_TABLE))
