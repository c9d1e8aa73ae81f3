"""Rewrites that make a small answer cheap, one in each module.

A rewrite changes no row, warning or error. It applies only if `Dialect.rewrites` has its member.
"""
