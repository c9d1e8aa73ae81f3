"""Answers that are proved complete: `answering` fetches the ranges on which stele.complete evaluates a query.

These modules import the evaluator, which is slow, so import them on demand.
"""
