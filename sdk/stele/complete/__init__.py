"""Evaluate a query on proved ranges of provable indexes, for the client and for receipts of statements.

`statement` plans the query, and `trial` runs it on the ranges at hand and notes what else it reads. These
modules import the evaluator, which is slow, so import them on demand.
"""
