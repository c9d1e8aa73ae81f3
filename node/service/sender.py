"""The interface between a running statement and the protocol of its client."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from typing import Protocol

from node.access.read_notes import ReadNotes
from node.access.roles import Principal


class Sender(Protocol):
    """The sender of a statement, who may leave or lose permissions while it runs."""

    @property
    def principal(self) -> Principal:
        """The sender's name and grants as of the last `check`."""

    @property
    def read_notes(self) -> ReadNotes | None:
        """What the request has read, if the node keeps a log of reads."""

    async def check(self) -> None:
        """Authenticate the client again. Raises if its credentials were revoked, but not if they expired."""

    def unless_gone(self) -> AbstractAsyncContextManager[None]:
        """Cancel read-only work when the sender leaves. Raises Problem (client-gone) then."""

    def stamp(self, tx: bytes | None = None) -> tuple[bytes, int]:
        """Assign the request's transaction an id (`tx` if given); return (id, time in microseconds).

        The client can look up the transaction's outcome by this id.
        """

    def shows(self, ledger_id: bytes, read_seq: int) -> None:
        """Record which ledger and block were read, for the response, even if it is an error."""

    def import_id(self) -> bytes | None:
        """The id of the ledger that the sender is importing, if any. Raises Problem."""
