"""A store that has lost synced writes is refused, and no other store is."""

import os
import random
import shutil
from contextlib import closing

import pytest

from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind
from storage.check import fsck
from storage.database.engine import Engine
from storage.database.sync_mark import read_mark
from storage.errors import StoreDamaged
from storage.store import Store


def append(store, count=1, seed=1):
    log = DurableLog(store.raft_rows)
    log.identity.draw(random.Random(seed).randbytes)
    if not log.current_term:
        log.set_hard_state(2, "n0")
    for _ in range(count):
        log.append_new(log.current_term, Kind.REGULAR, b"entry")
        log.sync()
    return log


@pytest.fixture
def data(tmp_path):
    return tmp_path / "data"


@pytest.fixture
def store(data):
    with closing(Store.open(data)) as opened:
        append(opened, 5)
        yield opened


def killed(data, name="killed"):
    return shutil.copytree(data, data.with_name(name))


def with_store(data, database):
    copy = killed(data)
    shutil.rmtree(copy / "store")
    database.rename(copy / "store")
    return copy


def contents(data):
    return {each: each.read_bytes() for each in data.rglob("*") if each.is_file()}


def check_refused(data):
    before = contents(data)
    with pytest.raises(StoreDamaged):
        Store.open(data)
    assert fsck.check(data).findings
    assert contents(data) == before


def test_the_mark_has_the_end_of_the_log(store, data):
    log = append(store)
    log.set_hard_state(9, None)
    log.sync()
    assert read_mark(data).log[:4] == (log.identity.incarnation, 9, 2, 6)


@pytest.mark.parametrize("share", [0, 0.5, 0.999])
def test_a_shortened_log_is_refused(store, data, share):
    copy = killed(data)
    log = max(copy.glob("store/*.log"))
    os.truncate(log, int(log.stat().st_size * share))
    check_refused(copy)


def test_a_shortened_manifest_loses_neither_entries_nor_tables(data):
    for _ in range(2):
        with closing(Store.open(data)) as store:
            append(store, 5)
            store.members_version = 1
    (manifest,) = data.glob("store/MANIFEST-*")
    for size_bytes in range(manifest.stat().st_size - 1, 0, -53):
        copy = killed(data, str(size_bytes))
        os.truncate(copy / "store" / manifest.name, size_bytes)
        if fsck.check(copy).findings:
            check_refused(copy)
        else:
            with closing(Store.open(copy)) as store:
                assert DurableLog(store.raft_rows).last_index == 10


def test_an_older_copy_is_refused_even_if_it_lacks_only_a_vote(store, data, tmp_path):
    log = append(store)
    log.set_hard_state(3, None)
    log.sync()
    older = shutil.copytree(data / "store", tmp_path / "older", copy_function=shutil.copy)
    log.set_hard_state(3, "n1")
    log.sync()
    check_refused(with_store(data, older))


def test_a_copy_from_before_the_first_mark_is_refused(data, tmp_path):
    with closing(Store.open(data, ignore_mark=True)) as store:
        append(store)
    older = shutil.copytree(data / "store", tmp_path / "older")
    with closing(Store.open(data)) as store:
        append(store)
    check_refused(with_store(data, older))


@pytest.mark.parametrize("part", ["store", "."])
@pytest.mark.parametrize("is_flushed", [False, True])
def test_older_files_over_newer_ones_are_refused_and_can_be_undone(store, data, part, is_flushed):
    if is_flushed:
        store.engine.flush()
    older = killed(data, "older")
    for _ in range(2):
        append(store, 5)
        store.engine.flush()
    append(store)
    copy = killed(data)
    current = (copy / "store/CURRENT").read_text()
    shutil.copytree(older / part, copy / part, dirs_exist_ok=True)
    check_refused(copy)
    with pytest.raises(StoreDamaged, match=f"with {current.strip()}"):
        Store.open(copy, ignore_mark=True)
    (copy / "store/CURRENT").write_text(current)
    with closing(Store.open(copy)) as opened:
        assert DurableLog(opened.raft_rows).last_index == 16


def test_a_crash_may_leave_a_manifest_that_is_not_current_yet(store, data):
    store.engine.flush()
    store.raft_rows.write([(b"z", bytes(100_000))])
    append(store, 5)
    before_flush = killed(data, "before")
    store.engine.flush()
    append(store)
    copy = killed(data)
    shutil.copytree(before_flush / "store", copy / "store", dirs_exist_ok=True)
    with closing(Store.open(copy)) as opened:
        assert DurableLog(opened.raft_rows).last_index == 11


def test_tables_alone_are_not_replaced_by_a_new_database(store, data):
    store.engine.flush()
    copy = killed(data)
    for file in set(copy.glob("store/*")) - set(copy.glob("store/*.sst")):
        file.unlink()
    with pytest.raises(StoreDamaged, match="CURRENT is missing"):
        Store.open(copy)


def test_a_power_cut_may_take_unsynced_writes(store, data):
    file = max(data.glob("store/*.log"))
    synced_size_bytes = file.stat().st_size
    log = DurableLog(store.raft_rows)
    log.append_new(2, Kind.REGULAR, b"unsynced")
    log.write()
    store.raft_rows.mark.sync()
    copy = killed(data)
    os.truncate(copy / "store" / file.name, synced_size_bytes + 3)
    Store.open(copy).close()


def test_raft_may_shorten_its_log_while_the_mark_lags(store, data):
    log = append(store)
    log.set_hard_state(3, None)
    log.sync()
    mark = (data / "synced").read_bytes()
    log.truncate_from(2)
    log.append_new(3, Kind.NO_OP, b"")
    log.sync()
    copy = killed(data)
    (copy / "synced").write_bytes(mark)
    Store.open(copy).close()


def test_a_torn_mark_is_ignored(store, data):
    mark = (data / "synced").read_bytes()
    for torn in (b"", mark[:-1], bytes(len(mark)), mark[:9] + b"\xff" + mark[10:]):
        (data / "synced").write_bytes(torn)
        assert read_mark(data) is None


def test_the_mark_of_another_incarnation_is_ignored(store, data, tmp_path):
    with closing(Store.open(tmp_path / "other")) as other:
        append(other, seed=2)
    Store.open(with_store(data, tmp_path / "other/store")).close()


def test_a_release_without_marks_may_install_a_snapshot_or_backup(store, data, tmp_path):
    store.engine.checkpoint(tmp_path / "snapshot")
    append(store, 5)
    Engine(tmp_path / "snapshot").close()
    os.utime(tmp_path / "snapshot/IDENTITY", (1, 1))  # The file system's clock may not have ticked yet.
    copy = with_store(data, tmp_path / "snapshot")
    for _ in range(2):
        Store.open(copy).close()


def test_only_votes_and_the_timer_sync_the_mark(store, monkeypatch):
    syncs = []
    monkeypatch.setattr(os, "fdatasync", syncs.append)
    log = append(store, 5)
    assert not syncs
    for _ in range(2):
        store.raft_rows.mark.sync()
    assert len(syncs) == 1
    log.set_hard_state(3, "n1")
    log.sync()
    assert len(syncs) == 2
