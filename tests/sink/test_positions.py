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


def test_a_position_serves_another_address_only_if_that_is_confirmed(books, hook):
    assert "blocks 0 to 1" in hook.run(books, "a?hidden")
    books.put("postings", "first", {})
    for options in ("--from", 0), ():
        refusal = hook.run(books, "b?hidden", *options, code=4)
    assert not keys(hook)
    hook.run(books, "b?hidden", "--table", "postings", code=4)
    for options in re.findall(r"(--from) (\d+)", refusal) * 2 + [()]:
        assert "blocks 2 to 2" in hook.run(books, "b?hidden", *options)
    assert keys(hook) == ["first"]
    assert "hidden" not in hook.position.read_text() + refusal


def test_a_position_refuses_a_first_block_that_it_has_not_delivered(books, hook):
    for key in "ab":
        books.put("postings", key, {})
    for first_seq, code in (3, 0), (3, 0), (2, 4), (9, 4):
        hook.run(books, "a", "--from", first_seq, code=code)
    assert keys(hook) == ["b"]
    hook.position.unlink()
    hook.run(books, "a", "--from", 2)
    assert keys(hook) == ["a", "b", "b"]


def test_another_topic_needs_its_own_position(books, tmp_path):
    with mock_brokers() as brokers:
        for topic, file, code in ("events", "a", 0), ("other", "a", 4), ("other", "b", 0), ("events", "a", 0):
            options = "--brokers", brokers, "--once", "--position-file", tmp_path / file
            done = stele("sink", "kafka", books.name, topic, *options)
            assert (done.code, "blocks 0 to 1" in done.err) == (code, code == 0)


def test_a_position_file_without_a_destination_continues(books, hook):
    hook.run(books, "a")
    saved = json.loads(hook.position.read_text())
    hook.position.write_text(json.dumps({name: saved[name] for name in ("tables", "position", "begun")}))
    books.put("postings", "k", {})
    assert "blocks 2 to 2" in hook.run(books, "a")
    assert len(hook.events) == 2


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


def test_a_comparison_names_what_it_has_not_seen(books, lake):
    sink(books, lake, "--table", "postings")
    for key in "abc":
        books.put("postings", key, {})
    done = stele("sink", "compare", books.name, lake)
    assert done.code == 0
    assert 3 <= int(re.search(r"(\d+) later", done.err)[1]) <= books.info().size - 2  # Seals count, too.
    for part in ("blocks 0 to 1", "only postings"):
        assert part in done.err


@pytest.mark.parametrize("exists", [False, True])
def test_a_folder_is_private_until_its_owner_shares_it(books, lake, exists):
    if exists:
        lake.mkdir(0o755)
    for mode in (0o700, 0o750):
        sink(books, lake)
        assert lake.stat().st_mode & 0o777 == mode
        lake.chmod(0o750)
