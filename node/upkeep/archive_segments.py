"""Makes the signed segments that the archiver stores (stele.backup.segment), on the leader."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Iterable
from functools import partial
from itertools import islice

import msgspec

from consensus.log import record
from consensus.replica import Replica
from node.background import on_thread
from node.problems import Problem
from node.trust.hardware import sign_with
from node.trust.signing import Signing
from stele.backup.segment import Body, Head, Served, SignedCheckpoint, SignedHead, digest, message
from stele.format.note import SigningKey
from stele.hardware import HardwareKeyError
from stele.wire.cluster import ArchivePosition, JournalEnd
from storage.commands import decode_group
from storage.ledger_state import LedgerState
from storage.store import Store

RECORDS_SIZE_BYTES_MAX = 4 << 20
"""The size limit for the records of a segment. A single larger entry is still sent."""

CHECKPOINTS_MAX = 2_048
"""The most checkpoints in a segment. Beyond this, it gets only the newest of each ledger."""

NEWEST_CHECKPOINTS = 2
"""How many of a ledger's newest checkpoints stand for all. The very newest may still lack cosignatures."""

_HASHED_AT_ONCE_SIZE_BYTES_MAX = 256 << 10


def journal_ends(states: Iterable[LedgerState]) -> tuple[JournalEnd, ...]:
    return tuple(JournalEnd(each.number, each.size, each.tree.root(each.size).hex()) for each in states)


class Segments:
    """Reads segments from this node's log. Belongs to one event loop."""

    def __init__(self, store: Store, replica: Replica, signing: Signing) -> None:
        self._store = store
        self._replica = replica
        self._signing = signing
        self._epoch = secrets.token_hex(8)
        """Tells this store's cursors from those of other nodes, and of earlier starts."""
        self._sizes: dict[int, int] = {}
        self._grown: tuple[JournalEnd, ...] = ()

    def check_continues(self, position: ArchivePosition) -> None:
        """Raise Problem unless the log has the entry at which the archive ends."""
        after, first_index = position.after, self._replica.status().first_index
        if after is None:
            return
        if after < first_index:
            raise Problem(
                "archive-gap", f"the archive ends at entry {after}, but the log begins at {first_index}"
            )
        if after > self._store.machine.applied_index or self._hash_at(after).hex() != position.previous:
            raise Problem("archive-gap", f"entry {after} of the archive belongs to another history")

    async def after(self, position: ArchivePosition, asked_us: int) -> tuple[bytes, bool]:
        """The encoded segment after a position, and whether it has entries. Raises Problem.

        Call it right after `check_continues`, and after a read barrier that began at `asked_us`.
        """
        key = self._signing.log_key()
        if key is None:
            raise Problem("log-key-missing", "the leader lacks the log's current key, which signs segments")
        applied_index = self._store.machine.applied_index
        after = applied_index if position.after is None else position.after
        previous, records = self._hash_at(after), self._records(after, applied_index)
        is_current = after + len(records) == applied_index
        cursor, changed = self._changes(position.cursor) if is_current else (position.cursor, None)
        has_all = is_current and changed is None
        states = self._store.machine.ledgers.values()
        journals = journal_ends(states) if has_all else self._grown_last()
        at_us = asked_us
        if records:  # A write that was acknowledged before an entry was proposed precedes that entry.
            last_us = min(decode_group(record.payload_of(records[-1])).at, time.time_ns() // 1000)
            at_us = max(asked_us, last_us) if is_current else last_us
        # Nothing was awaited so far, so the records and the journals are of one moment.
        body = Body(records, await self._checkpoints(changed) if is_current else []).encoded()
        is_small = len(body) <= _HASHED_AT_ONCE_SIZE_BYTES_MAX
        head = Head(
            chain=position.chain,
            after=after,
            previous=previous,
            last=after + len(records),
            end=digest(records[-1]) if records else previous,
            at_us=at_us,
            is_current=is_current,
            journals=journals,
            has_all_journals=has_all,
            body_size_bytes=len(body),
            body_sha256=digest(body) if is_small else await on_thread(partial(digest, body)),
            log_key=key.public_key().public_bytes_raw(),
        )
        encoded, signer = msgspec.msgpack.encode(head), SigningKey("archive", key)
        try:
            signature = await sign_with([signer], partial(signer.sign_bytes, message(encoded)))
        except HardwareKeyError as error:
            raise Problem("log-key-missing", str(error)) from error
        return msgspec.msgpack.encode(Served(SignedHead(encoded, signature), body, cursor)), bool(records)

    def _hash_at(self, index: int) -> bytes:
        return digest(self._replica.records(index, index, 0)[0])

    def _records(self, after: int, last: int) -> list[bytes]:
        """Records after an index that end with a regular entry, as the entry at `last` is."""
        found = self._replica.records(after + 1, last, RECORDS_SIZE_BYTES_MAX) if after < last else []
        while found and record.kind_of(found[-1]) is not record.Kind.REGULAR:
            found += self._replica.records(after + len(found) + 1, last, 0)
        return found

    def _grown_last(self) -> tuple[JournalEnd, ...]:
        """Journals that include the one with the cluster's newest block."""
        states = self._store.machine.ledgers.values()
        if grown := [each for each in states if self._sizes.get(each.number) != each.size]:
            self._sizes, self._grown = {each.number: each.size for each in states}, journal_ends(grown)
        return self._grown

    def _changes(self, cursor: str) -> tuple[str, set[tuple[int, int]] | None]:
        """A new cursor, and the checkpoints that were cosigned since `cursor`; None if that is unknown."""
        rows = self._store.checkpoints
        epoch, _, kept = cursor.partition("-")
        changed = rows.cosigned_since(int(kept)) if epoch == self._epoch and kept.isdecimal() else None
        is_few = changed is not None and len(changed) <= CHECKPOINTS_MAX
        return f"{self._epoch}-{rows.cosignatures_kept}", changed if is_few else None

    async def _checkpoints(self, changed: set[tuple[int, int]] | None) -> list[SignedCheckpoint]:
        """The checkpoints with these (ledger number, size), or for None the newest of every ledger."""
        rows, found = self._store.checkpoints, []
        if changed is None:
            changed = set()
            for number in [each.number for each in self._store.machine.ledgers.values()]:
                changed.update(
                    (number, size) for size, _ in islice(rows.descending(number), NEWEST_CHECKPOINTS)
                )
                await asyncio.sleep(0)
        for number, size in sorted(changed):
            if (note := self._signing.checkpoints.durable_note(number, size)) is not None:
                lines = [(each.key_id, each.name, each.line) for each in rows.cosignatures(number, size)]
                found.append(SignedCheckpoint(number, size, note, lines))
            await asyncio.sleep(0)
        return found
