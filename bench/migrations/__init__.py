"""Definitions on a large table, and large transactions."""
