"""Tables, their indexes, and their retention."""

from stele.format.lazy import export_lazily

export_lazily(__name__)
