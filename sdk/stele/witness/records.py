"""Checkpoints cosigned by a witness: one file per log, replaced atomically."""

from __future__ import annotations

import hashlib
from pathlib import Path

from stele.common.files import write_private
from stele.common.system import lock_file
from stele.verify.checkpoint import Checkpoint, parse_checkpoint_text
from stele.verify.errors import VerificationError
from stele.verify.limits import ADD_CHECKPOINT_SIZE_BYTES_MAX
from stele.verify.note import split_note


class WitnessDamaged(Exception):
    """An unusable file of the witness.

    It is never overwritten: that would lose what was cosigned.
    """


class Records:
    """The latest cosigned note of each log, in a directory locked by one process."""

    def __init__(self, directory: Path) -> None:
        """Create and lock the directory.

        Raises WitnessDamaged when another process holds it.
        """
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._lock = lock_file(directory / "lock")
        except OSError as error:
            raise WitnessDamaged(f"cannot lock {directory}: {error.strerror or error}") from error
        self._directory = directory

    def close(self) -> None:
        """Release the directory for other processes."""
        self._lock.close()

    def count(self) -> int:
        """The number of known logs."""
        return sum(1 for _ in self._directory.glob("*.note"))

    def latest(self, origin: str) -> Checkpoint | None:
        """The latest checkpoint cosigned for a log. Raises WitnessDamaged."""
        path = self._path(origin)
        try:
            with path.open("rb") as file:
                text = file.read(ADD_CHECKPOINT_SIZE_BYTES_MAX + 1)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise WitnessDamaged(f"cannot read {path}: {error.strerror}") from error
        try:
            checkpoint = parse_checkpoint_text(split_note(text)[0])
        except VerificationError as error:
            raise WitnessDamaged(f"{path} cannot be read: {error}") from error
        if checkpoint.origin != origin:
            raise WitnessDamaged(f"{path} is of log {checkpoint.origin!r}, not {origin!r}")
        return checkpoint

    def keep(self, origin: str, note: str) -> None:
        """Replace the latest note of a log, and sync it to disk. Raises WitnessDamaged."""
        path = self._path(origin)
        try:
            write_private(path, note.encode())
        except OSError as error:
            raise WitnessDamaged(f"cannot write {path}: {error.strerror or error}") from error

    def _path(self, origin: str) -> Path:
        return self._directory / f"{hashlib.sha256(origin.encode()).hexdigest()}.note"
