"""The `stele` command line.

Exit codes are in exits.py, common settings in connection.py.
"""

from stele.format.lazy import export_lazily

export_lazily(__name__)
