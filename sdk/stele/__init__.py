"""Stele, a ledger database: formats, verifier, client and command line.

Importing this package loads nothing else: import what you need from its subpackages.
"""

__version__ = "0.4.0"
