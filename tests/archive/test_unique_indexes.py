"""A restore rebuilds a unique index that a backup shows as not ready."""

from contextlib import closing

import pytest

from consensus.log.durable_log import DurableLog
from stele.client import SteleError
from storage.check import fsck
from storage.index.definition import Progress
from storage.index.step import IndexStep
from storage.store import Store
from tests.archive.archiving import Site, steled, succeeds
from tests.archive.test_forgeries import forging
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    try:
        site.put("a")
        site.books.create_index("t", "by_key", ["key"], unique=True)
        eventually(lambda: state_of(site) == "ready", "the index is built")
        succeeds(site.stele("verify", "books", "--policy", site.policy))
        succeeds(site.stele("backup", "create", site.place))
        yield site
    finally:
        site.stop()


def state_of(site):
    return site.books.indexes("t")[0].state


def turn_off(store, state):
    table = store.machine.ledgers["books"].tables["t"]
    step = IndexStep(store.engine, batch := store.engine.batch())
    step.forget(table.indexes["by_key"], Progress(state))
    if state == "failed":
        step.forget_log(table)
    store.engine.write(batch, sync=True)


def check_enforced(site):
    with pytest.raises(SteleError) as refusal:
        site.books.put("t", "b", {"key": "a"})
    assert (refusal.value.slug, state_of(site)) == ("unique-violation", "ready")
    site.put("c")
    data_dir = site.node.config.data_dir
    site.stop()
    assert fsck.check(data_dir).findings == []
    with closing(Store.open(data_dir)) as store:
        assert DurableLog(store.raft_rows).first_index > 1, "a new member would replay the log without it"


@pytest.mark.parametrize("state", ["failed", pytest.param("building", marks=pytest.mark.extended)])
def test_steled_restore(site, monkeypatch, state):
    forging(monkeypatch, lambda store, _: turn_off(store, state))
    site.stop()
    restored = site.restore()
    assert restored.documents() == ["a"]
    site.replace_by(restored)
    check_enforced(site)


@pytest.mark.parametrize("recovers", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_the_files_of_a_backup(site, recovers):
    node, config = site.new_node(), site.node.config
    succeeds(site.stele("backup", "restore", site.place, node.data_dir))
    site.stop()
    with closing(Store.open(node.data_dir, ignore_mark=True)) as store:
        turn_off(store, "failed")
    if recovers:
        succeeds(steled("recover", *node.options, "--reason", "a fire"))
        site.replace_by(node)
    else:
        (config.data_dir / "store").rename(site.folder / "lost")
        for each in config.data_dir.glob("*"):
            if each.suffix != ".pem" and each.is_file():
                each.unlink()
        (node.data_dir / "store").rename(config.data_dir / "store")
        site.start(ServedNode(site.folder, {"node_id": config.node_id, "data_dir": config.data_dir}))
    check_enforced(site)
