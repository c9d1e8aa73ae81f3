"""HTTP requests to the cluster: endpoints, connections, retries and deadlines."""

from stele.format.lazy import export_lazily

export_lazily(__name__)
