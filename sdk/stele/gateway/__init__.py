"""A gateway that speaks the protocol of PostgreSQL to its clients, and HTTP to the cluster."""
