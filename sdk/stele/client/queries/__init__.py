"""PartiQL queries, evaluated by a node or verified by the client."""

from stele.format.lazy import export_lazily

export_lazily(__name__)
