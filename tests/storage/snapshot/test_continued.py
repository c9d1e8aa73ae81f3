"""A follower recomputes what it has missed of a ledger with rules, and so cosigns no forged state."""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from contextlib import closing, nullcontext
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from stele.format.block import parse_header
from stele.format.merkle import EMPTY_ROOT
from stele.format.note import checkpoint_text
from stele.rules.erasure import DAY_US
from stele.rules.table import TableEntry
from storage import keys, limits, rows
from storage.apply import appending, catalogue
from storage.apply.transition import Transition
from storage.check import fsck
from storage.commands import (
    BuildIndex,
    CorrectTime,
    CreateIndex,
    CreateLedger,
    DropIndex,
    Erase,
    Import,
    Operation,
    ReleaseHold,
    RequireVersion,
    SetRetention,
    UndropTable,
)
from storage.database.cache_sizes import CacheSizes
from storage.errors import InvariantBroken, RulesViolated
from storage.index.definition import Progress, encode_progress
from storage.ledger_state import LedgerState, TableState
from storage.store import Store
from storage.versions.command_versions import STRICT_VERSION
from tests.storage.apply.signing import signed_operation, write
from tests.storage.driver import LEDGER, Driver, committed, forge_entry
from tests.storage.index.replica import LEDGER as IMPORTED
from tests.storage.index.replica import TABLE, Replica
from tests.storage.snapshot import refused_for
from tests.storage.snapshot.test_protected import (
    ADA,
    assert_installed_as_by_the_log,
    hold_simply,
    install,
    keep,
    leader_of,
    require,
    stamps,
    without_rules,
)

pytestmark = pytest.mark.system


Forge = Callable[[Driver], None]


def state_of(driver: Driver) -> LedgerState:
    return driver.store.machine.ledgers[LEDGER]


def put(driver: Driver, table: str, key: str, n: int = 0) -> None:
    committed(driver.one(driver.transact(driver.put(table, key, {"n": n}))))


def set_row(driver: Driver, key: bytes, row: bytes | None) -> None:
    batch = driver.store.engine.batch()
    if row is None:
        batch.delete(key)
    else:
        batch.put(key, row)
    driver.store.engine.write(batch)


def newest_row(driver: Driver, table: str, key: str) -> tuple[bytes, bytes]:
    prefix = state_of(driver).tables[table].revisions_prefix + key.encode() + b"\0"
    return next(driver.store.engine.scan(prefix, keys.end_of(prefix)))


def put_approved(driver: Driver, version: int) -> None:
    operation = driver.put("cars", "a", {"n": version})
    committed(write(driver, operation, signed_operation(driver, operation, [ADA], version)))


def hide_a_revision_from_the_seal(leader: Driver) -> None:
    """Proofs then show the earlier version as the present one."""
    put_approved(leader, 1)
    state_of(leader).unsealed.clear()
    put(leader, "notes", "x")
    committed(leader.one(leader.seal()))


def seal_a_revision_of_no_block(leader: Driver) -> None:
    put(leader, "notes", "x")
    unsealed = state_of(leader).unsealed
    place, entry = unsealed.popitem()
    unsealed[place] = entry
    unsealed[place + b"y"] = entry
    committed(leader.one(leader.seal()))


def repeat_a_version(leader: Driver) -> None:
    """The approvals of version 1 would be valid again."""
    key = state_of(leader).tables["cars"].current_prefix + b"a"
    current = leader.store.engine.get(key)
    put_approved(leader, 1)
    set_row(leader, key, current)
    leader.reopen()
    put_approved(leader, 1)


def point_to_an_earlier_revision(leader: Driver) -> None:
    key = state_of(leader).tables["cars"].current_prefix + b"a"
    current = leader.store.engine.get(key)
    put_approved(leader, 1)
    set_row(leader, key, current)


def alter_approved_content(leader: Driver) -> None:
    put_approved(leader, 1)
    key, row = newest_row(leader, "cars", "a")
    set_row(leader, key, row.replace(b'{"n":1}', b'{"n":9}'))


def remove_content_without_an_erasure(leader: Driver) -> None:
    put_approved(leader, 1)
    key, row = newest_row(leader, "cars", "a")
    set_row(leader, key, rows.erased_revision(row, state_of(leader).size - 1))


def remove_old_content_without_an_erasure(leader: Driver) -> None:
    put(leader, "notes", "x")
    key, row = newest_row(leader, "notes", "n0")
    set_row(leader, key, rows.erased_revision(row, state_of(leader).size - 1))


def add_a_revision_of_no_block(leader: Driver) -> None:
    key, row = newest_row(leader, "cars", "a")
    set_row(leader, key.replace(b"a\0\xff", b"b\0\xff"), row)


def alter_an_old_block(leader: Driver) -> None:
    key = keys.block(state_of(leader).number, 5)
    set_row(leader, key, leader.store.engine.get(keys.block(state_of(leader).number, 6)))


def alter_a_missed_block(leader: Driver) -> None:
    """The tiles keep the true hashes."""
    seq = state_of(leader).size
    for n in range(300):
        put(leader, "notes", "x", n)
    number = state_of(leader).number
    set_row(leader, keys.block(number, seq), leader.store.engine.get(keys.block(number, seq + 1)))


def write_under_another_table_name(leader: Driver) -> None:
    table = state_of(leader).tables["cars"]
    without_rules(leader)
    table.id = table.id.replace("cars", "vans")
    put(leader, "cars", "a", 9)


def reuse_the_number_for_the_next_ledger(leader: Driver) -> None:
    """Deleting that ledger would delete this one's rows."""
    set_row(leader, keys.NEXT_LEDGER, rows.U64.pack(state_of(leader).number))


def give_the_ledger_a_second_name(leader: Driver) -> None:
    row = msgspec.structs.replace(state_of(leader).row, importing=True)
    set_row(leader, keys.ledger_row("twin"), rows.encode(row))


def prepare_rows_of_the_next_ledger(leader: Driver) -> None:
    set_row(leader, keys.revisions_of_table(state_of(leader).number + 1, 0) + b"cars", b"")


def give_the_table_a_second_name(leader: Driver) -> None:
    """An erasure under that name would find no rules."""
    entry = TableEntry("vans", "active", state_of(leader).tables["cars"].number)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(catalogue, "_next_entry", lambda *_: entry)
        patch.setattr(catalogue, "check_change", lambda *_: None)
        committed(leader.one(leader.create_table("vans")))


def hide_the_newest_change_of_tables(leader: Driver) -> None:
    """A seal before that change would seem to show the present rules."""
    catalogue_use = state_of(leader).tables["$tables"]
    row = rows.encode_table_use(0, catalogue_use.documents, catalogue_use.revisions, catalogue_use.size_bytes)
    set_row(leader, keys.table_use(state_of(leader).number, 0), row)


def prepare_the_use_of_the_next_table(leader: Driver) -> None:
    state = state_of(leader)
    set_row(leader, keys.table_use(state.number, state.size), rows.encode_table_use(0, 0, 0, 0))


def add_a_seal_of_no_block(leader: Driver) -> None:
    """Replicas decide by their seals which keys a tree of $system names."""
    sealed = state_of(leader).sealed
    assert sealed is not None
    set_row(leader, keys.seal(state_of(leader).number, 3), rows.encode(sealed))


def leave_erased_content_in_the_files(leader: Driver) -> None:
    """The row tells a node what to clear."""
    seq = committed(leader.one(Erase(LEDGER, "notes", "n0", None, "asked for", *stamps(leader)[:3]))).seq
    set_row(leader, keys.erasure(state_of(leader).number, seq), None)


def hide_a_document_from_an_index(leader: Driver) -> None:
    seq = committed(leader.one(CreateIndex(LEDGER, "notes", "by_n", ("n",), False, *stamps(leader)))).seq
    while state_of(leader).tables["notes"].indexes["by_n"].progress.state != "ready":
        leader.one(BuildIndex(LEDGER, "notes", seq))
    prefix = keys.of_ledger(b"P", state_of(leader).number)
    set_row(leader, next(leader.store.engine.scan(prefix, keys.end_of(prefix)))[0], None)


def use_up_the_numbers_of_ledgers(leader: Driver) -> None:
    """The next new ledger would stop every node."""
    set_row(leader, keys.NEXT_LEDGER, rows.U64.pack(1 << 32))


def add_an_erasure_of_no_block(leader: Driver) -> None:
    set_row(leader, keys.erasure(state_of(leader).number, 1), rows.encode(rows.ErasureRow(1, -1, "k")))


def shorten_the_key_of_an_erasure(leader: Driver) -> None:
    """A start reads only those of erasures that are not completed, which this node's will be."""
    seq = committed(leader.one(Erase(LEDGER, "notes", "n0", None, "asked for", *stamps(leader)[:3]))).seq
    state = state_of(leader)
    set_row(leader, keys.erasure(state.number, seq), None)
    completed = msgspec.structs.replace(state.erasures[seq], completed_at=1)
    set_row(leader, keys.of_ledger(b"E", state.number) + seq.to_bytes(2), rows.encode(completed))


def skip_documents_in_the_build_of_an_index(leader: Driver) -> None:
    seq = committed(leader.one(CreateIndex(LEDGER, "notes", "by_n", ("n",), True, *stamps(leader)))).seq
    state = state_of(leader)
    key = keys.index_progress(state.number, state.tables["notes"].number, seq)
    set_row(leader, key, encode_progress(Progress(after="zzz")))


def forget_a_transaction_id(leader: Driver) -> None:
    prefix = keys.of_ledger(b"X", state_of(leader).number)
    key, row = next(leader.store.engine.scan(prefix, keys.end_of(prefix)))
    set_row(leader, key, None)
    set_row(leader, prefix + b"x" * 16, row)


def misalign_the_ids_of_deleted_ledgers(leader: Driver) -> None:
    """The id of a ledger that is deleted later could then be used again."""
    set_row(leader, keys.dropped_ledger("trial"), b"x")


@pytest.mark.parametrize(
    "forge",
    [
        hide_the_newest_change_of_tables,
        prepare_the_use_of_the_next_table,
        leave_erased_content_in_the_files,
        hide_a_document_from_an_index,
        use_up_the_numbers_of_ledgers,
        shorten_the_key_of_an_erasure,
        skip_documents_in_the_build_of_an_index,
        misalign_the_ids_of_deleted_ledgers,
        give_the_table_a_second_name,
        reuse_the_number_for_the_next_ledger,
        give_the_ledger_a_second_name,
        prepare_rows_of_the_next_ledger,
        hide_a_revision_from_the_seal,
        seal_a_revision_of_no_block,
        repeat_a_version,
        alter_approved_content,
        remove_content_without_an_erasure,
        alter_a_missed_block,
        write_under_another_table_name,
    ],
)
def test_a_forged_database_is_refused(tmp_path: Path, forge: Forge) -> None:
    leader, follower = forged_pair(tmp_path, forge)
    with pytest.raises(RulesViolated):
        install(leader, follower)


@pytest.mark.parametrize(
    "forge",
    [
        add_a_seal_of_no_block,
        add_an_erasure_of_no_block,
        forget_a_transaction_id,
        point_to_an_earlier_revision,
        remove_old_content_without_an_erasure,
        add_a_revision_of_no_block,
        alter_an_old_block,
    ],
)
def test_a_forged_row_that_no_missed_block_names_has_no_effect(tmp_path: Path, forge: Forge) -> None:
    assert_installed_as_by_the_log(*forged_pair(tmp_path, forge))


def forged_pair(tmp_path: Path, forge: Forge) -> tuple[Driver, Driver]:
    follower = Driver(tmp_path / "follower")
    follower.one(RequireVersion(STRICT_VERSION))
    follower.create("cars", "notes")
    put(follower, "cars", "a")
    for n in range(260):
        put(follower, "notes", f"n{n}")
    require(follower)
    committed(follower.one(follower.seal()))
    leader = leader_of(follower, tmp_path)
    forge(leader)
    return leader, follower


def write_under_a_false_table_id(leader: Driver) -> None:
    """Rows are found by the number, and the state map has the revision under the false id."""
    table = state_of(leader).tables["cars"]
    false = TableState("vans", table.number, table.ledger, table.entry)
    table.id, table.first_leaf_end, table.key_hash_prefix = (
        false.id,
        false.first_leaf_end,
        false.key_hash_prefix,
    )
    put(leader, "cars", "a")


def write_to_a_dropped_table(leader: Driver) -> None:
    committed(leader.one(leader.drop_table("cars")))
    forge_entry(state_of(leader).tables["cars"], state="active")
    put(leader, "cars", "a")


def write_without_approvals(leader: Driver) -> None:
    require(leader)
    without_rules(leader)
    put(leader, "cars", "a")


@pytest.mark.parametrize("is_import", [False, True])
@pytest.mark.parametrize(
    "forge", [write_under_a_false_table_id, write_to_a_dropped_table, write_without_approvals]
)
def test_a_new_ledger_has_only_revisions_that_commands_write(
    tmp_path: Path, forge: Forge, is_import: bool
) -> None:
    follower = Driver(tmp_path / "follower")
    follower.one(CreateLedger("other", bytes(16), bytes(16), follower.tick(), "tester", True))
    leader = leader_of(follower, tmp_path)
    leader.create("cars")
    forge(leader)
    row = msgspec.structs.replace(state_of(leader).row, importing=is_import)
    set_row(leader, keys.ledger_row(LEDGER), rows.encode(row))
    with refused_for("block"):
        install(leader, follower)


@pytest.mark.parametrize("forged", ["nothing", "count", "origin"])
def test_an_import_counts_the_contents_that_it_lacks(tmp_path: Path, forged: str) -> None:
    """Otherwise it could be finished without them."""
    source, follower = Replica(), Driver(tmp_path / "follower")
    source.apply(source.write(("a", {"n": 1})))
    source.apply(Erase(IMPORTED, TABLE, "a", None, "asked for", b"e" * 16, source.now, "tester"))
    follower.one(RequireVersion(STRICT_VERSION))
    follower.one(CreateLedger("other", b"o" * 16, bytes(16), follower.tick(), "tester", True))
    leader = leader_of(follower, tmp_path)
    committed(leader.one(Import(IMPORTED, tuple(map(source.exported, range(source.state.size - 1))))))
    state = leader.store.machine.ledgers[IMPORTED]
    if forged == "count":
        set_row(leader, keys.ledger_row(IMPORTED), rows.encode(msgspec.structs.replace(state.row, awaited=0)))
    if forged == "origin":  # As a replay, the ledger would be the trusted base of the next snapshot.
        state.replayed = 0
        set_row(leader, keys.journal_end(state.number), state.end_row())
    with nullcontext() if forged == "nothing" else pytest.raises(RulesViolated):
        install(leader, follower)


def test_a_follower_counts_missing_contents_for_a_leader_of_an_old_version(tmp_path: Path) -> None:
    source, follower = Replica(), Driver(tmp_path / "follower")
    source.apply(source.write(("a", {"n": 1})))
    source.apply(Erase(IMPORTED, TABLE, "a", None, "asked for", b"e" * 16, source.now, "tester"))
    follower.one(CreateLedger("other", b"o" * 16, bytes(16), follower.tick(), "tester", True))
    leader = leader_of(follower, tmp_path)
    committed(leader.one(Import(IMPORTED, tuple(map(source.exported, range(source.state.size - 1))))))
    row = leader.store.machine.ledgers[IMPORTED].row
    set_row(leader, keys.ledger_row(IMPORTED), rows.encode(msgspec.structs.replace(row, awaited=0)))
    install(leader, follower)
    with closing(Driver(leader.path).store) as installed:
        assert installed.machine.ledgers[IMPORTED].row.awaited == 1


def test_a_first_block_creates_no_table(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It would have the number of the catalogue, so that its documents would replace the rules of others."""
    follower = Driver(tmp_path / "follower")
    follower.one(CreateLedger("other", bytes(16), bytes(16), follower.tick(), "tester", True))
    leader = leader_of(follower, tmp_path)

    def extend(
        state: LedgerState, transition: Transition, header: bytes, block: rows.StoredBlock, at: int
    ) -> None:
        entry = Operation("put", "$tables", "aux", b'{"indexes":[],"name":"aux","state":"active"}', bytes(32))
        tx = bytes.fromhex(parse_header(header).tx)
        _, (leaf,), (root,) = appending.write_revisions(state, transition, tx, at, 0, [entry], ())
        header = header.replace(b'"revision_count":0', b'"revision_count":1')
        header = header.replace(EMPTY_ROOT.hex().encode(), root.hex().encode())
        # A row has the commitment in binary, and the rest of the leaf.
        block = rows.StoredBlock(header, block.information, bytes.fromhex(leaf[15:79].decode()), (leaf[79:],))
        appending.extend_journal(state, transition, header, block, at)

    monkeypatch.setattr("storage.apply.machine.extend_journal", extend)
    leader.create()
    with refused_for("rows", "genesis"):
        install(leader, follower)


def test_the_sender_s_own_rows_do_not_stop_or_delay_a_node(tmp_path: Path) -> None:
    follower = Driver(tmp_path / "follower")
    follower.create("cars")
    put(follower, "cars", "a")
    leader = leader_of(follower, tmp_path)
    number = state_of(leader).number
    seq = committed(leader.one(Erase(LEDGER, "cars", "a", None, "asked for", *stamps(leader)[:3]))).seq
    never = msgspec.structs.replace(state_of(leader).erasures[seq], raft_index=1 << 60)
    set_row(leader, keys.erasure(number, seq), rows.encode(never))
    set_row(leader, keys.checkpoint(number, 1), b"junk")
    set_row(leader, keys.cosignature(number, 99, b"1234", "demo/n1"), b"junk")
    leader.store.checkpoints.keep([(number, seq, checkpoint_text("x", seq, state_of(leader).tree.root(seq)))])
    install(leader, follower)
    assert fsck.check(leader.path).findings == []
    with closing(Store.open(leader.path)) as installed:
        assert installed.checkpoints.note(number, seq) is None
        assert [each.raft_index for each in installed.clearing.pending()] == [installed.machine.applied_index]


def test_a_retention_is_not_shortened_in_the_row_of_a_missed_change(tmp_path: Path) -> None:
    follower = Driver(tmp_path / "follower")
    follower.create("cars")
    keep(follower)
    leader = leader_of(follower, tmp_path)
    committed(leader.one(SetRetention(LEDGER, "cars", 90, None, *stamps(leader))))
    key, row = newest_row(leader, "$tables", "cars")
    set_row(leader, key, row.replace(b'"keep_days":90', b'"keep_days":30'))
    with pytest.raises(InvariantBroken, match="not what its leaf commits to"):
        install(leader, follower)


def shorten_the_ledgers_retention(leader: Driver) -> None:
    row = msgspec.structs.replace(state_of(leader).row, keep_days=0)
    set_row(leader, keys.ledger_row(LEDGER), rows.encode(row))


def hide_the_retention(leader: Driver) -> None:
    shorten_the_ledgers_retention(leader)
    key, row = newest_row(leader, "$tables", "cars")
    set_row(leader, key, row.replace(b'"keep_days":30', b'"keep_days":0'))


def hide_the_table(leader: Driver) -> None:
    set_row(leader, state_of(leader).tables["$tables"].current_prefix + b"cars", None)


def undo_the_prolongation(leader: Driver) -> None:
    """The ledger could then be deleted 30 days after the earlier time."""
    leader.now -= 40 * DAY_US
    committed(leader.one(CorrectTime(LEDGER, leader.random_bytes(16), "tester", "wrong clock")))
    row = msgspec.structs.replace(state_of(leader).row, keep_days=30)
    set_row(leader, keys.ledger_row(LEDGER), rows.encode(row))


@pytest.mark.parametrize("has_ledger", [True, pytest.param(False, marks=pytest.mark.extended)])
@pytest.mark.parametrize(
    "forge", [shorten_the_ledgers_retention, hide_the_retention, hide_the_table, undo_the_prolongation]
)
def test_a_retention_that_arrives_by_a_snapshot_is_in_force(
    tmp_path: Path, forge: Forge, has_ledger: bool
) -> None:
    """The follower's cosignature tells the client that it has the rule."""
    follower = Driver(tmp_path / "follower")
    follower.one(RequireVersion(STRICT_VERSION))
    follower.one(CreateLedger("other", bytes(16), bytes(16), follower.tick(), "tester", True))
    if has_ledger:
        follower.create("cars")
    leader = leader_of(follower, tmp_path)
    if not has_ledger:
        leader.create("cars")
    keep(leader)
    forge(leader)
    if has_ledger and forge is hide_the_table:
        assert_installed_as_by_the_log(leader, follower)
        return
    with pytest.raises(RulesViolated):
        install(leader, follower)


STEPS = st.lists(
    st.tuples(
        st.sampled_from(
            [
                "put",
                "many",
                "delete",
                "erase",
                "seal",
                "restart",
                "replace",
                "correct",
                "drop",
                "undrop",
                "index",
                "unindex",
                "hold",
                "release",
                "retain",
            ]
        ),
        st.integers(0, 3),
    ),
    max_size=16,
)


def take(driver: Driver, step: str, n: int) -> None:
    """A step may be refused, as by a real leader."""
    if step == "put":
        driver.one(driver.transact(driver.put("cars", f"k{n}", {"n": n})))
    elif step == "many":
        driver.one(driver.transact(*(driver.put("cars", f"m{n}-{each}", {}) for each in range(40))))
    elif step == "delete":
        driver.one(driver.transact(driver.delete("cars", f"k{n}")))
    elif step == "erase":
        driver.now += 31 * DAY_US
        driver.one(Erase(LEDGER, "cars", f"k{n}", None, "asked for", *stamps(driver)[:3]))
    elif step == "seal":
        driver.one(driver.seal())
    elif step == "correct":
        driver.now -= n * DAY_US
        driver.one(CorrectTime(LEDGER, driver.random_bytes(16), "tester", "wrong clock"))
    elif step == "restart":
        driver.reopen()
    else:
        change_table(driver, step, n)


def change_table(driver: Driver, step: str, n: int) -> None:
    if step == "drop":
        driver.one(driver.drop_table("cars"))
    elif step == "undrop":
        driver.one(UndropTable(LEDGER, "cars", state_of(driver).tables["cars"].id, *stamps(driver)))
    elif step == "index":
        driver.one(CreateIndex(LEDGER, "cars", f"i{n}", ("n",), n == 0, *stamps(driver)))
    elif step == "unindex":
        driver.one(DropIndex(LEDGER, "cars", f"i{n}", *stamps(driver)))
    elif step == "hold":
        hold_simply(driver)
    elif step == "release":
        for each in state_of(driver).tables["cars"].entry.holds[:1]:
            driver.one(ReleaseHold(LEDGER, "cars", each.id, (), *stamps(driver)))
    elif step == "retain":
        driver.one(SetRetention(LEDGER, "cars", 30, 30 + n if n else None, *stamps(driver)))
    else:
        driver.one(driver.drop_table("cars"))
        driver.one(driver.create_table("cars"))


@given(before=STEPS, missed=STEPS, has_ledger=st.booleans())
def test_an_honest_database_is_installed_and_sound(
    before: list[tuple[str, int]], missed: list[tuple[str, int]], has_ledger: bool
) -> None:
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(CacheSizes, "buckets_size_bytes", 4 * 700)
        patch.setattr(limits, "STATE_TOP_LEVEL", 0)
        follower = Driver(Path(folder, "follower"))
        follower.one(RequireVersion(STRICT_VERSION))
        follower.one(CreateLedger("other", bytes(16), bytes(16), follower.tick(), "tester", True))
        leader = leader_of(follower, Path(folder))
        leader.create("cars")
        keep(leader)
        for step in before:
            take(leader, *step)
        for entry in leader.entries if has_ledger else ():
            follower.store.machine.apply(follower.store.machine.applied_index + 1, entry)
        for step in missed:
            take(leader, *step)
        root = state_of(leader).map.root
        install(leader, follower)
        follower.store.close()
        assert fsck.check(leader.path).findings == []
        installed = Store.open(leader.path)
        assert installed.machine.ledgers[LEDGER].map.root == root
        installed.close()
