"""Trust policies, and the checkpoints and keys that a client has accepted."""

from stele.format.lazy import export_lazily

export_lazily(__name__)
