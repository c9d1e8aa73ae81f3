"""The versions of the protocol: which commands each has, and how earlier ones differ."""
