"""Trust policies, and the checkpoints and keys that a client has accepted."""
