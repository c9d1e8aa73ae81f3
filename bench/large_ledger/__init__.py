"""Measures a ledger with millions of events, beside another commit and PostgreSQL."""
