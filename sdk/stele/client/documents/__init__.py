"""Reads and writes of documents: single, in transactions, signed and approved."""

from stele.format.lazy import export_lazily

export_lazily(__name__)
