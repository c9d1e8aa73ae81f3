"""The Stele server: HTTP API, console, background work, and the command `steled`."""

__version__ = "0.9.0"
