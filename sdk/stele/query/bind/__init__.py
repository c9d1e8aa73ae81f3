"""Resolve names and operators, infer types, and refuse invalid uses. Reads no rows."""
