"""Commands that define ledgers, tables and indexes, and show their storage."""
