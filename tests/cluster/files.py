"""Search the files of nodes for contents."""

from __future__ import annotations

import secrets
from pathlib import Path

from chaos.checkers.traces import files_with


def unique_text() -> str:
    """72 bytes that occur nowhere else."""
    return "".join(chr(0x4E00 + secrets.randbelow(20_000)) for _ in range(24))


def holding(data: Path, what: bytes) -> dict[str, list[str]]:
    """By node, the files below its directory in `data` that hold these bytes."""
    found = {folder.name: files_with(folder, what) for folder in data.glob("n[0-9]")}
    return {node_id: names for node_id, names in found.items() if names}
