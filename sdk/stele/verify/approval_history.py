"""Follow the tables' rules through a journal, and check each block against them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from stele.format.errors import InvalidName
from stele.format.hold import Hold
from stele.format.names import check_table_name, table_name, table_number
from stele.format.signed_write import (
    SignerKey,
)
from stele.format.times import parse_time
from stele.rules.changes import check_change, check_concealed, is_former, released_holds
from stele.rules.erasure import Protection
from stele.rules.errors import Waiver
from stele.rules.table import Retention, Table
from stele.rules.writes import check_revision, check_write, restricts_revisions, restricts_writes
from stele.verify import shape
from stele.verify.approvals import RequiredSigners, signers_of_leaf
from stele.verify.catalogue import CATALOGUE, parse_table, rules_checked
from stele.verify.ended_retentions import EndedRetentions
from stele.verify.errors import BrokenChain, Incomplete, Malformed

if TYPE_CHECKING:
    from stele.rules.references import References, Referring
    from stele.verify.history import History


class ApprovalHistory:
    """Tracks the rules and declarations of all tables, and checks blocks against them."""

    def __init__(self, ledger: str, signers: Sequence[RequiredSigners] = (), first_seq: int = 0) -> None:
        """Track approval rules from block `first_seq` on. `signers` are required in addition to those rules.

        For a table older than `first_seq`, the first definition seen and its signatures are taken on trust.
        """
        self._ledger = ledger
        self._signers = signers
        self._is_whole = first_seq == 0
        self._first_seq = first_seq
        self._known_references: References | None = None
        self._referring: list[Referring] = []
        self.tables: dict[str, Table] = {}
        """The newest table of each name, among the tables defined in the blocks read so far."""
        self.keep_days: dict[str, int] = {}
        """The retention of every table seen, by id, even if another table has its name now."""
        self.opened_holds: dict[int, Hold] = {}
        """By hold id: the legal holds whose hidden details were read from the block that placed them."""
        self.ended_retentions = EndedRetentions()
        self.unsigned_releases = 0
        """How many holds ended without the signatures that they demand: earlier versions recorded none."""

    def append(self, leaf: shape.Leaf, seq: int, at: str, payload: bytes) -> None:
        """Process the next revision; `payload` is empty if withheld, erased or deleted.

        Raises VerificationError.
        """
        signers = signers_of_leaf(self._ledger, leaf, at)
        if leaf.table == CATALOGUE:
            if not payload:
                # Everybody may read these. Without it, the table would seem to have no rules.
                raise Incomplete(f"block {seq}: the entry of table {leaf.key!r} in the catalogue is withheld")
            self._take(leaf, seq, at, payload)
            return
        name = table_name(leaf.table)
        table = self.tables.get(name)
        if table is not None:
            # Under any other id, a write would escape the table's rules.
            if table.id != leaf.table or table.entry.state != "active":
                raise BrokenChain(
                    f"block {seq} writes to {leaf.table}, which is dropped or was never created"
                )
            if restricts_writes(table.entry):
                with rules_checked(f"signatures of version {leaf.version} of {leaf.key!r} in {leaf.table!r}"):
                    check_write(table.entry, leaf.op, leaf.key, map(SignerKey.parse, signers))
            if restricts_revisions(table.entry):
                with rules_checked(f"block {seq}"):
                    document = check_revision(
                        table.entry, leaf.op, leaf.key, payload, is_first=leaf.version == 0
                    )
                if put := self._references.referring(table.entry, leaf.key, document):
                    self._referring.append(put)
        if leaf.op != "put" and name in self._references.referrers:
            with rules_checked(f"block {seq}"):
                self._references.check_delete(name, leaf.key, is_searched=True)
        for wanted in self._signers:
            wanted.check(name, leaf.key, leaf.version, seq, signers)

    def end_block(self, seq: int, history: History | None) -> None:
        """Check that the foreign keys written in block `seq` refer to existing documents.

        Skips tables whose keys `history` does not fully know. Raises VerificationError.
        """
        puts, self._referring = self._referring, []
        if not puts or history is None:
            return

        def exists(name: str, key: str) -> bool:
            table_id = self.tables[name].id
            return table_number(table_id) < self._first_seq or history.newest_put(table_id, key) is not None

        with rules_checked(f"block {seq}"):
            for each in puts:
                each.check_written(exists)

    @property
    def _references(self) -> References:
        if self._known_references is None:
            from stele.rules.references import References  # A receipt does not need these rules.

            entries = (each.entry for each in self.tables.values())
            self._known_references = References(entries, is_whole=self._is_whole)
        return self._known_references

    def _take(self, leaf: shape.Leaf, seq: int, at: str, payload: bytes) -> None:
        try:
            check_table_name(leaf.key)
        except InvalidName as error:
            raise Malformed(f"block {seq}: entry in the catalogue: {error}") from None
        before, after = self.tables.get(leaf.key), parse_table(leaf.key, payload, seq, leaf.prev_seq)
        if before is not None:
            with rules_checked(f"block {seq}: table {before.id}"):
                check_change(self._ledger, before, after, seq, parse_time(at), Waiver.UNRECORDED_RELEASE)
            if not after.entry.released_by:
                released = released_holds(before.entry, after.entry)
                self.unsigned_releases += sum(each.release_quorum != 0 for each in released)
        elif self._is_whole and not after.entry.is_creation:
            raise BrokenChain(f"block {seq}: table {after.id} was created by no block")
        for held in {each.table_id for each in after.entry.holds if each.table_id is not None}:
            if not is_former(after, held, self._may_exist):
                raise Malformed(f"block {seq}: a hold names {held!r}, not a former table {leaf.key!r}")
        with rules_checked(f"block {seq}"):
            self._references.check_entry(after.entry)
        self.tables[leaf.key], self._known_references = after, None
        self.keep_days[after.id] = after.entry.keep_days

    def open_hold(self, table: str, seq: int, information: bytes) -> None:
        """Verify and remember the terms of the concealed hold that block `seq` places, if any.

        Raises VerificationError.
        """
        with rules_checked(f"block {seq}"):
            if hold := check_concealed(self.tables[table].entry, seq, information):
                self.opened_holds[seq] = hold

    def _may_exist(self, table_id: str) -> bool:
        return not self._is_whole or table_id in self.keep_days

    def protection(self, table_id: str) -> Protection:
        newest = self.tables.get(table_name(table_id))
        retention = Retention(self.keep_days.get(table_id, 0))
        found = Protection(table_id) if newest is None else Protection.of(table_id, newest, retention)
        return found._replace(holds=tuple([self.opened_holds.get(each.id, each) for each in found.holds]))

    def check_not_retained(self, erasure: shape.Erasure, header: shape.Header, written_at_us: int) -> None:
        """Raise Unapproved if the block erases content, written at `written_at_us`, within its retention."""
        protection = self.protection(erasure.table)
        with rules_checked(f"block {header.seq} at {header.at}"):
            if ended_us := protection.check_not_kept(erasure.key, written_at_us, parse_time(header.at)):
                self.ended_retentions.add(header.seq, ended_us)

    def check_erasure_approved(
        self, erasure: shape.Erasure, header: shape.Header, signers: Sequence[str], written_at_us: int | None
    ) -> None:
        """Raise Unapproved if an erasure lacks the approvals that its table requires.

        None are needed if contents written at `written_at_us` may have expired.
        """
        protection, keys = self.protection(erasure.table), map(SignerKey.parse, signers)
        with rules_checked(f"signatures of the erasure of {erasure.key!r} in block {header.seq}"):
            protection.check_approved(erasure.key, keys, written_at_us or 0, parse_time(header.at))

    def check_erasable(self, erasure: shape.Erasure, seq: int) -> None:
        """Raise VerificationError if block `seq` erases despite a legal hold, or in a nonexistent table."""
        if not self._may_exist(erasure.table):
            raise BrokenChain(f"block {seq} erases in table {erasure.table!r}, which was created by no block")
        with rules_checked(f"block {seq}"):
            self.protection(erasure.table).check_not_kept(erasure.key, None, 0)
