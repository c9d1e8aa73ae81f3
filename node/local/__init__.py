"""The node of a local ledger. `stele.local` has the invariants, and starts it.

The folder is the working directory, and all paths are relative, so that the folder can be renamed.
"""
