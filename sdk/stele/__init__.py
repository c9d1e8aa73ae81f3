"""Stele, a ledger database: formats, verifier, client and command line.

A subpackage is loaded when it is imported or first used.
"""

import sys
from typing import TYPE_CHECKING

from stele.format.deprecation import OldModules
from stele.format.lazy import export_lazily

if TYPE_CHECKING:
    from stele.client.local import open as open
    from stele.client.local import open_async as open_async

__version__ = "0.4.0"

export_lazily(__name__, **{"client.local": ("open", "open_async")})
sys.meta_path.append(OldModules())
