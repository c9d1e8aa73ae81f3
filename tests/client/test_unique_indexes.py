"""Creating a unique index succeeds only once the index is in force."""

from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest

from stele.client import BlockingClient, BulkLine, ConstraintViolation, Unavailable, UniqueViolation
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system

_numbers = count()
ROWS = 6_000
"""More than one step of a build covers."""
BY_N = {"name": "by_n", "fields": ["n"], "unique": True}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as running:
        yield running


@pytest.fixture
def books(node):
    with BlockingClient(node.url) as client:
        yield client.ledger(node.ledger(f"books{next(_numbers)}", "t"))


def fill(books, *numbers):
    books.bulk([BulkLine(f"k{place:04}", {"n": n}) for place, n in enumerate(numbers)], table="t")


@pytest.mark.parametrize("rows", [2, ROWS])
def test_duplicates_fail_the_call_and_leave_no_index(books, rows):
    fill(books, *range(rows), 0)
    with pytest.raises(UniqueViolation):
        books.create_index("t", "by_n", ["n"], unique=True)
    assert books.indexes("t") == []
    books.delete("t", "k0000")
    assert books.create_index("t", "by_n", ["n"], unique=True).state == "ready"
    with pytest.raises(UniqueViolation):
        books.put("t", "twin", {"n": rows - 1})


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_build_does_not_wait_for_the_next_round_of_upkeep(tmp_path, monkeypatch, in_transaction):
    for name in ("UPKEEP_INTERVAL_S", "UPKEEP_IDLE_S"):
        monkeypatch.setattr(f"node.limits.{name}", 3_600.0)
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        books = client.ledger(node.ledger("books", "t"))
        fill(books, *range(3_000))
        if in_transaction:
            books.transact(lambda transaction: transaction.query("CREATE INDEX by_n ON t (n)"))
        else:
            books.query("CREATE UNIQUE INDEX by_n ON t (n)")
        assert books.index("t", "by_n").state == "ready"


def test_the_client_waits_longer_than_one_request(books, monkeypatch):
    monkeypatch.setattr("node.api.v1.indexes.POLLING_CLIENT_WAIT_S", 0)
    fill(books, *range(ROWS))
    assert books.create_index("t", "by_n", ["n"], unique=True).state == "ready"


@pytest.mark.parametrize(
    ("method", "path", "body"), [("POST", "/indexes", BY_N), ("PUT", "", {"indexes": [BY_N]})]
)
def test_the_routes_wait_too(node, books, monkeypatch, method, path, body):
    def create():
        return node.ask(method, f"/v1/ledgers/{books.name}/tables/t{path}", body)

    fill(books, *range(ROWS), 0)
    assert (create().slug, books.indexes("t")) == ("unique-violation", [])
    books.delete("t", "k0000")
    with monkeypatch.context() as patch:
        patch.setattr("node.limits.QUERY_TIMEOUT_S", 0)
        assert create().slug == "index-building"
    assert (create().status, books.index("t", "by_n").state) == (200, "ready")


def test_a_stalled_build_is_awaited_again(books, monkeypatch):
    fill(books, *range(ROWS))
    with monkeypatch.context() as paused:
        paused.setattr("node.ledger.indexing.Indexing._next", lambda _: None)
        paused.setattr("node.api.v1.indexes.POLLING_CLIENT_WAIT_S", 0)
        paused.setattr("stele.client.tables.definitions.INDEX_STALL_S_MAX", 0)
        with pytest.raises(Unavailable):
            books.create_index("t", "by_n", ["n"], unique=True)
    books.put("t", "wakes the build", {})
    assert books.create_index("t", "by_n", ["n"], unique=True).state == "ready"


def test_an_index_that_is_dropped_during_its_build_is_no_success(node, books, monkeypatch):
    fill(books, *range(ROWS))
    path = f"/v1/ledgers/{books.name}/tables/t/indexes"
    with monkeypatch.context() as paused, ThreadPoolExecutor(1) as pool:
        paused.setattr("node.ledger.indexing.Indexing._next", lambda _: None)
        creation = pool.submit(node.ask, "POST", path, BY_N)
        eventually(lambda: books.indexes("t"))
        books.drop_index("t", "by_n")
        assert creation.result().slug == "index-unknown"
    assert node.ask("POST", path, BY_N).json["state"] == "ready"


def test_a_document_that_does_not_fit_a_provable_index_fails_the_call(books):
    books.declare_table("t", ["n INT", "fee INT"])
    fill(books, 1)
    with pytest.raises(ConstraintViolation):
        books.create_index("t", "by_n", ["n"], provable=True, sum="fee")
    assert books.indexes("t") == []
