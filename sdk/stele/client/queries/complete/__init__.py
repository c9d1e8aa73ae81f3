"""Answers that are proved complete: `answering` fetches the ranges on which stele.complete evaluates a query.

These modules import the evaluator, which is slow, so import them on demand.
"""

from stele.format.deprecation import moved

for _name in ("advice", "parts", "recomputing", "statement", "trial"):
    moved(f"{__name__}.{_name}", f"stele.complete.{_name}")
