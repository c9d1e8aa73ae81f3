"""The `stele` command line.

Exit codes are in exits.py, common settings in connection.py.
"""
