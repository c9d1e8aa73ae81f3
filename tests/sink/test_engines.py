"""Delta Lake with real processes, DuckDB and an S3 server."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from decimal import Decimal

import duckdb
import pytest
from deltalake import DeltaTable
from deltalake.exceptions import DeltaError

from stele.sink.delta.folders import folder_at
from stele.sink.delta.table import Stamp, Table
from tests.s3 import s3_server
from tests.sink.lake import differences, files_with, holds, rows, running, sink
from tests.waiting import eventually

pytestmark = pytest.mark.slow


def by_duckdb(files):
    return duckdb.read_parquet(files).aggregate("count(*), sum(amount)").fetchall()[0]


@contextmanager
def under_load(books):
    """Put, update, delete and erase documents."""
    ended, chance = threading.Event(), random.Random(1)

    def write():
        while not ended.wait(0.1):
            books.with_context({"by": "SECRET"}).put("postings", "gone", {"note": "SECRET"})
            for _ in range(20):
                amount = Decimal(chance.randrange(10**22)).scaleb(-2)
                books.put("postings", str(chance.randrange(1000)), {"amount": amount})
            books.delete("postings", "gone")
            books.erase("postings", "gone", "all", reason="asked")

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            ended.set()
            writer.result()


def commits(lake):
    return len(list(lake.glob("**/_delta_log/*.json")))


def test_count_and_sum_are_exact_after_20_kills(books, tmp_path):
    lake, chance = tmp_path / "lake", random.Random(2)
    with under_load(books):
        for _ in range(20):
            goal = commits(lake) + chance.randint(1, 10)
            with running("delta", books.name, lake, "--interval-s", 0) as process:
                eventually(lambda goal=goal, process=process: process.poll() or commits(lake) >= goal)
                assert process.poll() is None
    sink(books, lake)
    (expected,) = books.query("SELECT COUNT(*) AS n, SUM(amount) AS total FROM postings")
    files = DeltaTable(lake / "postings-1/current").file_uris()
    assert by_duckdb(files) == (expected["n"], expected["total"])
    assert not differences(books, lake)
    assert not files_with(lake, "SECRET")


def test_competing_sinks_leave_an_exact_copy(books, tmp_path):
    lake = tmp_path / "lake"
    arguments = "delta", books.name, lake, "--interval-s", 0.3
    with under_load(books), running(*arguments) as first, running(*arguments) as second:
        assert eventually(lambda: first.poll() or second.poll()) == 4
    sink(books, lake)
    assert not differences(books, lake)


def test_a_copy_in_s3(books, tmp_path, monkeypatch):
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):  # obstore needs authorities, even for plain HTTP.
        monkeypatch.delenv(name)
    with s3_server(tmp_path / "s3") as s3:
        for name, value in s3.environment.items():
            monkeypatch.setenv(name, value)
        lake, store = f"s3://{s3.bucket}/our lake", s3.client()

        def has_secret():
            keys = [each["Key"] for each in store.list_objects_v2(Bucket=s3.bucket)["Contents"]]
            return any(
                holds(store.get_object(Bucket=s3.bucket, Key=key)["Body"].read(), "SECRET") for key in keys
            )

        books.put("postings", "k", {"note": "SECRET"})
        sink(books, lake)
        assert has_secret()
        outdated = Table(folder_at(lake).child("catalogue"))
        books.put("postings", "k", {"amount": 2})
        books.erase("postings", "k", [0], reason="asked")
        sink(books, lake)
        assert not has_secret()
        with pytest.raises(DeltaError):
            outdated.commit(Stamp(99, {}))
        assert rows(f"{lake}/postings-1/current", "amount") == [(2,)]
        assert not differences(books, lake)
    sink(books, lake, "--timeout-s", 1, code=5)
