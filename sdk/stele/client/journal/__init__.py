"""A ledger's journal: blocks, checkpoints, exports and change streams."""

from stele.format.lazy import export_lazily

export_lazily(__name__)
