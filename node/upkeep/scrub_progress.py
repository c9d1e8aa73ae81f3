"""Saves the progress of the background scrub in a file beside the store.

The file holds only numbers and no user data, because erasures do not clean it. It is not synced: if it is
lost, the scrub starts over.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import Annotated

import msgspec
import structlog

from stele.common.files import replacing

PROGRESS_FILE = "scrub.json"

_log = structlog.get_logger("node.scrubbing")

_Count = Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)]


class LedgerProgress(msgspec.Struct):
    """The scrub's progress in one ledger.

    `size` is the number of blocks when the round began. `part` is the phase of the check, and `position` the
    progress within that phase.
    """

    number: int
    size: _Count
    part: _Count = 0
    position: _Count = 0


class Progress(msgspec.Struct):
    """The saved state of the scrub.

    `finished_s` is when the last full pass ended, or when the scrub first started if no pass has ended.
    `ledgers` are the ledgers still to check in the current pass.
    """

    finished_s: float
    ledgers: list[LedgerProgress] = []


class ProgressFile:
    """Saves and loads the scrub's progress. Failures are only logged: the scrub can go on without it."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / PROGRESS_FILE

    def load(self) -> Progress:
        try:
            found = msgspec.json.decode(self._path.read_bytes(), type=Progress)
        except (OSError, ValueError, msgspec.DecodeError) as error:
            if not isinstance(error, FileNotFoundError):
                _log.warning("cannot read the scrub's progress; beginning a new round", reason=str(error))
            return Progress(time.time())
        return Progress(min(found.finished_s, time.time()), found.ledgers)

    def save(self, progress: Progress) -> None:
        save_progress(self._path, progress)


def save_progress(path: Path, progress: object) -> None:
    """Replace a file of progress. A failure is only logged, because it only makes a check repeat work."""
    try:
        with replacing(path, syncs=False) as file:  # A sync would block the event loop.
            file.write(msgspec.json.encode(progress))
    except OSError as error:
        _log.warning("cannot save the scrub's progress", reason=str(error))
