"""Reload a certificate when its files change."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Sequence
from pathlib import Path
from time import monotonic
from typing import Generic, TypeVar

logger = logging.getLogger(__name__)

REFUSED_AGAIN_S = 60.0
"""The interval between attempts to reload certificate or key files that were rejected as invalid."""

Made = TypeVar("Made")

_Fingerprint = tuple[tuple[int, int, int], ...]


def _admit(_new: object, _current: object) -> None:
    """The default `admit` callback of Reloaded: it never rejects a reloaded value."""


class Reloaded(Generic[Made]):
    """The result of `load`, reloaded when one of its files has changed.

    If changed files cannot be used, this is logged once and the previous result stays in use: while an
    operator replaces key and certificate one after the other, they do not match. Raises `invalid`
    when the files cannot be used at first.
    """

    def __init__(
        self,
        files: Sequence[Path],
        load: Callable[[], Made],
        admit: Callable[[Made, Made], None] = _admit,
        *,
        invalid: type[Exception],
    ) -> None:
        """Load a value from `files` by calling `load`, which is called again when the files change.

        On each reload, `admit(new, current)` may raise the exception `invalid` to keep the current value.
        """
        self._files = files
        self._load = load
        self._admit = admit
        self._invalid = invalid
        # Taken before the files are read, so that a change in between is noticed the next time.
        self._seen = self._fingerprint()
        self._made = load()
        self._again_s = math.inf
        self._refused = ""

    @property
    def refused(self) -> str:
        """Why the last reload of the watched files failed; empty if their current content is in use."""
        self.current()
        return self._refused

    def current(self) -> Made:
        fingerprint = self._fingerprint()
        # Refused files are tried again, because a certificate may only become valid later.
        if fingerprint != self._seen or monotonic() >= self._again_s:
            self._seen = fingerprint
            self._reload()
        return self._made

    def _reload(self) -> None:
        try:
            made = self._load()
            self._admit(made, self._made)
        except self._invalid as error:
            if str(error) != self._refused:
                logger.error("could not reload the certificate; keeping the current one: %s", error)
            self._refused, self._again_s = str(error), monotonic() + REFUSED_AGAIN_S
        else:
            logger.info("new certificate from %s", self._files[0])
            self._made, self._refused, self._again_s = made, "", math.inf

    def _fingerprint(self) -> _Fingerprint:
        """Return (ctime, inode, size) of each watched file, to detect changes; empty if one is missing."""
        try:
            found = [path.stat() for path in self._files]
        except OSError:
            return ()
        return tuple((each.st_ctime_ns, each.st_ino, each.st_size) for each in found)
