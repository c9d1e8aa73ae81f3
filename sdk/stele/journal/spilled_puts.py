"""A verifier's times of replaced puts, in a temporary file."""

from __future__ import annotations

from stele.journal.spilled_store import spilled_store
from stele.verify.replaced_puts import ReplacedPuts


class SpilledPuts(ReplacedPuts):
    """Keeps the times in a temporary file, so that memory does not grow with the number of revisions.

    All methods raise OSError if the file cannot be written or read.
    """

    def __init__(self) -> None:
        super().__init__(spilled_store())
