"""Check that a received store keeps what the rules of this node's ledgers protect.

Commands are checked when they are applied, but a snapshot replaces their result. A compromised leader could
otherwise send one without contents under retention or hold, or without the approval rules of a table.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from stele.format.block import parse_header
from stele.format.erasure import parse_erasure, signatures_of_erasure
from stele.format.errors import FormatError, InvalidName
from stele.format.hold import Hold
from stele.format.names import OWN_LEDGERS, check_ledger_name, check_table_name
from stele.format.signed_write import (
    ApprovalRule,
    Approvals,
    erasure_statement,
    lacking,
    signers_of,
)
from storage import keys, limits, rows
from storage.apply.well_formed import malformed
from storage.approval_requests import decode_request
from storage.check.findings import Progress
from storage.command_versions import LATEST_TIME_VERSION, MARKED_REQUEST_VERSION, STRICT_VERSION
from storage.commands import RequestApprovalOnce
from storage.engine import Engine
from storage.errors import BlockBackdated, RulesViolated, SnapshotFault
from storage.journal.blocks import decode_leaf, table_number
from storage.ledger_state import (
    CATALOGUE_NUMBER,
    CATALOGUE_TABLE,
    CatalogueEntry,
    LedgerState,
    stored_block,
    stored_blocks,
    table_changed,
    table_id,
)
from storage.retention import DAY_US, Retention, holds_on, kept_until_us, ledger_kept_until_us
from storage.snapshot.received_journal import check_continued, check_shared_rows
from storage.snapshot.received_revisions import check_missed_revisions
from storage.snapshot.received_rows import paired_rows
from storage.snapshot.received_signatures import check_signatures
from storage.snapshot.received_tables import (
    TableChange,
    approval_rules,
    changes_of,
    check_table_numbers,
    check_tables,
)
from storage.store import Store

_decode_entry = msgspec.json.Decoder(CatalogueEntry).decode


def check_rules_kept(
    store: Store, received: Engine, ledgers: Mapping[str, LedgerState], progress: Progress
) -> None:
    """Compare the ledgers of `store` with those in `received`, which are `ledgers`.

    Raises RulesViolated, BlockBackdated, and what `LedgerMachine.check_time` raises if only
    the time could permit a loss.
    """
    required = _required_version(received)
    if required < store.required_version:
        raise RulesViolated(
            "protocol",
            f"the leader's snapshot requires version {required} of the protocol, and the log has required "
            f"version {store.required_version}, with which commands are checked more strictly",
        )
    check_shared_rows(received, ledgers)
    if store.required_version >= STRICT_VERSION:
        _check_next_ledger(store, received, len(ledgers))
    # An unfinished import is not protected yet: its blocks may still erase contents, or remove it.
    known = {name: own for name, own in store.machine.ledgers.items() if not own.is_copy}
    for name, each in known.items():
        if name not in ledgers or ledgers[name].row.id != each.row.id:
            _check_deletable(store, each)
    ids = Counter(each.row.id for each in ledgers.values())
    for name, found in ledgers.items():
        _check_well_formed(received, found)
        own = store.machine.ledgers.get(name)
        is_new = own is None or own.row.id != found.row.id
        # Before that version, an import could have the id of another ledger.
        is_used = ids[found.row.id] > 1 or store.machine.refusal_of_id(name, found.row.id.hex(), {})
        if is_new and is_used and store.required_version >= STRICT_VERSION:
            raise _lacking("identity", "an id of its own", found)
        _check_ledger(store, received, known.get(name), found, progress)


def _check_next_ledger(store: Store, received: Engine, living: int) -> None:
    """Check that ledgers account for the numbers used since: the last one would stop every node."""
    own, found = (int.from_bytes(each.get(keys.NEXT_LEDGER) or b"\1") for each in (store.engine, received))
    deleted = received.scan(keys.DROPPED_LEDGERS, keys.end_of(keys.DROPPED_LEDGERS))
    if found - own > living + sum(len(ids) for _, ids in deleted) // rows.LEDGER_ID_SIZE_BYTES:
        raise RulesViolated(
            "identity", f"the leader's snapshot lacks the ledgers with the numbers {own} to {found - 1}"
        )


def _required_version(received: Engine) -> int:
    return int.from_bytes(received.get(keys.REQUIRED_VERSION) or b"", "big")


def _check_well_formed(received: Engine, found: LedgerState) -> None:
    """Check that a ledger is no result of commands that storage/apply/well_formed.py refuses."""
    try:
        check_ledger_name(found.name)
        for name in found.tables.keys() - {CATALOGUE_TABLE}:
            check_table_name(name)
    except InvalidName as error:
        raise _lacking("identity", f"a valid name ({error})", found) from error
    if parse_header(stored_block(received, found.number, 0).header).name != found.name:
        raise _lacking("identity", "a first block with its name", found)
    if max(found.last_at, found.closed_at) > limits.KEPT_UNTIL_US_MAX:
        raise _lacking("unwritable", "a time at which another block can follow", found)
    if found.name in OWN_LEDGERS and not _is_plain(found):
        raise _lacking("unwritable", "tables that the cluster can write to", found)
    prefix = keys.of_ledger(b"A", found.number)
    for key, row in received.scan(prefix, keys.end_of(prefix)):
        request = decode_request(row)
        refused = malformed(RequestApprovalOnce(found.name, request.wanted, request.expires_at))
        if refused is not None or key != keys.approval_request(found.number, request.id):
            raise _lacking("unwritable", f"a valid request {request.id.hex()}", found)


def _is_plain(state: LedgerState) -> bool:
    """Whether no setting, rule or index of a ledger can refuse a write or erase a content."""
    return not (state.row.importing or state.row.quota_size_bytes) and all(
        each.active and not each.indexes and (each.retention, each.holds, each.approvals) == (None, (), None)
        for each in state.tables.values()
    )


def _check_ledger(
    store: Store, received: Engine, own: LedgerState | None, found: LedgerState, progress: Progress
) -> None:
    """Check what has happened to a ledger since `own`, this node's ledger with its name."""
    if own is not None and own.row.id != found.row.id:
        own = None
    if own is not None:
        _check_same_ledger(own, found)
    check_table_numbers(received, found)
    # This node could not confirm the keys in an erased statement, which the leader still shows to clients.
    if found.name in OWN_LEDGERS and next(_new_erasures(received, own, found), None) is not None:
        raise _lacking("contents", "contents that no command can erase", found)
    has_rules = _ever_had_rules(received, found) or (own is not None and own.has_rules)
    # Blocks from another cluster have other times, and have passed other checks.
    is_foreign = own is None and (found.row.copy_id is not None or found.row.importing)
    # Any other ledger that this node lacks was created after the last entry that it has applied.
    check_tables(
        received, own, found, is_foreign=is_foreign, is_strict=store.required_version >= STRICT_VERSION
    )
    if has_rules and own is not None:
        _Comparison(store, received, own, found).check()
    # Also without rules: only the journal shows that the rows hide none. A new node has nothing to protect.
    if store.machine.ledgers:
        missing = check_continued(store.engine, own, received, found, progress)
        _count_missing(store, received, found, missing)
        # A replay obeys no rules and awaits no erasures, so the next snapshot is not checked for them.
        if found.row.importing and not found.is_copy and (missing or found.row.awaited or has_rules):
            raise _lacking("import", "the origin of the import", found)
        check_missed_revisions(received, own, found, _required_version(received), progress)
    _check_ledger_retention(store, received, own, found, is_foreign=is_foreign)
    if not is_foreign and not (own is not None and own.row.importing):
        _check_times(received, 0 if own is None else own.size, found, store.machine.earliest_at(0))
    if store.required_version >= MARKED_REQUEST_VERSION and not is_foreign:
        check_signatures(received, own, found, store.required_version)
    if has_rules and not is_foreign:
        for seq in _new_erasures(received, own, found):
            _check_erasure(store, received, found, seq)


def _count_missing(store: Store, received: Engine, found: LedgerState, missing: int) -> None:
    """Check `LedgerRow.awaited`, which keeps an import from being finished without `missing` contents.

    Corrects it while the sender may be of a version that does not count.
    """
    if missing <= found.row.awaited:
        return
    if store.required_version >= STRICT_VERSION:
        raise _lacking("contents", f"the contents of {missing} revisions", found)
    found.row = msgspec.structs.replace(found.row, awaited=missing)
    batch = received.batch()
    batch.put(keys.ledger_row(found.name), rows.encode(found.row))
    received.write(batch)


def _check_times(received: Engine, first_seq: int, found: LedgerState, earliest_at_us: int) -> None:
    """Raise BlockBackdated for a missed block before that time. Only a correction sets the time back."""
    for seq in (first_seq, *(seq for seq, _ in found.corrections)):
        if first_seq <= seq < found.size:
            header = parse_header(stored_block(received, found.number, seq).header)
            if header.at_us < earliest_at_us:
                raise BlockBackdated(found.name, seq, header.at)


def _check_same_ledger(own: LedgerState, found: LedgerState) -> None:
    if (
        found.number != own.number
        or found.size < own.size
        or found.tree.root(own.size) != own.tree.root(own.size)
    ):
        raise _lacking("journal", "the blocks that this node has", own)
    if found.row.importing and not own.row.importing:
        raise _lacking("import", "the end of the import", own)
    if found.is_copy:
        raise _lacking("import", "the origin of the import", own)
    # Only the end of an import and a recovery change it, and new nodes begin after a recovery (node/app.py).
    # With the id of a test copy, signatures that were given there would count here.
    if found.row.copy_id != own.row.copy_id and not own.row.importing:
        raise _lacking("copy-id", "the copy_id that this node has", own)


def _lacking(code: SnapshotFault, what: str, ledger: LedgerState) -> RulesViolated:
    return RulesViolated(code, f"the leader's snapshot lacks {what}, of ledger {ledger.name!r}")


def _catalogue_entries(received: Engine, found: LedgerState) -> Iterator[CatalogueEntry]:
    """All changes of tables, also those that no current row leads to."""
    prefix = keys.revisions_of_table(found.number, CATALOGUE_NUMBER)
    for _, row in received.scan(prefix, keys.end_of(prefix)):
        yield _decode_entry(rows.decode_revision(row).payload)


def _ever_had_rules(received: Engine, found: LedgerState) -> bool:
    return any(
        entry.holds or approval_rules(entry) or _keep_days(entry)
        for entry in _catalogue_entries(received, found)
    )


def _keep_days(entry: CatalogueEntry) -> int:
    return 0 if entry.retention is None else entry.retention.keep_days


def _check_ledger_retention(
    store: Store, received: Engine, own: LedgerState | None, found: LedgerState, *, is_foreign: bool
) -> None:
    """Check the fields of `LedgerRow` that prevent the ledger's deletion against the journal."""
    row = msgspec.structs.replace(found.row, keep_days=0, corrected_from=0) if own is None else own.row
    last_at, since_seq = (0, 0) if own is None else (own.last_at, own.size)
    kept_us, corrected_from = ledger_kept_until_us(row, last_at), row.corrected_from
    if any(seq >= since_seq for seq, _ in found.corrections):
        for seq, block in stored_blocks(received, found.number, since_seq, found.size):
            header = parse_header(block.header)
            if header.kind == "correction":
                kept_us = max(kept_us, ledger_kept_until_us(row, last_at))
                # An import may have begun before that version.
                if store.required_version >= LATEST_TIME_VERSION and not is_foreign:
                    corrected_from = max(corrected_from, last_at)
            for leaf in map(decode_leaf, block.leaves):
                if table_number(leaf.table) == CATALOGUE_NUMBER:
                    days = _keep_days(_decode_entry(_change(received, found, leaf.key, seq).payload))
                    row = msgspec.structs.replace(row, keep_days=max(row.keep_days, days))
            last_at = header.at_us
    keep_days = max([row.keep_days, *map(_keep_days, _catalogue_entries(received, found))])
    # Before that version, a correction may not have prolonged the retention.
    is_shortened = store.required_version >= STRICT_VERSION and (
        ledger_kept_until_us(found.row, found.last_at) < kept_us
    )
    if found.row.keep_days < keep_days or is_shortened:
        raise _lacking("retention", f"the retention of {keep_days} days", found)
    if found.row.corrected_from < corrected_from:
        raise _lacking("retention", "the time before a correction, from which a retention counts", found)


def _change(received: Engine, found: LedgerState, name: str, seq: int) -> rows.RevisionRow:
    """The change of a table in block `seq`, which has no other revision."""
    stem = keys.revisions_of_table(found.number, CATALOGUE_NUMBER) + name.encode() + b"\0"
    row = received.get(stem + keys.revision_suffix(seq, 0))
    if row is None:
        raise _lacking("table-change", f"a change of table {name!r}", found)
    return rows.decode_revision(row)


def _check_deletable(store: Store, own: LedgerState) -> None:
    """Check that a ledger could be deleted since. Raises as `check_rules_kept`.

    Holds that need no signatures may have been released before.
    """
    if own.name in OWN_LEDGERS:
        raise _lacking("journal", "the blocks that this node has", own)
    if any(
        approval_rules(table) or any(hold.release_quorum for hold in table.holds)
        for table in own.tables.values()
    ):
        raise RulesViolated(
            "approvals",
            "the leader's snapshot lacks tables with approval rules, or with holds that need signatures, of "
            f"ledger {own.name!r}",
        )
    if own.row.keep_days:
        store.machine.check_time(ledger_kept_until_us(own.row, own.last_at))


def _new_erasures(received: Engine, own: LedgerState | None, found: LedgerState) -> Iterator[int]:
    """The erasure blocks that this node has not applied."""
    for seq, block in stored_blocks(received, found.number, 0 if own is None else own.size, found.size):
        if parse_header(block.header).kind == "erasure":
            yield seq


def _check_erasure(store: Store, received: Engine, found: LedgerState, seq: int) -> None:
    """Check an erasure as `apply` would have: against the rules of its time, and this node's clock.

    Otherwise this node would cosign the erasure of contents that it has never had.
    """
    erasure = parse_erasure(stored_block(received, found.number, seq).information)
    number = table_number(erasure.table)
    entry, holds = _rules_before(received, found, erasure.table, seq)
    stem = keys.revisions_of_table(found.number, number) + erasure.key.encode() + b"\0"
    newest_at, newest_put_at = 0, 0
    for _, row in received.scan(stem, keys.end_of(stem)):
        revision = rows.decode_revision(row)
        if revision.erased_by == seq:
            newest_at = max(newest_at, revision.at)
            if revision.op != rows.OP_NUMBERS["delete"]:
                newest_put_at = max(newest_put_at, revision.at)
    kept = kept_until_us(entry.retention if newest_put_at else None, holds, erasure.key, newest_put_at)
    if isinstance(kept, Hold):
        raise RulesViolated(
            "hold",
            f"the leader's snapshot lacks document {erasure.key!r} in {erasure.table!r}, which is on hold "
            f"{kept.id}, of ledger {found.name!r}",
        )
    if kept:
        store.machine.check_time(kept)
    _, rule, expires_days = _ErasureRule.of(seq, entry.approvals, entry.retention)
    version = erasure.versions[0][0]
    if rule is not None and not _is_approved(received, found, rule, erasure.table, erasure.key, version, seq):
        if expires_days is None:
            raise RulesViolated(
                "approvals",
                f"the leader's snapshot lacks approvals to erase document {erasure.key!r} in "
                f"{erasure.table!r}, of ledger {found.name!r}",
            )
        store.machine.check_time(newest_at + expires_days * DAY_US)


def _rules_before(
    received: Engine, found: LedgerState, table: str, before_seq: int
) -> tuple[CatalogueEntry, tuple[Hold, ...]]:
    """The document and the holds of a table before a block. Another table may have had its name then."""
    stem = keys.revisions_of_table(found.number, CATALOGUE_NUMBER) + table.partition("@")[0].encode() + b"\0"
    holds = None
    for key, row in received.scan(stem + keys.revision_suffix(before_seq, 0), keys.end_of(stem)):
        revision = rows.decode_revision(row)
        entry = _decode_entry(revision.payload)
        is_own = table_changed(revision, keys.place_of(key[len(stem) :])[0]) == table_number(table)
        if holds is None:
            holds = holds_on(entry.holds, None if is_own else table)
        if is_own:
            return entry, holds
    raise RulesViolated(
        "table-change", f"the leader's snapshot lacks table {table!r}, of ledger {found.name!r}"
    )


class _ErasureRule(NamedTuple):
    """The approvals that erasures from a table need from block `since` on, and when its contents expire."""

    since: int
    rule: ApprovalRule | None
    expires_days: int | None

    @classmethod
    def of(cls, since: int, approvals: Approvals | None, retention: Retention | None) -> _ErasureRule:
        return cls(
            since,
            None if approvals is None else approvals.rule("erase"),
            None if retention is None else retention.erase_after_days,
        )


class _Comparison:
    """Compares a ledger with the received one."""

    def __init__(self, store: Store, received: Engine, own: LedgerState, found: LedgerState) -> None:
        self._machine = store.machine
        self._disk = store.engine
        self._received = received
        self._own = own
        self._found = found

    def check(self) -> None:
        own, found = self._own, self._found
        for number in self._tables():
            name = decode_leaf(stored_block(self._disk, own.number, number).leaves[0]).key
            retention, held = self._machine.rules_of(own, table_id(name, number), number)
            left = tuple([each for each in held if each in found.tables[name].holds])
            rules = self._erasure_rules(name, number)
            if (retention is not None and retention.keep_days) or left or any(each.rule for each in rules):
                self._check_contents(table_id(name, number), number, retention, left, rules)

    def _refused(self, code: SnapshotFault, what: str) -> RulesViolated:
        return _lacking(code, what, self._own)

    def _changes(self, name: str) -> Iterator[TableChange]:
        return changes_of(self._received, self._own.number, name, self._own.size)

    def _erasure_rules(self, name: str, number: int) -> list[_ErasureRule]:
        """What erasures from a table needed since this node's last block, the newest first."""
        table = self._own.tables.get(name)
        found = []
        if table is not None and table.number == number:
            found.append(_ErasureRule.of(0, table.approvals, table.retention))
        for change in self._changes(name):
            if change.number == number:
                found.append(_ErasureRule.of(change.seq, change.entry.approvals, change.entry.retention))
        found.reverse()
        return found

    def _tables(self) -> Iterator[int]:
        """The numbers of all tables that have revisions, also of dropped ones."""
        prefix = keys.of_ledger(b"D", self._own.number)
        start = keys.end_of(keys.revisions_of_table(self._own.number, CATALOGUE_NUMBER))
        while (row := next(self._disk.scan(start, keys.end_of(prefix)), None)) is not None:
            number = int.from_bytes(row[0][len(prefix) : len(prefix) + 8])
            yield number
            start = keys.end_of(keys.revisions_of_table(self._own.number, number))

    def _check_contents(
        self,
        table: str,
        number: int,
        retention: Retention | None,
        holds: tuple[Hold, ...],
        rules: Sequence[_ErasureRule],
    ) -> None:
        """Check that each content of this node is received too, unless it could be erased since."""
        prefix = keys.revisions_of_table(self._own.number, number)
        for key, row, other in paired_rows(self._disk, self._received, prefix):
            if other == row:
                continue
            document = key[len(prefix) : -keys.REVISION_SUFFIX_SIZE_BYTES - 1].decode()
            revision = rows.decode_revision(row)
            what = f"version {revision.version} of document {document!r} in {table!r}"
            erased_by = None if other is None else rows.decode_revision(other).erased_by
            if erased_by is None or erased_by < self._own.size:
                raise self._refused("contents", what)
            is_deletion = revision.op == rows.OP_NUMBERS["delete"]  # A retention does not keep it.
            kept = kept_until_us(None if is_deletion else retention, holds, document, revision.at)
            if isinstance(kept, Hold):
                raise self._refused("hold", f"{what}, which is on hold {kept.id}")
            if kept:
                self._machine.check_time(kept)
            then = next((each for each in rules if each.since < erased_by), None)
            if (
                then is not None
                and then.rule is not None
                and not _is_approved(
                    self._received, self._own, then.rule, table, document, revision.version, erased_by
                )
            ):
                if then.expires_days is None:
                    raise self._refused("approvals", f"approvals to erase {what}")
                self._machine.check_time(revision.at + then.expires_days * DAY_US)


def _is_approved(
    received: Engine,
    ledger: LedgerState,
    rule: ApprovalRule,
    table: str,
    document: str,
    version: int,
    seq: int,
) -> bool:
    """Whether the approvers have signed the erasure of a revision in block `seq`."""
    block = stored_block(received, ledger.number, seq)
    try:
        erasure, signed = parse_erasure(block.information), signatures_of_erasure(block.information)
        if signed is None or (erasure.table, erasure.key) != (table, document) or not erasure.names(version):
            return False
        statement = erasure_statement(
            ledger.row.id.hex(),
            erasure.table,
            erasure.key,
            erasure.versions,
            erasure.reason,
            signed.expires,
            signed.nonce,
        )
        return lacking(rule, signers_of(statement, signed)) == 0
    except FormatError:
        return False
