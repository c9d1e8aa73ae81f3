"""A sink claims only what its destination has received."""

import asyncio
import json
import re
import shutil
from unittest.mock import patch

import pytest
from deltalake import DeltaTable

from node.upkeep.recovery import recover
from stele.client import BlockingClient, Client, TrustPolicy
from stele.sink.consumer import Sink
from stele.sink.delta.destination import DeltaDestination
from stele.sink.delta.folders import Directory
from stele.sink.errors import DestinationRefused
from tests.commands import stele
from tests.node.served import ServedNode
from tests.sink.lake import differences, files_with, rows, sink
from tests.sink.test_events import SECRETS, mock_brokers, receiving
from tests.waiting import eventually_async

pytestmark = pytest.mark.system

CURRENT = "postings-1/current"


@pytest.fixture
def lake(tmp_path):
    return tmp_path / "lake"


@pytest.fixture
def hook(client, monkeypatch, tmp_path):
    def run(ledger, path, *options, code=0):
        url = f"http://127.0.0.1:{server.server_port}/{path}"
        done = stele(
            "sink", "webhook", ledger.name, url, "--once", "--position-file", server.position, *options
        )
        assert done.code == code, done.err
        return done.err

    monkeypatch.setenv("STELE_WEBHOOK_SECRET", " ".join(SECRETS))
    with receiving() as server:
        server.run, server.position = run, tmp_path / "position"
        yield server


def keys(hook):
    return sorted(each["data"]["key"] for each in hook.events if each["type"] == "document.put")


def put_back(copy, folder):
    shutil.rmtree(folder)
    shutil.copytree(copy, folder)


def test_the_advice_after_a_restore_skips_no_event(hook, tmp_path):
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        books = client.ledger(client.create_ledger("books").name)
        books.create_table("t")
        books.put("t", "sent", {})
        hook.run(books, "a", "--endpoints", node.url)
        books.put("t", "unsent", {})
    shutil.copytree(node.config.data_dir / "store", tmp_path / "restored/store")
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        client.ledger("books").put("t", "lost", {})
        with patch.object(hook, "status_of", lambda _: 410):
            hook.run(books, "a", "--endpoints", node.url, "--interval-s", 60, code=4)
    restored = ServedNode(tmp_path, {"node_id": "n3", "data_dir": tmp_path / "restored"})
    recover(restored.config, "a fire", lambda: None)
    with restored:
        (seq,) = re.findall(r"--from (\d+)", hook.run(books, "a", "--endpoints", restored.url, code=4))
        hook.position.unlink()
        hook.run(books, "a", "--endpoints", restored.url, "--from", seq)
    assert keys(hook) == ["sent", "unsent"]


def test_a_new_address_continues_and_claims_only_its_own_blocks(books, hook, caplog):
    assert "blocks 0 to 1" in hook.run(books, "a?hidden")
    assert "caught up" not in hook.run(books, "b?hidden", "--from", 0)
    assert "another destination" in caplog.text
    assert "--from" in caplog.text
    books.put("postings", "first", {})
    with patch.object(hook, "status_of", lambda _: 410):
        hook.run(books, "typo", code=4)
    assert "blocks 0 to 2" in hook.run(books, "a?hidden")
    books.put("postings", "second", {})
    for _ in range(2):
        assert "blocks 3 to 3" in hook.run(books, "b?hidden")
    assert "caught up" not in hook.run(books, "a?hidden")
    hook.run(books, "b?hidden", "--table", "postings", code=4)
    assert keys(hook) == ["first", "second"]
    assert "hidden" not in hook.position.read_text() + caplog.text


def test_another_topic_has_not_caught_up(books, tmp_path):
    with mock_brokers() as brokers:
        options = "--brokers", brokers, "--once", "--position-file", tmp_path / "position"
        for topic in ("events", "other", "events"):
            done = stele("sink", "kafka", books.name, topic, *options)
            assert (done.code, "caught up" in done.err) == (0, topic == "events")


def test_a_position_file_without_a_destination_continues(books, hook, caplog):
    hook.run(books, "a")
    saved = json.loads(hook.position.read_text())
    hook.position.write_text(json.dumps({name: saved[name] for name in ("tables", "position", "begun")}))
    books.put("postings", "k", {})
    assert "blocks 2 to 2" in hook.run(books, "a")
    assert len(hook.events) == 2
    assert "another destination" not in caplog.text


def test_the_first_block_is_kept_although_nothing_was_sent(books, hook):
    hook.run(books, "a", "--from", books.put("postings", "old", {}).seq + 1)
    books.put("postings", "new", {})
    hook.run(books, "a")
    assert keys(hook) == ["new"]


def test_a_table_that_has_lost_changes_is_refused_without_new_blocks(books, lake, tmp_path):
    books.put("postings", "a", {})
    sink(books, lake)
    older = shutil.copytree(lake / CURRENT, tmp_path / "older")
    books.put("postings", "b", {})
    sink(books, lake)
    DeltaTable(lake / "catalogue").create_checkpoint()
    slips = {
        "replaced": lambda folder: put_back(older, folder),
        "deleted": shutil.rmtree,
        "thinned": lambda folder: next(folder.glob("*.parquet")).unlink(),
        "restored": lambda folder: DeltaTable(folder).restore(1),
    }
    for name, slip in slips.items():
        copy = shutil.copytree(lake, tmp_path / name)
        slip(copy / CURRENT)
        sink(books, copy, code=4)


async def test_a_running_sink_does_not_continue_an_older_table(node, books, lake, tmp_path):
    async with Client(node.url, trust=TrustPolicy.on_first_use()) as client:
        running = Sink(client.ledger(books.name), DeltaDestination(str(lake)), interval_s=0)
        task = asyncio.create_task(running.run())
        await eventually_async(lambda: running.metrics.position_seq >= 1)
        older = shutil.copytree(lake / CURRENT, tmp_path / "older")
        seq = books.put("postings", "a", {}).seq
        await eventually_async(lambda: running.metrics.position_seq >= seq)
        async with running.writing:
            put_back(older, lake / CURRENT)
        books.put("postings", "b", {})
        await eventually_async(task.done)
    assert isinstance(task.exception(), DestinationRefused)


def test_an_older_catalogue_continues_only_with_its_own_ledger(client, books, lake, tmp_path):
    sink(books, lake)
    older = shutil.copytree(lake / "catalogue", tmp_path / "older")
    books.put("postings", "a", {})
    sink(books, lake)
    put_back(older, lake / "catalogue")
    sink(books, lake)
    assert not differences(books, lake)
    shutil.rmtree(lake / "catalogue")
    other = client.ledger(client.create_ledger(f"{books.name}-other").name)
    other.create_table("postings")
    other.put("postings", "b", {})
    sink(other, lake, code=4)


def test_the_folder_of_a_dropped_table_may_be_deleted(books, lake):
    books.drop_table("postings")
    sink(books, lake)
    shutil.rmtree(lake / "postings-1")
    sink(books, lake)


def test_a_compacted_table_is_updated_and_erased(books, lake, caplog):
    for key, note in (("a", "SECRET"), ("b", "")):
        books.put("postings", key, {"note": note})
        sink(books, lake)
    for part in ("current", "revisions"):
        DeltaTable(lake / "postings-1" / part).optimize.compact()
    books.put("postings", "b", {"amount": 2})
    books.erase("postings", "a", "all", reason="asked")
    sink(books, lake)
    assert "another program" in caplog.text
    assert rows(lake / CURRENT, "_key", "amount") == [("b", 2)]
    assert not files_with(lake, "SECRET")
    assert not differences(books, lake)


def test_a_comparison_names_what_it_has_not_seen(books, lake, monkeypatch, caplog):
    monkeypatch.setattr(Directory, "keeps_versions", lambda *_: True)
    sink(books, lake, "--table", "postings")
    assert caplog.text.count("versioning") == 1
    for key in "abc":
        books.put("postings", key, {})
    done = stele("sink", "compare", books.name, lake)
    assert done.code == 0
    assert 3 <= int(re.search(r"(\d+) later", done.err)[1]) <= books.info().size - 2  # Seals count, too.
    for part in ("blocks 0 to 1", "only postings", "versioning"):
        assert part in done.err


@pytest.mark.parametrize("run", range(3))
def test_versioning_is_reported_after_its_suspension(books, lake, monkeypatch, caplog, run):
    for number in range(3):
        earlier = set(lake.rglob("*"))
        books.put("postings", "k", {"amount": number})
        sink(books, lake)
        if number == run:
            versioned = set(lake.rglob("*")) - earlier
            monkeypatch.setattr(
                Directory, "keeps_versions", lambda folder, name, old=versioned: folder._path / name in old
            )
    books.put("postings", "k", {})
    sink(books, lake)
    caplog.clear()
    sink(books, lake)
    assert caplog.text.count("versioning") == 1
    assert "versioning" in stele("sink", "compare", books.name, lake).err
