"""Writes that lose a race in the leader are repeated as their errors say, and then take effect once."""

import asyncio
import io
import itertools
import json
import random
from contextlib import asynccontextmanager, contextmanager
from contextvars import Context
from unittest.mock import patch

import pytest

from node import app
from node.ledger.committer import Committer, CommitUnknown, Overloaded
from node.ledger.turns import LONG_TURN_S_MAX
from node.problems import Problem
from node.service.schema.changes import SchemaChanges
from node.service.uploads import Uploads
from node.service.writer import Writer
from stele.client import BlockingClient, BlockingLedger, Client, ConditionFailed, SteleError
from stele.client.queries.postgres import Statement
from storage.commands import Operation, Transact
from tests.advice.following import advised, losing_responses, written
from tests.advice.test_exports import PATIENT, ROWS, copy, move, target
from tests.advice.test_writes import downloaded
from tests.node.api.test_sessions import Open
from tests.node.api.test_writes import lines_of, outcomes, put, series
from tests.node.served import ServedNode
from tests.node.upkeep.test_quotas import limit, size_bytes
from tests.storage.apply.signing import signers

__all__ = ["copy", "move", "target"]


@contextmanager
def overtaken(owner, method, rival, number=0):
    """Run `rival` on a thread before the call of an async method that has this number."""
    original, numbers = getattr(owner, method), itertools.count()

    async def late(*arguments, **options):
        if next(numbers) == number:
            await asyncio.to_thread(rival)
        return await original(*arguments, **options)

    with patch.object(owner, method, late):
        yield


@contextmanager
def unknown_outcomes(node):
    """Commit transactions, but fail them as a leader does that has stepped down."""
    committer = node.node.services.committer
    submit = committer.submit

    async def lost(tx, outcome):
        await outcome
        raise CommitUnknown(tx, "the leader has changed")

    def losing(command, **options):
        outcome = submit(command, **options)
        return asyncio.ensure_future(lost(command.tx, outcome)) if isinstance(command, Transact) else outcome

    with patch.object(committer, "submit", losing):
        yield


@pytest.fixture
def post(node, books):
    """Sends one request, without the retries of a client."""
    return lambda path, *rest: node.ask("POST", f"/v1/ledgers/{books.name}/{path}", *rest)


@pytest.fixture
def sql(post):
    return lambda text: post("query", Statement(text).members())


@pytest.fixture
def rival(node, books):
    with BlockingClient(node.url) as other:
        yield other.ledger(books.name)


@pytest.fixture
def problems():
    """The node's errors, for advice that the client follows by itself."""
    with patch.object(Problem, "__init__", autospec=True, side_effect=Problem.__init__) as made:
        yield made.call_args_list


def accepted(response):
    assert response.status in (200, 201), response.body
    return response.json


def test_a_write_to_a_starting_node_is_retried(tmp_path):
    with ServedNode(tmp_path) as first:
        first.ledger("books", "t")
    node, early, open_store = ServedNode(tmp_path), [], app.open_store
    request = "POST", "/v1/ledgers/books/tables/t/documents", {"n": 1}

    def open_late(*arguments):
        early.append(node.ask(*request))
        return open_store(*arguments)

    with patch.object(app, "open_store", open_late), node, BlockingClient(node.url) as client:
        advised("(retry in a moment)", early[0].json["detail"])
        accepted(node.ask(*request))
        assert written(client.ledger("books")) == [{"n": 1}]


def test_a_transaction_in_a_full_entry_begins_again(node, books):
    def transact():
        transaction = Open(node, books.name)
        transaction.document("GET", "a")
        transaction.document("PUT", "a", 1)
        return transaction.commit()

    books.create_table("cars")
    with patch("storage.limits.CONDITIONS_PER_ENTRY_MAX", 0):
        advised("too many conditions; (begin again)", transact().json["detail"])
    accepted(transact())
    assert written(books, "cars") == [{"n": 1}]


def test_a_transaction_whose_key_was_used_meanwhile_begins_again(node, post, books):
    def begin():
        path = "sessions/" + accepted(post("sessions", None, {"Idempotency-Key": "once"}))["session"]
        node.ask("PUT", f"/v1/ledgers/{books.name}/{path}/tables/t/documents/a", {"n": 1})
        return f"{path}/commit"

    books.put("t", "a", {"n": 0})
    first, second = begin(), begin()
    seq = accepted(post(first))["seq"]
    advised("committed meanwhile; (begin again)", post(second).json["detail"])
    assert accepted(post(begin()))["seq"] == seq
    assert written(books) == [{"n": 0}, {"n": 1}]


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_series_is_repeated_in_order(node, post, books, is_committed):
    books.put("t", "a", {"n": 0})
    writes = [put("a", json.dumps({"n": n}), "t", **{"If-Match": "*"}) for n in (1, 2)]
    full = patch.object(Committer, "submit", side_effect=Overloaded("the queue is full"))
    with unknown_outcomes(node) if is_committed else full:
        first, second = (each["body"] for each in lines_of(post("writes", series(*writes))))
    advised("(repeat both in order)", second["detail"])
    if is_committed:
        advised("(if so repeat only this one)", second["detail"])
        found = node.ask("GET", f"/v1/ledgers/{books.name}/transactions/{first['tx']}")
        assert found.json["status"] == "committed"
        del writes[0]
    assert {*outcomes(post("writes", series(*writes)))} == {200}
    assert written(books) == [{"n": 0}, {"n": 1}, {"n": 2}]


def test_a_statement_that_others_keep_disturbing_is_retried(post, books, rival):
    books.put("t", "a", {"n": 0})
    update = "query", {"statement": "UPDATE t SET n = n + 1"}
    with (
        patch("node.limits.STATEMENT_RUNS_MAX", 1),
        overtaken(Writer, "write", lambda: rival.put("t", "b", {"n": 10})),
    ):
        advised("(retry it)", post(*update).json["detail"])
    accepted(post(*update))
    assert [each["n"] for each in written(books)] == [0, 10, 1, 11]


def test_a_write_that_was_reported_as_not_committed_is_sent_again(node, post, books):
    submit, insert = Writer.submit_prepared, {"statement": "INSERT INTO t VALUE {'n': 1}"}

    async def late(writer, command, **options):
        await asyncio.to_thread(node.ask, "GET", f"/v1/ledgers/{books.name}/transactions/{command.tx.hex()}")
        return await submit(writer, command, **options)

    with patch.object(Writer, "submit_prepared", late):
        advised("(send it again)", post("query", insert).json["detail"])
    accepted(post("query", insert))
    assert written(books) == [{"n": 1}]


def test_an_insert_is_repeated_after_an_interrupted_reservation(node, sql, books):
    accepted(sql("CREATE TABLE s (id serial, n integer)"))
    insert = "INSERT INTO s (n) VALUES (1)"
    with unknown_outcomes(node):
        advised("interrupted: (repeat the statement)", sql(insert).json["detail"])
    accepted(sql(insert))
    assert [each["n"] for each in written(books, "s")] == [1]


def test_an_alteration_that_another_has_overtaken_runs_again(sql, books):
    accepted(sql("CREATE TABLE s (a integer)"))
    with overtaken(SchemaChanges, "commit", lambda: accepted(sql("ALTER TABLE s ADD COLUMN b integer"))):
        accepted(sql("ALTER TABLE s ADD COLUMN c integer CONSTRAINT one_c UNIQUE"))
    insert = "INSERT INTO s (a, b, c) VALUES (1, 2, 3)"
    accepted(sql(insert))
    assert sql(insert).json["sqlstate"] == "23505"
    assert written(books, "s") == [{"a": 1, "b": 2, "c": 3}]


def test_a_transaction_is_tried_again_when_the_others_pause(books, rival):
    books.put("t", "a", {"n": 0})

    def increment(transaction):
        transaction.put("t", "a", {"n": transaction.get("t", "a").data["n"] + 1})

    with (
        patch("stele.client.documents.reruns.RERUN_WAIT_INITIAL_S", 1e6),
        patch("stele.client.documents.reruns.RERUN_WAIT_MAX_S", 1e6),
        overtaken(Writer, "commit_open", lambda: rival.put("t", "a", {"n": 10})),
        pytest.raises(ConditionFailed, match="try again when the others pause"),
    ):
        books.transact(increment)
    books.transact(increment)
    assert written(books) == [{"n": 0}, {"n": 10}, {"n": 11}]


def test_slow_work_is_moved_out_of_a_transaction(node, books, rival):
    books.put("t", "a", {"n": 0})

    def slow_work():
        node.advance(LONG_TURN_S_MAX + 1)
        Context().run(rival.update, "t", "a", add={"n": 10})
        return 1

    def add(transaction, amount):
        transaction.put("t", "a", {"n": transaction.get("t", "a").data["n"] + amount()})

    with (
        patch("stele.client.documents.reruns.Reruns.next_wait_s", side_effect=[0, 0, None]),
        pytest.raises(ConditionFailed, match="move slow work out of the transaction"),
    ):
        books.transact(lambda transaction: add(transaction, slow_work))
    amount = slow_work()
    books.transact(lambda transaction: add(transaction, lambda: amount))
    assert [each["n"] for each in written(books)] == [0, 10, 20, 30, 40, 41]


async def test_a_postgres_transaction_that_has_ended_is_run_again(node, sql, books):
    async def insert(transaction, n):
        return [part async for part in transaction.run(Statement("INSERT INTO s VALUES ($1)", [str(n)]))]

    accepted(sql("CREATE TABLE s (n integer)"))
    async with Client(node.url) as client:
        first, second = (client.ledger(books.name).postgres().begin() for _ in range(2))
        await insert(first, 1)
        with losing_responses(), pytest.raises(SteleError):
            await insert(first, 2)
        with pytest.raises(SteleError, match="nothing was written; run it again"):
            await first.commit()
        for n in (1, 2):
            await insert(second, n)
        await second.commit()
    assert sorted(each["n"] for each in await asyncio.to_thread(written, books, "s")) == [1, 2]


def test_a_statement_that_changes_other_documents_is_signed_again(client, books, rival, problems):
    books.put("t", "a", {"n": 0})
    with overtaken(Writer, "commit_open", lambda: rival.put("t", "b", {"n": 10})):
        client.ledger(books.name, signer=signers("ada")[0]).query("UPDATE t SET n = n + 1")
    advised("(evaluate and sign it again)", problems)
    assert [each["n"] for each in written(books)] == [0, 10, 1, 11]


@pytest.mark.extended
def test_the_commit_of_a_file_is_repeated_until_it_is_hashed(books, monkeypatch, problems):
    monkeypatch.setattr("node.service.uploads.HASHED_PER_CHUNK_MAX", 0)
    monkeypatch.setattr("node.service.uploads.HASHING_S_MAX", -1)
    content = random.Random(1).randbytes(1_100_000)
    books.attach("t", "a", io.BytesIO(content), name="scan", data={"n": 1})
    advised("being computed; (repeat the commit)", problems)
    assert (downloaded(books, "a"), written(books)) == (content, [{"n": 1}])


@pytest.mark.parametrize("data", [None, {"n": 2}])
def test_a_file_is_attached_again_to_a_contended_document(books, rival, data):
    books.put("t", "a", {"n": 0})
    write, file = Uploads._write, io.BytesIO(b"content")

    async def contended(*arguments):
        with overtaken(Writer, "submit_prepared", lambda: rival.put("t", "a", {"n": 1})):
            return await write(*arguments)

    with (
        patch("node.service.uploads.COMMIT_ATTEMPTS_MAX", 1),
        patch.object(Uploads, "_write", contended),
        pytest.raises(ConditionFailed, match="repeat the commit, or give it `data`"),
    ):
        books.attach("t", "a", file, name="scan")
    books.attach("t", "a", file, name="scan", data=data)
    assert downloaded(books, "a") == b"content"
    assert written(books) == [{"n": 0}, {"n": 1}, data or {"n": 1}]


def test_a_table_is_restored_when_its_referenced_table_keeps_its_keys(post, sql, books):
    accepted(sql("CREATE TABLE parents (id integer PRIMARY KEY)"))
    seq = accepted(sql("CREATE TABLE s (parent integer REFERENCES parents)"))["read_seq"]
    for statement in ("INSERT INTO parents VALUES (1), (2)", "INSERT INTO s VALUES (1)", "DROP TABLE s"):
        accepted(sql(statement))
    locked, undrop = Committer.locked, {"statement": f'UNDROP TABLE "s@{seq}"'}

    @asynccontextmanager
    async def late(*arguments):
        await asyncio.to_thread(sql, "DELETE FROM parents WHERE id = 2")
        async with locked(*arguments) as submit:
            yield submit

    with patch("node.service.writer.VALIDATION_RESTARTS_MAX", 0), patch.object(Committer, "locked", late):
        advised("losing keys: (try again)", post("query", undrop).json["detail"])
    accepted(post("query", undrop))
    assert list(books.query("SELECT * FROM s")) == written(books, "s") == [{"parent": 1}]


def test_a_statement_is_repeated_after_a_hold_in_its_table(post, sql, books):
    accepted(sql("CREATE TABLE s (n integer PRIMARY KEY)"))
    accepted(sql("INSERT INTO s VALUES (1)"))

    def begin():
        path = "sessions/" + accepted(post("sessions"))["session"]
        accepted(post(f"{path}/query", Statement("UPDATE s SET n = 2").members()))
        return f"{path}/commit"

    first = begin()
    books.place_hold("s", reason="a case", key="another", future=True)
    advised("during the transaction: (repeat it)", post(first).json["detail"])
    accepted(post(begin()))
    assert written(books, "s") == [{"n": 1}, None, {"n": 2}]


def test_a_write_over_the_quota_is_repeated_while_its_first_attempt_waits(node, books):
    """A statement that is evaluated again may write more than it did at first."""
    base, services = f"/v1/ledgers/{books.name}", node.node.services
    limit(node, base, size_bytes(node, base) + 100)

    def attempt(number, length):
        operation = Operation("put", "t", "a", b'{"a":"%b"}' % (b"a" * length), bytes(32))
        command = Transact(books.name, bytes([number]) * 16, 0, "ada", (operation,), idempotency_key="once")
        return services.committer.submit(command)

    async def race():
        first = attempt(1, 1)
        with pytest.raises(Overloaded, match="may still commit; repeat this"):
            attempt(2, 200)
        assert (await first).seq == (await attempt(3, 200)).seq

    node.run(race())
    assert written(books) == [{"a": "a"}]


def test_a_move_whose_copy_has_fallen_behind_is_repeated(books, copy, move):
    set_move = BlockingLedger.set_move

    def late(ledger, state, destination, **options):
        if state == "committed":  # Another operator has resumed writes for a moment.
            set_move(books, "live", destination)
            books.put("t", "late", {})
            set_move(books, "paused", destination)
        return set_move(ledger, state, destination, **options)

    with patch.object(BlockingLedger, "set_move", late):
        advised("are sealed: (repeat the move)", move(*PATIENT).err)
    assert move(*PATIENT).code == 0
    assert written(copy) == [*ROWS, {}]
