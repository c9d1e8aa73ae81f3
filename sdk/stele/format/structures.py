"""Prepare msgspec's type information before threads or forks can use it.

msgspec 0.22 builds the information of a structure when it is first decoded. A second thread that decodes the
same structure meanwhile crashes the process with signal 11. So does a child forked meanwhile, which inherits
the incomplete information.
"""

from __future__ import annotations

import msgspec


def work_out_structures(*packages: str) -> None:
    """Make msgspec cache the type information of every Struct defined so far in these top-level packages."""
    found: list[type[msgspec.Struct]] = [msgspec.Struct]
    for structure in found:
        found += structure.__subclasses__()
        if structure.__module__.partition(".")[0] in packages:
            msgspec.json.Decoder(structure)
