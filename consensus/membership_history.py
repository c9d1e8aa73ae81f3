"""The memberships in a log, in order."""

from __future__ import annotations

import struct
from dataclasses import dataclass

from consensus import membership
from consensus.membership import Membership, MembershipInvalid

_INDEX = struct.Struct(">Q")


@dataclass(frozen=True, slots=True)
class MembershipEntry:
    """A membership, and the index of its log entry."""

    index: int
    membership: Membership


def encode(entry: MembershipEntry) -> bytes:
    """Encodes the membership as of a log's beginning: index (8) | membership."""
    return _INDEX.pack(entry.index) + membership.encode(entry.membership)


def decode(body: bytes) -> MembershipEntry:
    """Decodes a stored membership and its log index. Raises MembershipInvalid."""
    if len(body) < _INDEX.size:
        raise MembershipInvalid("a membership that is too short")
    return MembershipEntry(_INDEX.unpack_from(body)[0], membership.decode(body[_INDEX.size :]))


class MembershipHistory:
    """The membership as of a log's beginning, if there is one, and all later ones."""

    def __init__(self) -> None:
        self._entries: list[MembershipEntry] = []
        self.latest: MembershipEntry | None = None

    def append(self, entry: MembershipEntry) -> None:
        """Adds a membership entry, unless its index is already covered.

        The log's first entry may repeat the membership that is stored for the log's beginning.
        """
        if not self._entries or self._entries[-1].index < entry.index:
            self._entries.append(entry)
            self.latest = entry

    def truncate_from(self, index: int) -> None:
        """Reverts to the membership before `index` (thesis section 4.1)."""
        while self._entries and self._entries[-1].index >= index:
            self._entries.pop()
        self.latest = self._entries[-1] if self._entries else None

    def drop_before(self, index: int) -> None:
        """Forgets memberships that were replaced by `index` or earlier."""
        while len(self._entries) > 1 and self._entries[1].index <= index:
            del self._entries[0]

    def at(self, index: int) -> MembershipEntry | None:
        """The latest membership up to `index`; None while the bootstrap membership applies."""
        for each in reversed(self._entries):
            if each.index <= index:
                return each
        return None

    def since(self, index: int) -> list[MembershipEntry]:
        """The latest membership up to `index`, and all later ones."""
        first = self.at(index)
        return [each for each in self._entries if first is None or each.index >= first.index]

    @property
    def committed_index(self) -> int:
        """Index of the last membership that the log itself proves to be committed, or 0.

        A leader appends a membership only after the previous one is committed (F9).
        """
        return self._entries[-2].index if len(self._entries) > 1 else 0
