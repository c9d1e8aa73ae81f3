"""Measures a ledger with millions of events, beside another commit and PostgreSQL.

After a change to how files are written, delete `EVENTS/this` in the folder of `--data`.
"""
