"""Check the signatures in the blocks that this node has missed, as storage/apply/signature_checks.py does.

A valid signature is not enough: it may have been given for another copy of the ledger, or only together
with those of other writes.
"""

from __future__ import annotations

from collections.abc import Sequence
from heapq import merge
from itertools import repeat

import msgspec

from stele.format.block import parse_header
from stele.format.erasure import parse_erasure, signatures_of_erasure
from stele.format.errors import FormatError, InvalidSignedWrite
from stele.format.names import make_table_id
from stele.format.signed_write import Signed, SignerKey, signers_of, transaction_nonce
from stele.rules.writes import check_names
from storage import rows
from storage.apply.revision_checks import statement_of
from storage.approval_requests import nonce_prefix
from storage.database.engine import Engine
from storage.errors import RulesViolated
from storage.journal.blocks import Leaf, decode_leaf
from storage.ledger_state import LedgerState, stored_blocks
from storage.snapshot.received.tables import TableChange, changes_of
from storage.versions.command_versions import LATEST_VERSION
from storage.versions.legacy import legacy_at


def check_signatures(
    received: Engine, own: LedgerState | None, found: LedgerState, required_version: int
) -> None:
    """Check the signatures in a snapshot's new blocks. Raises RulesViolated.

    `found` is the snapshot's ledger, and `own` this node's. If `own` is None, all blocks are new.
    `required_version`, the protocol version before the new blocks, must be at least MARKED_REQUEST_VERSION.
    """
    signatures = _Signatures(own, found, required_version)
    # The log accepts the nonce of a waiting request.
    if not all(signatures.is_of_request(each.nonce) for each in found.approval_requests.values()):
        raise RulesViolated(
            "nonce", f"the leader's snapshot lacks the nonce of a request, of ledger {found.name!r}"
        )
    seq = first_seq = 0 if own is None else own.size
    # Lazily, because a table may have had many changes.
    ordered = [
        zip(repeat(name), changes_of(received, found.number, name, first_seq)) for name in found.tables
    ]
    changes = merge(*ordered, key=lambda each: each[1].seq)
    try:
        change = next(changes, None)
        for seq, block in stored_blocks(received, found.number, first_seq, found.size):
            signatures.check_block(block)
            if change is not None and change[1].seq == seq:
                signatures.check_change(*change)
                change = next(changes, None)
    except (FormatError, msgspec.MsgspecError) as error:
        raise RulesViolated(
            "signatures",
            f"the leader's snapshot lacks valid signatures in block {seq}, of ledger {found.name!r}: {error}",
        ) from error


class _Signatures:
    """Checks the signatures in consecutive blocks. Its methods raise FormatError."""

    def __init__(self, own: LedgerState | None, found: LedgerState, required_version: int) -> None:
        self._ledger = found.row.id.hex()
        self._copy_id = found.row.copy_id
        self._entries = {} if own is None else {each.id: each.entry for each in own.tables.values()}
        versions = range(required_version, LATEST_VERSION + 1)
        self._prefixes = tuple([legacy_at(each).nonce(nonce_prefix(self._copy_id)) for each in versions])
        # Requests from before that version have another prefix, or none.
        self._waiting = set() if own is None else {each.nonce for each in own.approval_requests.values()}

    def check_block(self, block: rows.StoredBlock) -> None:
        if not block.leaves:
            self._check_erasure(block)
            return
        writes = [(leaf, leaf.signed) for leaf in map(decode_leaf, block.leaves) if leaf.signed is not None]
        if writes:
            self._check_writes(writes, parse_header(block.header).at_us)

    def check_change(self, name: str, change: TableChange) -> None:
        """Check that a signed hold release or rule change is meant for this copy of the ledger.

        Also checks the approvers' names, and remembers the table's new rules. tables.py checks the
        rest.
        """
        table, entry = make_table_id(name, change.number), change.entry
        if entry.released_by and entry.released_in != self._copy_id:
            raise InvalidSignedWrite("they release a hold in another copy of the ledger")
        if entry.approvals is not None and entry.approvals.since == change.seq and entry.approvals.signed:
            self._check_nonce(entry.approvals.signed)
            self._check_names(
                table, [SignerKey.parse(each.key) for each in entry.approvals.signed.signatures]
            )
        self._entries[table] = entry

    def is_of_request(self, nonce: str | None) -> bool:
        """Whether `nonce` could belong to an approval request of this ledger, and not of another copy."""
        return (nonce or "").startswith(self._prefixes) or nonce in self._waiting

    def _check_names(self, table: str, signers: Sequence[SignerKey]) -> None:
        if table in self._entries:
            check_names(self._entries[table], signers)

    def _check_nonce(self, signed: Signed) -> None:
        """Reject signatures replayed from another transaction or another copy of the ledger.

        The signed nonce must be the id of this copy, or the nonce of one of its approval requests.
        """
        if signed.nonce != self._copy_id and not self.is_of_request(signed.nonce):
            raise InvalidSignedWrite("they are of another transaction, or of another copy of the ledger")

    def _check_writes(self, writes: Sequence[tuple[Leaf, Signed]], at_us: int) -> None:
        together = transaction_nonce(
            [statement_of(self._ledger, leaf, None, self._copy_id) for leaf, _ in writes]
        )
        for leaf, signed in writes:
            if signed.nonce != together:
                self._check_nonce(signed)
            statement = statement_of(self._ledger, leaf, signed.expires, signed.nonce)
            self._check_names(leaf.table, signers_of(statement, signed, at_us))

    def _check_erasure(self, block: rows.StoredBlock) -> None:
        header = parse_header(block.header)
        signed = signatures_of_erasure(block.information) if header.kind == "erasure" else None
        if signed is None:
            return
        self._check_nonce(signed)
        made = parse_erasure(block.information)
        statement = made.statement(self._ledger, signed)
        self._check_names(made.table, signers_of(statement, signed, header.at_us))
