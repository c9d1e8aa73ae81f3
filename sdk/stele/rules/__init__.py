"""The rules of a table: whether it may change, and whether a document may be written or erased.

Apply, imports, snapshots and the verifier gather the facts, and these pure functions decide. Replicas of two
releases must decide alike, so a stricter rule needs a `Waiver` for older logs (storage/versions/legacy.py).
"""
