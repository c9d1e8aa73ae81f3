"""Seeded migrations and writes against a real PostgreSQL, while the source runs, stops and is killed.

After each round, `stele source compare` must be clean, no excluded value may be in the ledger, and the
application must not have waited a second for a lock. Each odd seed also hides a change or forges a
document, which must be reported.

The command prints the SQL of each seed that fails.
"""
