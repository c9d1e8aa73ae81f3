"""Commands that verify a ledger, and that make receipts, reports and trust policies."""
