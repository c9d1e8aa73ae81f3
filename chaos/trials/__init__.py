"""Workloads on ledgers of their own, each with its own checks.

Each module states its invariants.
"""
