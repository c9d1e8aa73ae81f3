"""PartiQL queries, evaluated by a node or verified by the client."""
