import asyncio
import base64
import itertools
import json
import shutil
from datetime import UTC, date, datetime
from decimal import Decimal

import pyarrow.parquet as pq
import pytest
from deltalake import DeltaTable, write_deltalake
from deltalake.exceptions import DeltaError

from node.upkeep.recovery import recover
from stele.client import BlockingClient, Client, Ledger, TrustPolicy
from stele.sink.consumer import Sink
from stele.sink.delta.destination import DeltaDestination
from stele.sink.delta.folders import Directory
from stele.sink.delta.table import Stamp, Table
from stele.sink.errors import DestinationRefused
from stele.verify.checkpoint import parse_checkpoint
from stele.verify.merkle import verify_inclusion
from tests.node.served import ServedNode
from tests.sink.lake import differences, files_with, rows, sink
from tests.waiting import eventually_async

pytestmark = pytest.mark.system

CURRENT, REVISIONS = "postings-1/current", "postings-1/revisions"


@pytest.fixture
def lake(tmp_path):
    return tmp_path / "lake"


def test_a_copy_has_revisions_current_documents_and_a_proof(books, tmp_path):
    lake, large = tmp_path / "a läke #1", Decimal("1234567890123456789012345678.91")
    books.create_index("postings", "by_note", ["note"], provable=True, sum="amount")
    for key in ("a", "b", "ü'\"%"):
        books.put("postings", key, {"amount": 1})
    sink(books, lake)
    books.put("postings", "a", {"amount": 2})
    books.with_context({"by": "eve"}).put("postings", "a", {"amount": large, "other": [1]})
    books.delete("postings", "b")
    sink(books, lake)
    assert rows(lake / CURRENT, "_key", "amount") == [("a", large), ("ü'\"%", 1)]
    assert rows(lake / REVISIONS, "_op", "_data", "_context")[2:5] == [
        ("put", f'{{"amount":"{large}","other":[1]}}', '{"by":"eve"}'),
        ("put", '{"amount":"1.00"}', None),
        ("delete", None, None),
    ]
    assert not differences(books, lake)
    newest = max((lake / CURRENT).glob("_delta_log/*.json"))
    commit = json.loads(newest.read_text().splitlines()[0])["commitInfo"]
    key = books.info().verifier_key
    checkpoint = parse_checkpoint(commit["stele.checkpoint"], TrustPolicy(key).offline(), key.split("+")[0])
    seq, tag = commit["stele.position"].split("-")
    assert commit["stele.block_hash"].startswith(tag)
    hashed, joined = bytes.fromhex(commit["stele.block_hash"]), base64.b64decode(commit["stele.inclusion"])
    path = [joined[start : start + 32] for start in range(0, len(joined), 32)]
    verify_inclusion(hashed, int(seq), checkpoint.size, path, checkpoint.root)


def test_nothing_is_committed_without_a_checkpoint_that_has_the_block(books, lake, monkeypatch):
    true = Ledger.block_receipt
    monkeypatch.setattr(Ledger, "block_receipt", lambda self, seq: true(self, seq - 1))
    sink(books, lake, code=6)
    assert not (lake / CURRENT).exists()


def test_columns_follow_the_declaration_and_odd_documents_stay_whole(books, lake):
    books.put("postings", "old", {"due": "soon", "legs": [1, {"a b": 2}], "DUE": 1, "f": True})
    books.delete("postings", "old")
    sink(books, lake)
    books.query(
        """ALTER TABLE postings ALTER amount TYPE DECIMAL(38, 4), DROP note, ADD due DATE, ADD t TIMESTAMP,
        ADD "_KEY" INT, ADD "ä" BOOL, ADD "Ä" OBJECT, ADD f FLOAT, ADD "x y" INT, ADD x_y INT,
        ADD legs ARRAY<OBJECT<"a b" DECIMAL(5, 1)>>"""
    )
    same = {"amount": Decimal("0.0001"), "due": date.min, "t": datetime.max.replace(tzinfo=UTC), "ä": True}
    same |= {"f": 1e22, "x_y": 2}
    for _ in range(2):
        books.put("postings", "new", same | {"_KEY": 7, "Ä": {"z": 1}, "x y": 1, "legs": []})
        sink(books, lake)
    assert rows(lake / CURRENT, *same, "_KEY_", "Ä_", "x_y_") == [(*same.values(), 7, '{"z":1}', 1)]
    whole = '{"DUE":1,"due":"soon","f":true,"legs":[1,{"a b":2}]}'
    assert rows(lake / REVISIONS, "due", "f", "legs", "_data")[2] == (None, None, [None, {"a_b": 2}], whole)
    assert not differences(books, lake)


def test_tables_are_selected_by_name_and_copied_by_id(books, lake):
    books.create_table("other")
    books.put("other", "k", {"note": "private"})
    books.put("postings", "first", {})
    sink(books, lake, "--table", "typo", code=3)
    sink(books, lake, "--table", "postings")
    books.drop_table("postings")
    folder = f"postings-{books.create_table('postings').created_seq}"
    books.put("postings", "second", {})
    sink(books, lake, code=4)
    sink(books, lake, "--table", "postings")
    assert rows(lake / "catalogue", "folder", "state") == [("postings-1", "dropped"), (folder, "active")]
    assert rows(lake / folder / "current", "_key") == [("second",)]
    assert not files_with(lake, "private")
    assert not differences(books, lake)


def test_an_erased_document_is_not_current(books, lake):
    books.put("postings", "kept", {})
    books.put("postings", "copied", {"note": "SECRET"})
    sink(books, lake)
    books.put("postings", "unseen", {"note": "SECRET"})
    for key in ("copied", "unseen"):
        books.erase("postings", key, "all", reason="asked")
    sink(books, lake)
    assert len(rows(lake / CURRENT)) == len(books.query("SELECT * FROM postings")) == 1
    assert not files_with(lake, "SECRET")
    assert not differences(books, lake)


def test_unusable_folders_are_refused(books, tmp_path):
    for location in ("", "s3:/x", "ftp://127.0.0.1/lake", tmp_path / "a%20b", tmp_path / "a\\b", __file__):
        sink(books, location, code=1)


class Crash(Exception):
    pass


def test_a_crash_at_any_step_repeats_nothing_and_leaves_nothing_erased(books, lake, tmp_path, monkeypatch):
    books.with_context({"by": "SECRET"}).put("postings", "gone", {"note": "SECRET"})
    books.put("postings", "kept", {"amount": 1})
    sink(books, lake, "--table", "postings")
    assert files_with(lake, "SECRET")
    (lake / CURRENT / "part-torn.parquet").write_bytes(b"PAR1 SECRET")
    books.put("postings", "kept", {"amount": 2})
    books.delete("postings", "gone")
    books.erase("postings", "gone", "all", reason="asked")
    assert not differences(books, lake)
    steps_left = 0

    def sync(*_):  # It follows each new file, commit and deletion.
        nonlocal steps_left
        steps_left -= 1
        if steps_left == 0:
            raise Crash

    monkeypatch.setattr(Directory, "sync", sync)
    for step in itertools.count(1):
        copy, steps_left = shutil.copytree(lake, tmp_path / str(step)), step
        try:
            sink(books, copy, "--table", "postings")
            break
        except Crash:
            books.put("postings", "later", {"amount": step})
        sink(books, copy, "--table", "postings")
        assert not files_with(copy, "SECRET")
        assert not differences(books, copy)
    assert step > 8


def test_small_files_are_merged_and_replaced_ones_deleted(books, lake, monkeypatch):
    monkeypatch.setattr(DeltaDestination, "batch_size_bytes", 1)
    monkeypatch.setattr("stele.sink.delta.edits.SMALL_FILES_MAX", 2)
    monkeypatch.setattr("stele.sink.delta.table.KEEP_REPLACED_S", 0)
    for number in range(7):
        books.put("postings", str(number), {})
    sink(books, lake)
    assert len(DeltaTable(lake / REVISIONS).file_uris()) <= 2
    assert len(list((lake / REVISIONS).glob("*.parquet"))) <= 3
    assert not differences(books, lake)


def test_times_survive_a_file_in_the_format_of_spark(books, lake):
    books.query("ALTER TABLE postings ADD until TIMESTAMP")
    times = {"first": datetime.min.replace(tzinfo=UTC), "last": datetime.max.replace(tzinfo=UTC)}
    for key, time in (times | {"updated": None}).items():
        books.put("postings", key, {"until": time})
    sink(books, lake)
    for file in (lake / CURRENT).glob("*.parquet"):
        content = pq.ParquetFile(file).read()
        pq.write_table(content, file, use_deprecated_int96_timestamps=True, store_schema=False)
    assert not differences(books, lake)
    books.delete("postings", "updated")
    sink(books, lake)
    assert dict(rows(lake / CURRENT, "_key", "until")) == times


def test_an_update_replaces_only_the_file_with_its_key(books, lake, monkeypatch):
    monkeypatch.setattr("stele.sink.delta.table.FILE_SIZE_BYTES", 1)
    monkeypatch.setattr("stele.sink.delta.columns._ROWS_MAX", 2)
    for key in "azbycxdw":
        books.put("postings", key, {})
    sink(books, lake)
    before = set(DeltaTable(lake / CURRENT).file_uris())
    books.put("postings", "c", {"amount": 1})
    sink(books, lake)
    assert len(before & set(DeltaTable(lake / CURRENT).file_uris())) == 3
    assert not differences(books, lake)


def test_the_comparison_finds_altered_missing_and_extra_rows(books, lake):
    for key in "abcde":
        books.put("postings", key, {"amount": 1})
    sink(books, lake)
    table = DeltaTable(lake / CURRENT)
    write_deltalake(table, pq.ParquetFile(table.file_uris()[0]).read()[:1], mode="append")
    table.update({"amount": "2"}, predicate="_key = 'b'")
    table.update({"_data": "'{'"}, predicate="_key = 'c'")
    table.update({"_key": "'z'"}, predicate="_key = 'd'")
    DeltaTable(lake / REVISIONS).update({"_context": "'{}'"}, predicate="_key = 'e'")
    assert differences(books, lake) == {"missing": 1, "extra": 2, "altered": 3}
    shutil.rmtree(lake / REVISIONS)
    assert differences(books, lake)["missing"] == 7
    books.put("postings", "f", {})
    sink(books, lake, code=4)


def test_a_commit_on_an_outdated_version_fails(books, lake):
    sink(books, lake)
    first, second = Table(Directory(lake / CURRENT)), Table(Directory(lake / CURRENT))
    first.commit(Stamp(first.seq, {}), purge=True)
    with pytest.raises(DeltaError):
        second.commit(Stamp(99, {}))


async def test_a_sink_stops_when_another_has_taken_over(node, books, lake):
    async with Client(node.url, trust=TrustPolicy.on_first_use()) as client:
        ledger = client.ledger(books.name)
        sinks = [Sink(ledger, DeltaDestination(str(lake)), interval_s=0) for _ in range(2)]
        for each in sinks:
            await ledger.put("postings", "k", {})
            await each.run(once=True)
        with pytest.raises(DestinationRefused):
            await sinks[0].run(once=True)
        following = asyncio.create_task(sinks[1].run())
        seq = (await ledger.put("postings", "k", {})).seq
        await eventually_async(lambda: sinks[1].metrics.position_seq >= seq)
        following.cancel()
        await asyncio.wait([following])
    assert rows(lake / REVISIONS, "_version") == [(0,), (1,), (2,)]


def test_a_replaced_ledger_is_refused(client, books, lake):
    sink(books, lake)
    client.delete_ledger(books.name)
    client.create_ledger(books.name)
    sink(books, lake, code=4)


@pytest.mark.usefixtures("client")
def test_a_position_that_a_recovery_has_lost_is_refused(tmp_path, lake):
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        books = client.create_ledger("books")
    shutil.copytree(node.config.data_dir / "store", tmp_path / "restored/store")
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        client.ledger("books").create_table("lost")
        sink(books, lake, "--endpoints", node.url)
    restored = ServedNode(tmp_path, {"node_id": "n3", "data_dir": tmp_path / "restored"})
    recover(restored.config, "a fire", lambda: None)
    with restored:
        assert "recovered" in sink(books, lake, "--endpoints", restored.url, code=4).err
