"""The ledger's formats: canonical JSON, names, times, blocks, trees, signed notes.

All functions are pure. Verification is in `stele.verify`, which shares only canonical JSON, names and
times with this package.
"""

from stele.format.lazy import export_lazily

export_lazily(__name__)
