"""Keeps the pause between two passes for expired contents through a restart."""

from __future__ import annotations

import time
from pathlib import Path

import msgspec
import structlog

from stele.common.files import replacing

PAUSE_FILE = "erasing.json"

SAVED_PAUSE_S_MIN = 60.0
"""A shorter pause is not saved, because its pass costs little."""

_log = structlog.get_logger("node.erasing")


class _Pause(msgspec.Struct):
    began_s: float
    length_s: float


class PauseFile:
    """Saves and loads the pause. Failures are only logged, because they just bring the next pass forward."""

    def __init__(self, data_dir: Path, length_s_max: float) -> None:
        self._path = data_dir / PAUSE_FILE
        self._length_s_max = length_s_max

    def left_s(self) -> float:
        """The seconds that are left of the last pause."""
        try:
            pause = msgspec.json.decode(self._path.read_bytes(), type=_Pause)
        except (OSError, ValueError, msgspec.DecodeError) as error:
            if not isinstance(error, FileNotFoundError):
                _log.warning("cannot read the pause after the last pass", reason=str(error))
            return 0.0
        length_s, passed_s = min(pause.length_s, self._length_s_max), time.time() - pause.began_s
        # After the clock was set back, each restart would begin the pause again.
        return length_s - passed_s if 0 <= passed_s < length_s else 0.0

    def begin(self, wanted_s: float) -> float:
        """Save a pause that begins now, and return its length."""
        length_s = min(wanted_s, self._length_s_max)
        try:
            if length_s < SAVED_PAUSE_S_MIN:
                self._path.unlink(missing_ok=True)
            else:
                with replacing(self._path, syncs=False) as file:  # A sync would block the event loop.
                    file.write(msgspec.json.encode(_Pause(time.time(), length_s)))
        except OSError as error:
            _log.warning("cannot save the pause after a pass", reason=str(error))
        return length_s
