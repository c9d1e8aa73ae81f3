"""Write the rows of a snapshot into a copy of this node's own database.

A compromised leader could craft RocksDB files whose rows pass all checks and vanish later, for example by
deletions with future sequence numbers. So a node with data takes rows from a snapshot, and no files.
"""

from __future__ import annotations

from collections.abc import Iterable

from storage import keys, rows
from storage.check.findings import Progress
from storage.check.fsck import ranges_without
from storage.check.fsck.journal import CheckedJournal
from storage.check.fsck.records import check_first_answer
from storage.database.engine import Engine
from storage.erasure.erased_ranges import Range, under
from storage.errors import RulesViolated
from storage.index.definition import Progress as IndexProgress
from storage.index.definition import encode_progress
from storage.index.provable import NODES
from storage.ledger_state import LedgerState
from storage.snapshot.received.blocks import IMPLIED_KINDS, MissedBlocks
from storage.snapshot.received.indexes import continued_indexes
from storage.snapshot.received.rows import Refusal, RowWriter, differing_rows, refusing_damage
from storage.store import Store

_DROPPED_INDEX = encode_progress(IndexProgress("dropped"))
_PROGRESS_EVERY_ROWS = 4_096
_OWN_KINDS = (b"K", b"Q", b"V", keys.STATE_NODES, keys.OLD_BUCKETS, keys.SAVED_TREES, keys.LEARNED)
"""Key prefixes of the rows that are not copied from a snapshot.

They hold the state maps, and the checkpoints and cosignatures (conflicting ones too), which storage cannot
verify. This node signs the newest checkpoints itself, and asks its peers for their cosignatures.
The sender's results of scans would hide erasures that this node has yet to purge.
"""


def write_changes(store: Store, sent: Engine, copy: Engine, progress: Progress) -> dict[str, CheckedJournal]:
    """Update `copy`, a copy of this node's database, with the rows of the snapshot `sent`.

    Returns, for each local ledger that the snapshot extends, the initial state for verifying its new blocks.

    The files of `copy` still have the bytes of ledgers and indexes that were deleted meanwhile. So `copy`
    gets markers that make this node purge them (storage/upkeep/clearing.py), even if the sender has
    finished its own purge. Raises RulesViolated, DiskSpaceShort, StorageFailed and OSError.
    """
    changes, continued = _Changes(store.engine, sent, copy, progress), {}
    changes.take(keys.LEDGERS)
    changes.take(keys.DELETIONS)
    found = {key: rows.decode_ledger(row) for key, row in copy.scan(*under(keys.LEDGERS))}
    numbers = {each.number for each in found.values()}
    for name, own in store.machine.ledgers.items():
        row = found.get(keys.ledger_row(name))
        is_same = row is not None and row.id == own.row.id
        # The blocks of an unfinished import may still change any row, or remove the ledger.
        if is_same and own.phase != "copying":
            with refusing_damage(f"ledger {name!r}"):
                continued[name] = changes.continue_ledger(own)
        elif own.number not in numbers:
            changes.delete_ledger(own)
        elif not is_same:
            changes.delete(keys.of_ledger(kind, own.number) for kind in _OWN_KINDS)
    changes.take_rest()
    for key in (keys.FORMAT, keys.APPLIED_INDEX):  # `check_received` has read them from `sent`.
        if copy.get(key) != sent.get(key):
            raise RulesViolated("rows", f"the leader's snapshot has two values of the row {key.decode()}")
    return continued


class _Changes:
    """Copies the changed rows of a received snapshot into a copy of this node's database.

    No key range is copied twice, because a malicious snapshot could return other rows the second time.
    """

    def __init__(self, own: Engine, sent: Engine, copy: Engine, progress: Progress) -> None:
        self._own = own
        self._sent = sent
        self._copy = copy
        self._progress = progress
        self._writer = RowWriter(copy)
        self._settled: list[bytes] = [*_OWN_KINDS]
        """Key prefixes that `take_rest` must not copy from the snapshot: already handled, or node-local."""

    def continue_ledger(self, own: LedgerState) -> CheckedJournal:
        number = own.number
        self.take(keys.journal_end(number))
        self.take(keys.of_ledger(keys.INDEX_PROGRESS, number))
        last = keys.block(number, own.size - 1)
        if self._sent.get(last) != self._own.get(last):
            raise RulesViolated(
                "journal",
                f"the leader's snapshot lacks the blocks that this node has, of ledger {own.name!r}",
            )
        size = rows.decode_journal_end(self._copy.get(keys.journal_end(number)) or b"").size
        known = MissedBlocks(own, self._sent, self._copy).append(size, self._progress)
        self._settled += [keys.of_ledger(kind, number) for kind in IMPLIED_KINDS]
        for _, index in continued_indexes(own, self._copy):
            self._settled += [index.prefix, index.tree_prefix + NODES]
        self._take_first_answers(own)
        return known

    def _take_first_answers(self, own: LedgerState) -> None:
        """Check and copy the snapshot's changes to a ledger's idempotency records.

        Commands without a block change these rows too, so all rows are compared.
        """
        prefix, report = keys.of_ledger(b"I", own.number), Refusal()
        for key, row in differing_rows(self._copy, self._sent, *under(prefix)):
            if row is not None:
                check_first_answer(self._copy, report, own.name, key, row)
            self._writer.set(key, row)
        self._settled.append(prefix)

    def delete_ledger(self, own: LedgerState) -> None:
        self.delete(keys.of_ledger(bytes([kind]), own.number) for kind in keys.PER_LEDGER_KINDS)
        applied_index = int.from_bytes(self._sent.get(keys.APPLIED_INDEX) or b"", "big")
        self._writer.set(keys.deletion(own.number), rows.encode(rows.DeletionRow(applied_index, own.name)))

    def delete(self, prefixes: Iterable[bytes]) -> None:
        batch = self._copy.batch()
        for prefix in prefixes:
            batch.delete_range(*under(prefix))
            self._settled.append(prefix)
        self._copy.write(batch)

    def take(self, prefix: bytes) -> None:
        self._take_range(under(prefix))
        self._settled.append(prefix)

    def take_rest(self) -> None:
        for each in ranges_without(self._settled):
            self._take_range(each)

    def _take_range(self, bounds: Range) -> None:
        for done, (key, row) in enumerate(differing_rows(self._own, self._sent, *bounds), 1):
            if row is None and key.startswith(keys.INDEX_PROGRESS):
                self._writer.set(key, _DROPPED_INDEX)
            elif row is not None or not key.startswith(keys.DELETIONS):
                self._writer.set(key, row)
            if done % _PROGRESS_EVERY_ROWS == 0:
                self._progress("rows", done, max(done, self._sent.rows_estimated))
        self._writer.flush()
