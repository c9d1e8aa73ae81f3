"""Stele, a ledger database: formats, verifier, client and command line.

A subpackage is loaded when it is imported or first used.
"""

import sys

from stele.format.deprecation import OldModules
from stele.format.lazy import export_lazily

__version__ = "0.5.0"

export_lazily(__name__, **{"client.local": ("open", "open_async")})
sys.meta_path.append(OldModules())
