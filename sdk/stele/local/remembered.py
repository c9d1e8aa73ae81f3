"""Remembers where a folder's journals end, so that its node can refuse a folder that has gone back in time.

The record lies outside the folder, in the state directory, and is named after the folder's path. Without a
usable state directory, nothing is remembered.
"""

from __future__ import annotations

import hashlib
import os
import shlex
from pathlib import Path
from typing import NamedTuple

import msgspec

from stele.common.state_directory import state_directory
from stele.wire.errors import FolderUnusable, Invalid


class JournalEnd(NamedTuple):
    """The number of a journal's blocks, and the hash of the last block in hex."""

    size: int
    head: str


class RememberedFolder:
    """The record of the folder at a real path. Only the node that has the folder's lock writes it."""

    def __init__(self, folder: str) -> None:
        self.folder = folder
        self._file = state_directory(Invalid) / "folders" / hashlib.sha256(os.fsencode(folder)).hexdigest()

    def read(self) -> dict[str, JournalEnd]:
        """The end of each ledger's journal, by name."""
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=dict[str, JournalEnd])
        except (OSError, msgspec.DecodeError, UnicodeDecodeError):
            return {}

    def save(self, ends: dict[str, JournalEnd]) -> None:
        """Overwrite the record in one call without a sync, as this follows every write. Raises OSError."""
        try:
            file = os.open(self._file, os.O_WRONLY)
        except FileNotFoundError:
            self._file.parent.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._file.parent.mkdir(exist_ok=True)
            file = os.open(self._file, os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            os.write(file, msgspec.json.encode(ends).ljust(os.fstat(file).st_size))
        finally:
            os.close(file)

    def forget(self) -> bool:
        """Delete the record, and return whether it existed. Raises OSError."""
        existed = self._file.exists()
        if existed:
            self._file.unlink()
        return existed

    def check_new(self) -> None:
        """Call before a folder is created. Raises FolderUnusable if its path has had a ledger."""
        for name, end in self.read().items():
            if not Path(self.folder, "keys").exists():  # Another process may just have created it.
                raise self.refusal(name, end, "now the folder is missing or empty")

    def refusal(self, name: str, end: JournalEnd, found: str) -> FolderUnusable:
        forget = shlex.join(["stele", "checkpoint", "forget", name, "--local", self.folder])
        return FolderUnusable(
            f"its ledger {name!r} had {end.size} blocks, but {found}. Put the latest folder back, or mount "
            f"its volume. If you have restored, replaced or removed it on purpose, run `{forget}`. "
            "Tests should set STELE_STATE_DIR to a new directory"
        )
