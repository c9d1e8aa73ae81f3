"""Remembers how many checkpoints of a ledger a place has, to detect the loss of the newest."""

from __future__ import annotations

import hashlib
import logging
import os

import msgspec

from stele.client.trust.memory import state_path
from stele.common.files import write_private

_logger = logging.getLogger("stele.client")


class CountFile:
    """A file in the state directory with a count. An unusable file only turns the check off."""

    def __init__(self, location: str) -> None:
        self.path = state_path().parent / "places" / hashlib.sha256(os.fsencode(location)).hexdigest()

    def read(self) -> int:
        try:
            return msgspec.json.decode(self.path.read_bytes(), type=tuple[str, int])[1]
        except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
            _logger.debug("no count of saved checkpoints is remembered: %s", error)
            return 0

    def save(self, count: int) -> None:
        try:
            self.path.parent.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.path.parent.mkdir(exist_ok=True)
            write_private(self.path, msgspec.json.encode(("", count)))
        except OSError as error:
            _logger.debug("cannot remember the count of saved checkpoints: %s", error)
