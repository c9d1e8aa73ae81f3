"""The node that serves ledgers from a local folder. `stele.local` starts it, and documents the invariants.

The folder is the working directory, and all paths are relative, so that the folder can be renamed.
"""
