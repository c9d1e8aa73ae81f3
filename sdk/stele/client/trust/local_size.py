"""Remembers counts of blocks or saved checkpoints, to detect the rollback of a folder or bucket."""

from __future__ import annotations

import hashlib
import logging
import os
from pathlib import Path

import msgspec

from stele.client.trust.memory import state_path
from stele.common.files import write_private

_logger = logging.getLogger("stele.client")


class SizeFile:
    """A file with a ledger's id, and its last seen count of blocks or of saved checkpoints.

    An unusable file only turns the rollback check off.
    """

    def __init__(self, kind: str, location: Path | str, name: str) -> None:
        self._name = name
        self._path = state_path().parent / kind / hashlib.sha256(os.fsencode(location)).hexdigest()

    def read(self) -> tuple[str, int]:
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=tuple[str, int])
        except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
            _logger.debug("no size of ledger %s is remembered: %s", self._name, error)
            return "", 0

    def save(self, ledger_id: str, size: int) -> None:
        try:
            self._path.parent.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._path.parent.mkdir(exist_ok=True)
            write_private(self._path, msgspec.json.encode((ledger_id, size)))
        except OSError as error:
            _logger.debug("cannot remember the size of ledger %s: %s", self._name, error)


class RememberedSize:
    """A local ledger's block count when it was last used, saved to detect a rollback.

    Create this object before asking for the ledger's size. Otherwise another process could save a larger
    size in between, and the ledger would seem to have shrunk.
    """

    def __init__(self, folder: Path, name: str) -> None:
        self._folder, self._name = folder, name
        self._file = SizeFile("local", folder.resolve() / name, name)
        self._ledger_id, self._size = self._file.read()

    def note_opened(self, ledger_id: str, size: int) -> None:
        """Log a warning if the ledger has shrunk. That is no error, because tests restore their fixtures."""
        if ledger_id == self._ledger_id and size < self._size:
            _logger.warning(
                "ledger %s in %s has %d blocks, but had %d before. Unless you have restored an older copy on "
                "purpose, stop writing and put the newer folder back",
                self._name,
                self._folder,
                size,
                self._size,
            )
        if (ledger_id, size) != (self._ledger_id, self._size):
            self._ledger_id = ledger_id
            self._save(size)

    def note_closed(self, size: int) -> None:
        if size > self._size and size > self._file.read()[1]:
            self._save(size)

    def _save(self, size: int) -> None:
        self._size = size
        self._file.save(self._ledger_id, size)
