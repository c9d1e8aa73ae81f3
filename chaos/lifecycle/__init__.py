"""The lifecycle test: all features of a ledger together, on real nodes (docs/internals/testing.md)."""
