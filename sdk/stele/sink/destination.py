"""What a sink needs of a destination."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol

import msgspec

from stele.client import Ledger
from stele.sink.changes import RawChange
from stele.sink.errors import DestinationRefused


class Progress(msgspec.Struct, frozen=True):
    """How far a destination has received the `tables` of a ledger. Empty `tables` means all.

    It has every change up to `position`, and may have parts of those up to `begun`. Blocks before
    `first_seq` were skipped, or may have gone to another destination.
    """

    tables: tuple[str, ...]
    position: str | None = None
    begun: str | None = None
    first_seq: int = 0

    async def check(self, ledger: Ledger, tables: tuple[str, ...]) -> None:
        """Raise DestinationRefused, PositionLost or LedgerReplaced unless a sink can continue from here."""
        if tables != self.tables:
            raise DestinationRefused(
                f"this sink was started for {', '.join(self.tables) or 'all tables'}: name the same tables, "
                "or begin another sink with its own folder or position file"
            )
        # A position without a hash, from --from, cannot show a recovery.
        if self.position and ("-" in self.position or not self.begun):
            await ledger.check_position(self.position)
        if self.begun:
            await ledger.check_position(self.begun)


class Destination(Protocol):
    """Where a sink writes its changes.

    Its methods raise DestinationDown and DestinationRefused. After a failure, it is opened again.
    """

    batch_size_bytes: int

    def open(self, ledger: Ledger, tables: tuple[str, ...]) -> AbstractAsyncContextManager[Progress]:
        """Connect, and yield the saved position to resume from, validated against `ledger` and `tables`."""

    async def write(self, ledger: Ledger, changes: Sequence[RawChange]) -> None:
        """Store the next changes, and then their stream position.

        The first call includes all of an interrupted batch: the changes up to `Progress.begun`.
        """
