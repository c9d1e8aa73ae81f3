"""Closures and algorithms that compute values from rows."""
