"""A Delta sink that follows a series."""

import asyncio
import doctest
import os
import re
import shutil
from contextlib import asynccontextmanager

import duckdb
import pytest
from deltalake import DeltaTable

from stele.client import Client, TrustPolicy
from stele.period.names import RECORDS_TABLE
from stele.sink.delta.series import SeriesSink
from stele.sink.errors import PeriodMissed
from tests.house.tree import ROOT
from tests.node.guarded import Guarded
from tests.period.conftest import Calendar, Log, connect
from tests.sink.lake import differences, files_with, sink
from tests.waiting import eventually_async

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def dated(tmp_path_factory):
    settings = {"access_control": True, "accept_erasures_until": "2200-01-01T00:00:00Z"}
    with Guarded(tmp_path_factory.mktemp("dated"), settings) as node:
        yield node, Calendar(node), node.token("timer", "admin", days=90), node.token("lake", days=90)


@pytest.fixture
def log(dated, monkeypatch, tmp_path):
    node, calendar, admin_token, sink_token = dated
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    monkeypatch.setenv("STELE_TOKEN", sink_token)
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setattr("stele.sink.delta.series.SURVEY_INTERVAL_S", 0.05)
    with connect(node, token=admin_token) as client:
        yield Log(node, calendar, client)


@pytest.fixture
def lake(tmp_path):
    return tmp_path / "lake"


def next_period(log, *users, days=1, **options):
    """Rotate, and write an event for each user. The sink gets roles on the list and the first period only."""
    is_first = not log.ledgers()
    period = log.client.ledger(log.rotate(days, **options))
    for ledger in (period.name, f"{log.name}-periods") if is_first else ():
        log.client.add_grant("lake", "reader", ledger=ledger)
    for user in users:
        period.put("events", f"by-{len(user)}", {"user": user})
    return period


def lost(lake):
    return dict(duckdb.read_parquet(DeltaTable(lake / "lost_periods").file_uris()).fetchall())


def copied_size(lake, period):
    return DeltaTable(lake / period.name / "catalogue").transaction_version("stele") + 1


def delete(log, period):
    log.client.create_ledger(period.name, deletion_protection=False)
    log.client.delete_ledger(period.name)


@asynccontextmanager
async def following(log, lake):
    async with Client(
        log.node.url, token=os.environ["STELE_TOKEN"], trust=TrustPolicy.on_first_use()
    ) as client:
        series_sink = SeriesSink(client, log.name, str(lake), interval_s=0)
        running = asyncio.create_task(series_sink.run())
        try:
            yield series_sink, running
        finally:
            running.cancel()
            await asyncio.wait([running])


def test_the_manual_s_query_spans_periods_that_one_key_verifies(log, lake, monkeypatch):
    log.name = "audit"
    first = next_period(log, "ann", "bert")
    second = next_period(log, "ann")
    second.create_table("later")
    options = (
        "--series",
        "--verifier-key",
        first.info().verifier_key,
        "--table",
        "events",
        "--table",
        "later",
    )
    sink(log, lake, *options)
    assert not differences(first, lake / first.name)
    page = (ROOT / "docs/develop/sinks.md").read_text()
    (block,) = re.findall(r"^```console\n(>>>.*?)^```", page, re.MULTILINE | re.DOTALL)
    monkeypatch.chdir(lake.parent)
    example = doctest.DocTestParser().get_doctest(block, {}, "sinks.md", None, 0)
    assert doctest.DocTestRunner().run(example) == (0, block.count(">>> "))
    sink(log, lake.parent / "other", "--series", "--table", "unknown", code=3)


async def test_one_stream_finds_new_periods_and_erasures_in_closed_ones(log, lake):
    def metric(name):
        return series_sink.metrics.registry.get_sample_value(f"stele_sink_{name}", {"ledger": log.name})

    def streams():
        return sum(task.get_coro().__qualname__ == "Batches._read" for task in asyncio.all_tasks())

    def has_delivered(revisions):
        assert not running.done(), running.result()
        assert streams() <= 1
        return metric("revisions_total") >= revisions and metric("lag_blocks") == 0

    first = next_period(log, "forget-me")
    async with following(log, lake) as (series_sink, running):
        await eventually_async(lambda: has_delivered(2))
        assert files_with(lake, "forget-me")
        first.put("events", "last", {})
        second = next_period(log, "ann")
        await eventually_async(lambda: has_delivered(5))
        first.erase("events", "by-9", "all", reason="asked")
        second.put("events", "more", {})
        await eventually_async(lambda: has_delivered(6) and copied_size(lake, first) == first.info().size)
        labels = {
            sample.labels["ledger"]
            for family in series_sink.metrics.registry.collect()
            for sample in family.samples
        }
        assert labels == {log.name}
    assert not files_with(lake, "forget-me")
    for period in (first, second):
        assert not await asyncio.to_thread(differences, period, lake / period.name)


def test_only_a_period_that_was_deleted_behind_the_sink_is_an_error(log, lake, caplog):
    before = next_period(log, "ann", keep_days=1)
    whole = next_period(log, "ann")
    partial = next_period(log, days=2)
    sink(log, lake, "--series")
    assert before.name in caplog.text
    partial.put("events", "late", {})
    unseen = next_period(log, "ann")
    next_period(log)
    newest = next_period(log, "bert", days=2)
    refusal = sink(log, lake, "--series", code=4).err
    assert re.findall(r"--accept-gap ([\w-]+)", refusal) == [partial.name, unseen.name]
    assert not (lake / newest.name).exists()
    sink(log, lake, "--series", "--accept-gap", partial.name, code=4)
    sink(log, lake, "--series", "--accept-gap", unseen.name)
    assert lost(lake) == {before.name: False, whole.name: True, partial.name: False, unseen.name: False}
    assert files_with(lake / whole.name, "ann")
    shutil.rmtree(lake / whole.name)
    verdict = sink(log, lake, "--series").err
    assert f"{newest.name}: blocks 0 to {copied_size(lake, newest) - 1}" in verdict
    assert f"{partial.name}: not checked" in verdict
    assert files_with(lake / newest.name, "bert")


def test_an_erased_record_of_the_list_hides_no_period(log, lake):
    next_period(log, "ann")
    next_period(log, "bert")
    log.client.ledger(f"{log.name}-periods").erase(RECORDS_TABLE, "00000001", "all", reason="by mistake")
    sink(log, lake, "--series", code=6)


def test_a_replaced_period_is_not_copied(log, lake):
    replaced = next_period(log, "ann")
    next_period(log)
    delete(log, replaced)
    log.client.create_ledger(replaced.name)
    sink(log, lake, "--series", code=4)
    sink(log, lake, "--series", "--accept-gap", replaced.name)
    assert not (lake / replaced.name).exists()


async def test_a_running_sink_stops_when_the_open_period_is_deleted(log, lake):
    period = next_period(log, "ann")
    async with following(log, lake) as (series_sink, running):
        await eventually_async(lambda: series_sink.metrics.position_seq >= 0)
        delete(log, period)
        await eventually_async(running.done)
    assert isinstance(running.exception(), PeriodMissed)


def test_only_the_top_folder_is_private(log, lake):
    period = next_period(log, "ann")
    sink(log, lake, "--series")
    modes = [each.stat().st_mode & 0o777 for each in (lake, lake / period.name, lake / "lost_periods")]
    assert modes == [0o700, modes[2], modes[2]]
