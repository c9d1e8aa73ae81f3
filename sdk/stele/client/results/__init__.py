"""Results as rows, data frames and Arrow batches."""

from stele.format.lazy import export_lazily

export_lazily(__name__)
