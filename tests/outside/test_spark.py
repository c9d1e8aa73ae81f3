"""Spark reads the Delta sink's tables through Delta's own connector, with two executors."""

# ruff: noqa: S608

import json
import random
import secrets
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from itertools import islice

import pytest
from deltalake import DeltaTable

from stele.client import BlockingClient, Delete, Put
from stele.sink.delta.table import _SETTINGS
from tests.outside.spark_session import EXECUTORS, SparkError, running_spark
from tests.sink.lake import differences, files_with, sink

pytestmark = [pytest.mark.extended, pytest.mark.timeout(900)]

FIELDS = """amount DECIMAL(38, 2), rate DECIMAL(5, 5), n INT, f FLOAT, paid BOOL, note STRING, due DATE,
    booked TIMESTAMP, legs ARRAY<OBJECT<"a b" DECIMAL(12, 1), times ARRAY<TIMESTAMP>>>, free OBJECT,
    "x y" INT, "a.b" INT, "q`t" INT, "größe" INT, "_KEY" INT, "_metadata" INT, "sıra" INT, sira INT"""
TYPES = (
    "struct<_key:string,_seq:bigint,_tx:string,_version:bigint,_at:timestamp,_principal:string,_data:string,"
    "amount:decimal(38,2),rate:decimal(5,5),n:bigint,f:double,paid:boolean,note:string,due:date,"
    "booked:timestamp,legs:array<struct<a_b:decimal(12,1),times:array<timestamp>>>,free:string,"
    "x_y:bigint,a.b:bigint,q`t:bigint,größe:bigint,_KEY_:bigint,_metadata:bigint,sıra:bigint,sira:bigint>"
)
FIRST, LAST = "0001-01-01T00:00:00.000000Z", "9999-12-31T23:59:59.999999Z"
EXTREMES = {
    "least": {"amount": f"-{'9' * 36}.99", "n": 1 - 2**53, "f": 1e-300, "due": "0001-01-01", "booked": FIRST},
    "most": {"amount": f"{'9' * 36}.99", "n": 2**53 - 1, "f": 1e308, "due": "9999-12-31", "booked": LAST},
    "calendar": {"due": "1500-03-01", "booked": "1969-12-31T23:59:59.999999Z", "rate": "-0.00001"},
    "nested": {"legs": [{"a b": "0.5", "times": [LAST, None]}, None, {"times": []}], "free": {"z": [1]}},
    "names": {"x y": 1, "a.b": 2, "q`t": 3, "größe": 4, "_KEY": 5, "_metadata": 6, "sıra": 7, "sira": 8},
    "😀 ü'\"%": {"note": "a\nb\u0001😀", "paid": False, "legs": []},
    "\uff21": {},  # Before the emoji in UTF-8, and after it in Java's UTF-16.
}
COLUMNS = {"x y": "x_y", "a b": "a_b", "_KEY": "_KEY_"}


@pytest.fixture(scope="module")
def spark(tmp_path_factory):
    with running_spark(tmp_path_factory.mktemp("spark")) as session:
        yield session


@pytest.fixture(scope="module")
def cluster(start_for_module):
    return start_for_module(access_control=True)


@pytest.fixture
def books(cluster, monkeypatch, tmp_path):
    """A ledger with the table postings@1. Commands have the token of a reader."""
    with BlockingClient(cluster.endpoints, token=cluster.token) as admin:
        name = admin.create_ledger(f"books{secrets.token_hex(4)}").name
        monkeypatch.setenv("STELE_TOKEN", admin.create_token(name, datetime.now(UTC) + timedelta(days=1)))
        admin.add_grant(name, "reader", ledger=name)
        monkeypatch.setenv("STELE_ENDPOINTS", ",".join(cluster.endpoints))
        monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
        ledger = admin.ledger(name)
        ledger.query(f"CREATE TABLE postings ({FIELDS})")
        ledger.write([Put("postings", key, document) for key, document in EXTREMES.items()])
        yield ledger


@pytest.fixture
def lake(tmp_path):
    return tmp_path / "a läke"


def table(lake, part="current"):
    return f"delta.`{lake}/postings-1/{part}`"


def typed(value, name=None):
    """A document's value as Spark's JSON has it."""
    if name == "free":
        return json.dumps(value, separators=(",", ":"))
    if isinstance(value, dict):
        return {COLUMNS.get(key, key): typed(each, key) for key, each in value.items() if each is not None}
    if isinstance(value, list):
        return [typed(each) for each in value]
    if isinstance(value, datetime):
        return value.isoformat(timespec="microseconds").replace("+00:00", "Z")
    if isinstance(value, date):
        return value.isoformat()
    return Decimal(str(value)) if name in ("amount", "rate", "a b", "f") else value


def current_in_ledger(books):
    return {row.key: (row.version, row.seq, typed(row.data)) for row in books.scan("postings")}


def current_in_spark(spark, lake):
    found = {}
    for row in spark.sql(f"SELECT * FROM {table(lake)}").rows:
        key = row.pop("_key")
        assert key not in found
        del row["_tx"], row["_at"], row["_principal"]
        version, seq, document = row.pop("_version"), row.pop("_seq"), json.loads(row.pop("_data"))
        assert row == typed(document)
        found[key] = version, seq, row
    return found


def change(books, chance, count):
    """Put, update and delete documents in one transaction."""
    stored = {row.key for row in books.scan("postings")}
    books.write(
        [
            Delete("postings", key)
            if key in stored and chance.random() < 0.3
            else Put("postings", key, {"amount": Decimal(chance.randrange(10**22)).scaleb(-2), "note": key})
            for key in map(str, chance.sample(range(2 * count), count))
        ]
    )


def test_rows_and_types_are_exact_after_updates_deletes_and_an_erasure(spark, books, lake, monkeypatch):
    monkeypatch.setattr("stele.sink.delta.table.FILE_SIZE_BYTES", 1)
    monkeypatch.setattr("stele.sink.delta.columns._ROWS_MAX", 100)
    chance = random.Random(1)
    books.with_context({"by": "SECRET"}).put("postings", "gone", {"note": "SECRET"})
    change(books, chance, 300)
    sink(books, lake)
    result = spark.sql(f"SELECT * FROM {table(lake)} LIMIT 0")
    assert (result.types, result.executors) == (TYPES, EXECUTORS)
    assert current_in_spark(spark, lake) == current_in_ledger(books)

    change(books, chance, 300)
    books.delete("postings", "gone")
    books.erase("postings", "gone", "all", reason="asked")
    sink(books, lake)
    assert len(DeltaTable(lake / "postings-1/current").file_uris()) > EXECUTORS
    assert current_in_spark(spark, lake) == current_in_ledger(books)

    revisions = spark.sql(f"SELECT * FROM {table(lake, 'revisions')}").rows
    assert "SECRET" not in str(revisions)
    names = "_key", "_version", "_op", "_erased", "_seq", "_tx", "_at"
    copied = [(*map(row.get, names), typed(json.loads(row.get("_data", "null")))) for row in revisions]
    journal = [
        (each.key, each.version, each.op, each.erased, block.seq, block.tx, typed(block.at), typed(each.data))
        for block in islice(books.changes(from_seq=0), books.info().size)
        for each in block.revisions
        if each.table_id == "postings@1"
    ]
    assert sorted(copied) == sorted(journal)
    with pytest.raises(SparkError, match="FILE_NOT_EXIST"):
        spark.sql(f"SELECT note FROM {table(lake)} VERSION AS OF 1")
    assert not differences(books, lake)


def test_the_statistics_in_the_log_hide_no_rows(spark, books, lake):
    sink(books, lake)
    seq = books.put("postings", "later", {"n": 1}).seq
    sink(books, lake)
    conditions = {
        "_key = '\uff21'": {"\uff21"},
        "_key > '\uff21'": {"😀 ü'\"%"},
        f"_seq >= {seq} AND _tx IS NOT NULL": {"later"},
        "amount IS NOT NULL AND booked < TIMESTAMP '0001-01-01 00:00:01Z'": {"least"},
        "due = DATE '1500-03-01' AND rate < 0": {"calendar"},
        "`a.b` = 2 AND `q``t` = 3 AND `größe` = 4 AND _KEY_ = 5 AND _metadata = 6": {"names"},
        "get(legs, 0).a_b = 0.5 AND get_json_object(_data, '$.free.z[0]') = 1": {"nested"},
    }
    selects = (f"SELECT {n} AS n, _key FROM {table(lake)} WHERE {each}" for n, each in enumerate(conditions))
    rows = spark.sql(" UNION ALL ".join(selects)).rows
    found = {each: {row["_key"] for row in rows if row["n"] == n} for n, each in enumerate(conditions)}
    assert found == conditions
    # Delta answers this query from the log alone.
    totals = spark.sql(f"SELECT count(*) AS n, max(_seq) AS seq FROM {table(lake)}").rows
    assert totals == [{"n": len(EXTREMES) + 1, "seq": seq}]


def test_spark_follows_a_new_declaration_and_starts_from_a_checkpoint(spark, books, lake, monkeypatch):
    monkeypatch.setitem(_SETTINGS, "delta.checkpointInterval", "4")
    sink(books, lake)
    assert current_in_spark(spark, lake) == current_in_ledger(books)
    books.query("ALTER TABLE postings ADD added DATE, ALTER rate TYPE DECIMAL(20, 5)")
    for number in range(4):
        books.put("postings", "updated", {"added": f"2026-01-0{number + 1}", "rate": number})
        sink(books, lake)
    assert current_in_spark(spark, lake) == current_in_ledger(books)

    # As after a day, when the commits before a checkpoint have expired.
    later = lake.rename(lake.with_name("later"))
    log = later / "postings-1/current/_delta_log"
    (checkpoint,) = log.glob("*.checkpoint.parquet")
    for commit in log.glob("*.json"):
        if commit.stem < checkpoint.name.partition(".")[0]:
            commit.unlink()
    assert current_in_spark(spark, later) == current_in_ledger(books)
    tables = spark.sql(f"SELECT name, state, folder FROM delta.`{later}/catalogue`").rows
    assert tables == [{"name": "postings", "state": "active", "folder": "postings-1"}]


def test_a_compaction_by_spark_changes_no_value_and_keeps_nothing_erased(spark, books, lake, caplog):
    sink(books, lake)
    books.put("postings", "gone", {"note": "SECRET"})
    sink(books, lake)
    spark.sql(f"OPTIMIZE {table(lake)}")
    assert len(DeltaTable(lake / "postings-1/current").file_uris()) == 1
    assert not differences(books, lake)
    books.delete("postings", "gone")
    books.erase("postings", "gone", "all", reason="asked")
    sink(books, lake)
    assert "another program has rewritten files" in caplog.text
    assert not files_with(lake, "SECRET")
    assert current_in_spark(spark, lake) == current_in_ledger(books)
    assert not differences(books, lake)

    spark.sql(f"DELETE FROM {table(lake)} WHERE _key = 'most'")
    assert "another program has changed rows" in sink(books, lake, code=4).err
