"""A copy of a ledger as Delta Lake tables. It needs the extra `delta`."""
