"""A returning member gets the sender's rows, and its work follows what it has missed."""

import gc
import random
from contextlib import closing
from itertools import count

import pytest

from stele.rules.declaration import Declaration, Field
from storage import keys, limits, rows
from storage.check import fsck
from storage.commands import BuildIndex, Erase, Import, RequireVersion, StreamPart, UndropTable
from storage.database.engine import Engine
from storage.index.provable import HEAD, NODES, STAGED, Head
from storage.snapshot.received import blocks as received_blocks
from storage.snapshot.received import indexes as received_indexes
from storage.snapshot.received import progress as received_progress
from storage.snapshot.received import rows as received_rows
from storage.store import Store
from storage.versions.command_versions import LATEST_VERSION
from tests.storage.check.test_trees import FIELDS, post, posting, prefix_of, provable
from tests.storage.counted import CountedReads
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.index.replica import TABLE, Replica
from tests.storage.snapshot import install_in_place, refused_for, replicated_rows
from tests.storage.snapshot.test_continued import set_row, state_of
from tests.storage.snapshot.test_erasure_snapshot import install as install_by_transfer
from tests.storage.snapshot.test_protected import (
    assert_installed_as_by_the_log,
    drop_ledger,
    install,
    leader_of,
    stamps,
)
from tests.storage.snapshot.test_snapshot import made

pytestmark = pytest.mark.system


def started(path):
    driver = Driver(path)
    driver.one(RequireVersion(LATEST_VERSION))
    return driver


def build(driver):
    for index in list(state_of(driver).tables[TABLE].indexes.values()):
        driver.one(BuildIndex(LEDGER, TABLE, index.number))


def fill(driver, documents=40):
    """Create a sealed table with a provable and an ordinary index."""
    driver.create(TABLE)
    committed(driver.one(driver.declare(TABLE, Declaration(FIELDS))))
    driver.apply(
        provable(driver.create_index(TABLE, "x", "account")), driver.create_index(TABLE, "y", "amount")
    )
    build(driver)
    for first in range(0, documents, 4):
        driver.one(
            driver.transact(*(driver.put(TABLE, f"k{n}", posting(n)) for n in range(first, first + 4)))
        )
    committed(driver.one(driver.seal()))
    return driver


def erasure(driver, key, versions=None, table=TABLE):
    return Erase(LEDGER, table, key, versions, "asked for", *stamps(driver)[:3])


def some_command(driver, chosen):
    """It may be refused, as by a real leader."""
    key, name = f"k{chosen.randrange(chosen.choice([4, 50]))}", chosen.choice("xyz")
    put, delete = driver.put(TABLE, key, posting(chosen.randrange(99))), driver.delete(TABLE, key)
    state = state_of(driver)
    fields = chosen.choice(
        [(*FIELDS, Field("STRING", "note")), (FIELDS[0], Field("DECIMAL", "amount", precision=30, scale=2))]
    )
    weights = {
        driver.transact(put): 20,
        driver.transact(put, idempotency_key=f"i{chosen.randrange(30)}", digest=b"d" * 16): 10,
        driver.transact(put, idempotency_key="load", stream=StreamPart(chosen.randrange(99), b"")): 5,
        driver.transact(put, chosen.choice([put, delete])): 10,
        driver.transact(delete): 10,
        erasure(driver, key, table=chosen.choice([TABLE, f"{TABLE}@1"])): 10,
        erasure(driver, key, (chosen.randrange(3),)): 10,
        driver.seal(): 5,
        provable(driver.create_index(TABLE, name, "account")): 3,
        driver.create_index(TABLE, name, "amount", unique=name == "z"): 2,
        driver.drop_index(TABLE, name): 1,
        driver.declare(TABLE, Declaration(fields), checked_seq=state.size - 1): 2,
        driver.drop_table(TABLE): 0.5,
        driver.create_table(TABLE): 5,
        UndropTable(LEDGER, TABLE, state.tables[TABLE].id, *stamps(driver)): 10,
    }
    return chosen.choices(list(weights), list(weights.values()))[0]


def catch_up(leader, follower):
    """Install a snapshot, which must give the follower the leader's rows and a sound store."""
    follower.store.close()
    with closing(install_by_transfer(*made(leader), follower.path)) as installed:
        assert replicated_rows(installed) == replicated_rows(leader.store)
    assert fsck.check(follower.path).findings == []
    gc.collect()  # As a node does: RocksDB stays locked while a cycle refers to it.
    follower.store = Store.open(follower.path)


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(0, marks=pytest.mark.extended),
        1,
        *(pytest.param(n, marks=pytest.mark.slow) for n in range(2, 40)),
    ],
)
def test_snapshots_of_a_random_history_give_the_senders_rows(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", 20)
    if seed % 2:
        monkeypatch.setattr(received_rows, "_BATCH_SIZE_BYTES", 500)
        monkeypatch.setattr(received_blocks, "COUNTS_IN_MEMORY_MAX", 1)
        monkeypatch.setattr(received_indexes, "_TREE_CHANGES_IN_MEMORY_MAX", 3)
    chosen, follower = random.Random(seed), fill(started(tmp_path / "follower"))
    leader = leader_of(follower, tmp_path)
    for steps in chosen.sample([0, 2, 5, 20, 40, 250], 6):
        if chosen.random() < 0.1:
            drop_ledger(leader)
            fill(leader)
        for _ in range(steps):
            leader.one(some_command(leader, chosen))
            if chosen.random() < 0.2:
                build(leader)
        catch_up(leader, follower)
    leader.store.close()
    follower.store.close()


def test_snapshots_during_and_after_an_import_give_the_senders_rows(tmp_path):
    source, follower = Replica(), started(tmp_path / "follower")
    source.apply(source.create_index("y", "amount"), source.write(("a", posting(1)), ("b", posting(2))))
    source.apply(erasure(follower, "a"))
    *first, last = map(source.exported, range(source.state.size))
    committed(follower.one(Import(LEDGER, tuple(first), index=True)))
    leader = leader_of(follower, tmp_path)
    for command in (Import(LEDGER, (last,)), Import(LEDGER, (), finish=True), erasure(leader, "b")):
        committed(leader.one(command))
        build(leader)
        catch_up(leader, follower)


@pytest.fixture
def pair(tmp_path):
    """The follower has missed a seal, and writes before and after it."""
    follower = fill(started(tmp_path / "follower"))
    leader = leader_of(follower, tmp_path)
    post(leader, 51)
    committed(leader.one(erasure(leader, "k2")))
    post(leader, 53)
    with closing(follower.store):
        yield leader, follower


def test_forged_entries_nodes_and_counts_have_no_effect(pair):
    leader, _ = pair
    for prefix in (b"P", b"e", keys.STATE_NODES, prefix_of(leader) + NODES):
        for key, _ in leader.store.engine.scan(prefix, keys.end_of(prefix)):
            set_row(leader, key, b"forged")
    assert_installed_as_by_the_log(*pair)


@pytest.mark.parametrize("forged", ["erased", "unsealed", "staged", "stray", "answer", "line"])
def test_forged_rows_beside_the_missed_blocks_are_refused(pair, forged):
    leader, _ = pair
    prefix, state = prefix_of(leader), state_of(leader)
    forgeries = {
        "erased": (prefix + HEAD, rows.encode(Head(0, True))),
        "unsealed": (prefix + HEAD, rows.encode(Head(1, False))),
        "staged": (prefix + STAGED + (state.size - 1).to_bytes(8), None),
        "stray": (prefix + b"z", b""),
        "answer": (keys.idempotency(state.number, bytes(16)), rows.encode(rows.FirstAnswer(b"", 1))),
        "line": (keys.line_run(state.number, bytes(16), 0), rows.encode_line_run(rows.LineRun(0, 1, 1, 0))),
    }
    set_row(leader, *forgeries[forged])
    with refused_for("rows"):
        install(*pair)


def rows_read(folder, documents):
    """Count the rows that an installation reads from all three databases."""
    follower = fill(started(folder / "follower"), documents)
    leader = leader_of(follower, folder)
    post(leader, 51, 52)
    committed(leader.one(erasure(leader, "k3")))
    leader.store.close()
    with closing(follower.store), pytest.MonkeyPatch.context() as patch:
        counted, open_engine = [CountedReads(follower.store.engine, patch)], Engine.__init__

        def open_counted(engine, *arguments, **options):
            open_engine(engine, *arguments, **options)
            counted.append(CountedReads(engine, patch))

        patch.setattr(Engine, "__init__", open_counted)
        install_in_place(leader.path, follower.store)
    return sum(each.rows for each in counted)


@pytest.mark.extended
def test_the_rows_that_are_read_do_not_grow_with_the_ledger(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "INDEX_CHANGES_KEPT", 8)
    # Both journals end at the same place in a tile, whose blocks every start reads.
    assert rows_read(tmp_path / "large", 40 + 2048) < rows_read(tmp_path / "small", 40) + 50


def test_a_step_without_a_count_repeats_the_progress(tmp_path, monkeypatch):
    leader, reports = started(tmp_path / "leader"), []
    leader.create(TABLE)
    post(leader, *range(40))
    leader.store.close()
    monkeypatch.setattr(received_progress, "monotonic", count().__next__)
    with closing(Store.open(tmp_path / "new")) as new:
        install_in_place(leader.path, new, lambda *report: reports.append(report))
    assert len(reports) > 10
