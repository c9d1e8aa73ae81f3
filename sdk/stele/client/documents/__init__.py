"""Reads and writes of documents: single, in transactions, signed and approved."""
