"""Benchmarks. Each package but `common` is a subject of ``python -m bench``, and has a module `command`.

`limits` has all sizes and durations.
"""
