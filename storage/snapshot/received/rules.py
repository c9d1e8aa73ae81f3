"""Check that a received snapshot respects the retentions, holds and approval rules of this node's ledgers.

Commands are checked when they are applied, but a snapshot bypasses those checks. A compromised leader could
otherwise send a snapshot that omits protected contents, or a table's approval rules.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from functools import partial

import msgspec

from stele.format.block import parse_header
from stele.format.erasure import parse_erasure, signatures_of_erasure
from stele.format.errors import FormatError, InvalidName
from stele.format.names import (
    OWN_LEDGERS,
    check_ledger_name,
    check_table_name,
    make_table_id,
    table_name,
    table_number,
)
from stele.format.signed_write import signers_of
from stele.rules.erasure import END_OF_TIME_US, Protection
from stele.rules.errors import ApprovalsMissing, RuleBroken
from stele.rules.system import check_context_free, check_file_ended
from stele.rules.table import Table
from storage import keys, rows
from storage.apply.system_facts import StoredFacts
from storage.apply.transition import Transition
from storage.attachments import files_table
from storage.check.findings import Progress
from storage.check.fsck.journal import CheckedJournal, check_genesis
from storage.check.fsck.settings import (
    catalogue_entries,
    check_keep_days,
    check_replay,
    check_retention,
    check_writable,
)
from storage.database.engine import Engine
from storage.erasure.holds import opened_holds
from storage.erasure.retention import deletable_at_us
from storage.errors import BlockBackdated, RulesViolated, SnapshotFault
from storage.ledger_state import (
    CATALOGUE_NUMBER,
    CATALOGUE_TABLE,
    LedgerState,
    decode_entry,
    stored_block,
)
from storage.snapshot.received.indexes import check_index_roots
from storage.snapshot.received.journal import check_continued, check_shared_rows, check_whole
from storage.snapshot.received.revisions import check_missed_revisions
from storage.snapshot.received.rows import Refusal
from storage.snapshot.received.signatures import check_signatures
from storage.snapshot.received.tables import check_table_numbers, check_tables
from storage.store import Store
from storage.versions.legacy import Legacy, legacy_at, legacy_of_missed


def check_rules_kept(
    store: Store,
    received: Engine,
    ledgers: Mapping[str, LedgerState],
    continued: Mapping[str, CheckedJournal],
    progress: Progress,
) -> None:
    """Check that a snapshot respects the retentions, holds and approval rules of this node's ledgers.

    `store` is this node's, and `ledgers` are those of the snapshot `received`. `continued` has the check's
    initial state for each local ledger that the snapshot extends. Raises RulesViolated and BlockBackdated.
    `LedgerMachine.check_time` raises if data was removed too early by this node's clock.
    """
    required = _required_version(received)
    if required < store.required_version:
        raise RulesViolated(
            "protocol",
            f"the leader's snapshot requires version {required} of the protocol, and the log has required "
            f"version {store.required_version}, with which commands are checked more strictly",
        )
    check_shared_rows(received, ledgers)
    if not store.legacy.reuses_ledger_ids:
        _check_next_ledger(store, received, len(ledgers))
    # An unfinished import is not protected yet: its blocks may still erase contents, or remove it.
    known = {name: own for name, own in store.machine.ledgers.items() if own.phase != "copying"}
    for name, each in known.items():
        if name not in ledgers or ledgers[name].row.id != each.row.id:
            _check_deletable(store, each, legacy_at(required))
    ids = Counter(each.row.id for each in ledgers.values())
    for name, found in ledgers.items():
        _check_well_formed(received, found)
        own = store.machine.ledgers.get(name)
        is_new = own is None or own.row.id != found.row.id
        is_used = ids[found.row.id] > 1 or store.machine.refusal_of_id(name, found.row.id.hex(), {})
        if is_new and is_used and not store.legacy.reuses_ledger_ids:
            raise _lacking("identity", "an id of its own", found)
        _check_ledger(store, received, known.get(name), found, continued, progress)


def _check_next_ledger(store: Store, received: Engine, living: int) -> None:
    """Check that the next ledger number rose by at most the snapshot's count of live and deleted ledgers.

    A forged counter at its maximum would stop every node.
    """
    own, found = (int.from_bytes(each.get(keys.NEXT_LEDGER) or b"\1") for each in (store.engine, received))
    deleted = received.scan(keys.DROPPED_LEDGERS, keys.end_of(keys.DROPPED_LEDGERS))
    if found - own > living + sum(len(ids) for _, ids in deleted) // rows.LEDGER_ID_SIZE_BYTES:
        raise RulesViolated(
            "identity", f"the leader's snapshot lacks the ledgers with the numbers {own} to {found - 1}"
        )


def _required_version(received: Engine) -> int:
    return int.from_bytes(received.get(keys.REQUIRED_VERSION) or b"", "big")


def _check_well_formed(received: Engine, found: LedgerState) -> None:
    """Check that a snapshot's ledger has valid names, times and approval requests, as commands must have."""
    try:
        check_ledger_name(found.name)
        for name in found.tables.keys() - {CATALOGUE_TABLE}:
            check_table_name(name)
    except InvalidName as error:
        raise _lacking("identity", f"a valid name ({error})", found) from error
    check_genesis(Refusal("identity"), found.name, found.row, received)
    check_writable(received, Refusal("unwritable"), found)


def _check_ledger(
    store: Store,
    received: Engine,
    own: LedgerState | None,
    found: LedgerState,
    continued: Mapping[str, CheckedJournal],
    progress: Progress,
) -> None:
    """Check a snapshot's ledger `found` against `own`, the local ledger of the same name, if any."""
    if own is not None and own.row.id != found.row.id:
        own = None
    if own is not None:
        _check_same_ledger(own, found)
    check_table_numbers(received, found)
    # This node could not confirm the keys in an erased statement, which the leader still shows to clients.
    if found.name in OWN_LEDGERS and next(_new_erasures(received, own, found), None) is not None:
        raise _lacking("contents", "contents that no command can erase", found)
    has_rules = any(each.is_protected for each in catalogue_entries(received, found))
    has_rules |= own is not None and own.has_rules
    # Blocks from another cluster have other times, and have passed other checks.
    is_foreign = own is None and (found.row.copy_id is not None or found.phase != "live")
    # Any other ledger that this node lacks was created after the last entry that it has applied.
    waived = store.legacy.waived_in_snapshots(is_known=own is not None)
    check_tables(received, own, found, legacy_at(0).waived_in_imports if is_foreign else waived)
    if not is_foreign and (own is None or own.phase == "live"):
        _check_times(received, 0 if own is None else own.size, found, store.machine.earliest_at(0))
    if not store.machine.ledgers:
        # A new node has nothing to protect, and trusts the sender's rows. It reads none of the past.
        check_index_roots(received, found, progress)
        check_keep_days(received, Refusal("retention"), found)
        return
    # Also without rules: only the journal shows that the rows hide none.
    if own is None:
        missing = check_whole(received, found, progress)
    else:
        missing = check_continued(store.engine, own, continued[own.name], received, found, progress)
    _count_missing(store, received, found, missing)
    check_replay(received, Refusal("import"), found)
    # A ledger that was live here has since taken only commands, under this node's version or a later one.
    legacy = legacy_of_missed(_required_version(received), 0 if own is None else store.required_version)
    check_missed_revisions(received, own, found, legacy, progress)
    # An import may have begun under an earlier version.
    is_recent = not store.legacy.correction_prolongs_days and not is_foreign
    check_retention(received, Refusal("retention"), progress, own, found, records_corrections=is_recent)
    if not store.legacy.has_unmarked_requests and not is_foreign:
        check_signatures(received, own, found, store.required_version)
    if (has_rules or files_table(found)) and not is_foreign:
        for seq in _new_erasures(received, own, found):
            _check_erasure(store, received, found, seq)


def _count_missing(store: Store, received: Engine, found: LedgerState, missing: int) -> None:
    """Check that a ledger's stored count of revisions without content, `awaited`, is at least `missing`.

    The count keeps an incomplete import from finishing. If it is too low, the snapshot is rejected. Old
    protocol versions may not maintain the count, so under those versions it is raised to `missing`.
    """
    if missing <= found.row.awaited:
        return
    if not store.legacy.imports_missing_contents:
        raise _lacking("contents", f"the contents of {missing} revisions", found)
    found.row = msgspec.structs.replace(found.row, awaited=missing)
    batch = received.batch()
    batch.put(keys.ledger_row(found.name), rows.encode(found.row))
    received.write(batch)


def _check_times(received: Engine, first_seq: int, found: LedgerState, earliest_at_us: int) -> None:
    """Raise BlockBackdated if a block from `first_seq` on is dated before `earliest_at_us`.

    Only clock corrections set the time back, so checking those and the first block suffices.
    """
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
    if found.phase != "live" and own.phase == "live":
        raise _lacking("import", "the end of the import", own)
    if found.phase == "copying":
        raise _lacking("import", "the origin of the import", own)
    # Only the end of an import and a recovery change it, and new nodes begin after a recovery (node/app.py).
    # With the id of a test copy, signatures that were given there would count here.
    if found.row.copy_id != own.row.copy_id and own.phase == "live":
        raise _lacking("copy-id", "the copy_id that this node has", own)


def _lacking(code: SnapshotFault, what: str, ledger: LedgerState) -> RulesViolated:
    return RulesViolated(code, f"the leader's snapshot lacks {what}, of ledger {ledger.name!r}")


def _check_deletable(store: Store, own: LedgerState, legacy: Legacy) -> None:
    """Check that deleting `own`, a local ledger that the snapshot lacks, was allowed.

    Ignores holds that could have been released without signatures. Raises as `check_rules_kept`.
    """
    if own.name in OWN_LEDGERS:
        raise _lacking("journal", "the blocks that this node has", own)
    if any(
        table.entry.rules or any(hold.release_quorum for hold in table.entry.holds)
        for table in own.tables.values()
    ):
        raise RulesViolated(
            "approvals",
            "the leader's snapshot lacks tables with approval rules, or with holds that need signatures, of "
            f"ledger {own.name!r}",
        )
    if own.row.keep_days:
        store.machine.check_time(deletable_at_us(own, legacy))


def _new_erasures(received: Engine, own: LedgerState | None, found: LedgerState) -> Iterator[int]:
    """The erasure blocks that this node has not applied, according to their rows.

    `check_continued` and `check_whole` show that each erasure block has its row.
    """
    prefix = keys.of_ledger(b"E", found.number)
    for key, _ in received.scan(
        keys.erasure(found.number, 0 if own is None else own.size), keys.end_of(prefix)
    ):
        yield int.from_bytes(key.removeprefix(prefix))


def _check_erasure(store: Store, received: Engine, found: LedgerState, seq: int) -> None:
    """Check the erasure in block `seq` against the table's rules before that block, and this node's clock.

    `check_continued` has already shown that an erasure block accounts for each missing content.
    """
    information = stored_block(received, found.number, seq).information
    erasure, signed = parse_erasure(information), signatures_of_erasure(information)
    rules = partial(_protection_before, received, found, before_seq=seq)
    facts = StoredFacts(found, Transition(received, 0), seq, rules)
    protection, is_older = rules(erasure.table), store.legacy.erases_kept_contexts
    stem = keys.revisions_of_table(found.number, table_number(erasure.table)) + erasure.key.encode() + b"\0"
    revisions = (rows.decode_revision(row) for _, row in received.scan(stem, keys.end_of(stem)))
    erased = [each for each in revisions if each.erased_by == seq]
    put_at = max((each.at for each in erased if each.op == rows.OP_NUMBERS["put"]), default=None)
    changed_at = max((each.at for each in erased), default=0)
    what = f"version {erasure.versions[0][0]} of document {erasure.key!r} in {erasure.table!r}"
    try:
        # The leader has chosen the block's time, so only this node's clock counts.
        kept_us = max(
            protection.check_not_kept(erasure.key, put_at, END_OF_TIME_US),
            check_context_free(erasure.table, erasure.key, facts, END_OF_TIME_US, may_be_older=is_older),
        )
        check_file_ended(erasure.table, erasure.key, facts)
        signers = () if signed is None else signers_of(erasure.statement(found.row.id.hex(), signed), signed)
        expired_us = protection.check_approved(erasure.key, signers, changed_at, END_OF_TIME_US)
    except (ApprovalsMissing, FormatError) as error:
        raise _lacking("approvals", f"approvals to erase {what}", found) from error
    except RuleBroken as error:
        code: SnapshotFault = "hold" if error.code == "held" else "retention"
        raise _lacking(code, f"{what} ({error.fact})", found) from error
    if kept_us or expired_us:
        store.machine.check_time(max(kept_us, expired_us))


def _protection_before(received: Engine, found: LedgerState, table: str, before_seq: int) -> Protection:
    """The retention, holds and approval rule that restricted erasure in a table before block `before_seq`.

    `table` is a table id, so this also works if a newer table had taken the name.
    """
    name, newest = table_name(table), None
    stem = keys.revisions_of_table(found.number, CATALOGUE_NUMBER) + name.encode() + b"\0"
    for key, row in received.scan(stem + keys.revision_suffix(before_seq, 0), keys.end_of(stem)):
        revision = rows.decode_revision(row)
        entry = decode_entry(revision.payload)
        number = entry.number(keys.place_of(key[len(stem) :])[0], revision.prev_seq)
        changed = make_table_id(name, number or 0)
        newest = newest or Table(changed, entry)
        if changed == table:
            recorded = Protection.of(table, newest, entry.retention)
            holds = opened_holds(recorded.holds, partial(stored_block, received, found.number))
            return recorded._replace(holds=tuple(holds))
    raise _lacking("table-change", f"table {table!r}", found)
