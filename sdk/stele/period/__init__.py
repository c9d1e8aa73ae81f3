"""Series of ledgers by day, month or year, and the permanent ledger that records their ends."""
