"""The versions of the protocol, and what earlier releases have left in a data directory."""
