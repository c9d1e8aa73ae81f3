"""Values: their types, order, arithmetic and functions."""

from stele.format.lazy import export_lazily

export_lazily(__name__)
