"""Keep the commit times of superseded revisions in a temporary file during verification."""

from __future__ import annotations

from stele.journal.spilled_store import spilled_store
from stele.verify.replaced_puts import ReplacedPuts


class SpilledPuts(ReplacedPuts):
    """Keeps the commit times of superseded puts in a temporary file.

    Memory thus does not grow with the number of revisions. All methods raise OSError if the file cannot be
    written or read.
    """

    def __init__(self) -> None:
        super().__init__(spilled_store())
