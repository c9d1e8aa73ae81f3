"""Stele, a ledger database: formats, verifier, client and command line.

A subpackage is loaded when it is imported or first used.
"""

from stele.format.lazy import export_lazily

__version__ = "0.4.0"

export_lazily(__name__)
