"""Nodes finish and save their long scans without being asked."""

import asyncio
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

import stele
from node.upkeep import request_expiry
from node.upkeep.learning import SAVE_INTERVAL_S, finish_surveys
from stele.client import BlockingClient
from storage.attachments import StoredFiles
from storage.learned import load_learned
from storage.store import Store
from storage.view import View
from tests.node.served import ServedNode
from tests.storage.conftest import driver as driver
from tests.storage.test_learned import add_index, index_of, put, save
from tests.waiting import eventually, eventually_async


def test_a_restarted_node_repeats_no_scan(tmp_path, monkeypatch):
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        ledger = client.ledger(node.ledger("shop"))
        ledger.query("CREATE INDEX by_n ON cars (n)")
        store = node.node.services.store
        state = store.machine.ledgers["shop"]
        node.advance_until(lambda: load_learned(store.engine, state).surveys, SAVE_INTERVAL_S)
        for key in "321":
            ledger.put("cars", key, {"n": key})
        ledger.attach("cars", "2", b"x", name="a")
        seq = ledger.erase("cars", "3", "all", reason="r", verify=False).seq
        eventually(lambda: state.swept_size > seq, "the erasure is swept")
    monkeypatch.setattr(View, "continue_survey", scan := Mock(side_effect=AssertionError))
    monkeypatch.setattr(StoredFiles, "ended_by", scan)
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        assert list(client.ledger("shop").query("SELECT VALUE n FROM cars ORDER BY n LIMIT 1")) == ["1"]
    scan.assert_not_called()


@pytest.mark.system
def test_a_local_ledger_saves_its_surveys(tmp_path, monkeypatch):
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    with stele.open(tmp_path / "books") as ledger:
        ledger.create_table("cars")
        ledger.query("CREATE INDEX by_n ON cars (n)")
    (closed,) = eventually(lambda: [*tmp_path.rglob("closed")], "the node has ended")
    with closing(Store.open(closed.parent)) as store:
        assert store.view(ledger.name).index_survey("cars", "by_n").after is None


async def test_an_unsaved_survey_is_finished_in_the_background(driver, monkeypatch):
    monkeypatch.setattr("node.limits.QUERY_PAGE_ROWS", 1)
    add_index(driver)
    put(driver, "a")
    put(driver, "b", "12")
    driver.reopen()
    await finish_surveys(driver.store)
    assert index_of(driver).survey.after is None
    assert index_of(driver).survey.contents[0].has_number_texts


async def test_a_table_may_be_dropped_during_its_survey(driver, monkeypatch):
    monkeypatch.setattr("node.limits.QUERY_PAGE_ROWS", 1)
    add_index(driver)
    put(driver, "a")
    put(driver, "b")
    driver.reopen()
    survey = index_of(driver).survey
    asyncio.get_running_loop().call_soon(driver.one, driver.drop_table("cars"))
    await finish_surveys(driver.store)
    assert survey.after == "a"


async def test_a_follower_examines_old_blocks_once_and_stops_at_an_expired_key(driver, monkeypatch):
    for name, value in (("REQUESTS_KEPT_DAYS", 0), ("FORGET_BLOCKS_MAX", 1), ("FORGET_PAUSE_S", 0)):
        monkeypatch.setattr(request_expiry, name, value)
    monkeypatch.setattr(request_expiry, "FORGET_INTERVAL_S", 0.01)
    for key in ("own", "expires-2020-01-01-a"):
        seq = driver.one(driver.transact(driver.put("cars", "a", {}), idempotency_key=key)).seq
    node = SimpleNamespace(is_leader=False, now_us=driver.tick, doubts_clock=lambda: False)

    async def examined():
        driver.store.has_expired_key = reads = Mock(wraps=driver.store.has_expired_key)
        task = asyncio.create_task(request_expiry.RequestExpiry(driver.store, node, None, node, node).run())
        await eventually_async(lambda: reads.call_count > seq)
        assert task.cancel()
        return {each.args[1].start for each in reads.call_args_list}

    assert await examined() == set(range(seq + 1))
    save(driver)
    driver.reopen()
    assert await examined() == {seq}
