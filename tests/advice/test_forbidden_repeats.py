"""Errors that forbid a repeat, or demand a look at the ledger first."""

import asyncio
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import patch

import pytest
from botocore.exceptions import ClientError

from node.problems import Problem
from node.qldb import lost_commits, session_api
from stele.client import (
    BlockingClient,
    ConditionFailed,
    NotFound,
    OutcomeUnknown,
    OwnWriteConflict,
    Transaction,
    TransactionCommitted,
)
from stele.client.transport.http import Transport
from stele.gateway.errors import refusal_of
from storage.attachments import StoredFiles
from storage.check import fsck
from tests.advice.following import advised, changes_of, losing_responses, succeeds, written
from tests.advice.test_writes import SIGNED, downloaded
from tests.node.qldb.driver import Driver
from tests.node.qldb.test_lost_commits import commit_unnoticed
from tests.waiting import HANG_S, eventually


def test_a_request_is_sent_without_its_key(node, books):
    request = "POST", f"/v1/ledgers/{books.name}/query", {"statement": "CREATE TABLE u"}
    advised("(without it)", node.ask(*request, headers={"Idempotency-Key": "once"}).json["detail"])
    with pytest.raises(NotFound):
        books.table("u")
    assert node.ask(*request).status == 200
    books.put("u", "a", {})
    assert written(books, "u") == [{}]


def test_a_lost_commit_of_qldb_is_repeated_only_on_purpose(node, books, monkeypatch):
    driver, insert = Driver(node.url, books.name), ("INSERT INTO t ?", "{n: 1}")
    commit_unnoticed(driver, *insert)
    with pytest.raises(ClientError, match="Do not repeat") as refused:
        driver.run(*insert)
    assert written(books) == [{"n": 1}]
    waited_s = float(*advised(r"wait (\S+) seconds", refused.value))
    monkeypatch.setattr(lost_commits, "REMEMBERED_S", lost_commits.REMEMBERED_S - waited_s)
    driver.run(*insert)
    assert written(books) == [{"n": 1}] * 2


def test_a_read_shows_the_outcome_of_a_script(stele, books):
    Path("script.sql").write_text("UPDATE t SET n = n + 1;")
    books.put("t", "a", {"n": 1})
    with losing_responses():
        advised("(check the ledger) before", stele("shell", books.name, "--file", "script.sql").err)
    assert books.get("t", "a").data == {"n": 2}
    assert written(books) == [{"n": 1}, {"n": 2}]


def test_a_read_shows_the_outcome_of_a_signed_statement(stele, books):
    succeeds(stele("approval", "key", *SIGNED.split()))
    books.put("t", "a", {"n": 1})
    with (
        patch.object(Transaction, "_send_commit", side_effect=ConditionFailed("a conflict")),
        losing_responses(path=f"/{books.name}/query"),
    ):
        said = stele("query", books.name, "UPDATE t SET n = n + 1", *SIGNED.split()).err
    advised("Do not repeat the statement: (read)", said)
    assert books.get("t", "a").data == {"n": 2}
    assert written(books) == [{"n": 1}, {"n": 2}]


def test_a_read_shows_the_outcome_of_a_commit_of_qldb(node, books, monkeypatch):
    serve = session_api.SessionCommands.serve

    async def deposed(*arguments):
        await serve(*arguments)
        raise Problem("no-leader", "the leader was replaced")

    transaction = Driver(node.url, books.name).begin()
    transaction.execute("INSERT INTO t ?", "{n: 1}")
    monkeypatch.setattr(session_api, "QLDB_COMMIT_WAIT_S", 0)
    with (
        patch.object(session_api.SessionCommands, "serve", deposed),
        pytest.raises(ClientError, match="check before you repeat"),
    ):
        transaction.commit()
    assert books.query("SELECT n FROM t") == written(books) == [{"n": 1}]


def test_a_call_that_was_cut_off_is_repeated_with_its_key(node, books):
    send, is_sent = Transport._send, threading.Event()

    async def unanswered(*arguments):
        await (await send(*arguments)).read()
        is_sent.set()
        await asyncio.Event().wait()

    with (
        patch.object(Transport, "_send", unanswered),
        ThreadPoolExecutor(1) as pool,
        BlockingClient(node.url) as client,
    ):
        call = pool.submit(client.ledger(books.name).put, "t", "a", {}, idempotency_key="once")
        assert is_sent.wait(HANG_S)
    advised("(only with an idempotency key)", call.exception())
    books.put("t", "a", {}, idempotency_key="once")
    assert written(books) == [{}]


def test_a_function_is_made_to_write_through_its_transaction(books):
    def count(transaction, writer):
        writer.put("t", "a", {"n": transaction.get("t", "a").data["n"] + 1})
        transaction.put("t", "b", {})

    books.put("t", "a", {"n": 1})
    with pytest.raises(OwnWriteConflict, match="Do not repeat") as refused:
        books.transact(lambda transaction: count(transaction, books))
    assert int(*advised(r"as block (\d+)", refused.value)) == books.get("t", "a").seq
    assert written(books) == [{"n": 1}, {"n": 2}]
    books.transact(lambda transaction: count(transaction, transaction))
    assert written(books) == [{"n": 1}, {"n": 2}, {"n": 3}, {}]


def test_a_committed_transaction_is_not_repeated(books):
    def work(transaction):
        transaction.put("t", "a", {"n": 1})
        transaction.commit()
        transaction.put("t", "b", {"n": 2})

    with pytest.raises(TransactionCommitted, match="Do not repeat") as refused:
        books.transact(work)
    assert int(*advised(r"as block (\d+)", refused.value)) == books.get("t", "a").seq
    assert written(books) == [{"n": 1}]


def test_the_hint_of_the_gateway_names_the_transaction(books):
    with losing_responses(path="/commit"), pytest.raises(OutcomeUnknown) as unknown:
        books.transact(lambda transaction: transaction.query("INSERT INTO t VALUE {'n': 1}"))
    (tx,) = advised(r"whether transaction (\w+)", refusal_of(unknown.value).fields["H"])
    (found,) = [each for each in changes_of(books) if each.tx == tx]
    assert [each.data for each in found.revisions] == written(books) == [{"n": 1}]


def test_a_later_file_of_a_reverted_document_is_superseded(stele, books):
    books.attach("t", "e", b"right", name="scan", data={"n": 1})
    books.attach("t", "e", b"wrong", name="scan", data={"n": 2})
    said = stele("document", "revert", books.name, "t", books.get("t", "e").seq)
    advised("(supersede or erase)", said.out + said.err)
    books.download("t", "e", *advised(r"\((\S+)\): download and attach", said.out + said.err), "scan")
    books.attach("t", "e", "scan")
    assert (written(books)[-1], downloaded(books, "e")) == ({"n": 1}, b"right")


def test_a_file_that_an_erased_one_may_have_replaced_is_attached_again(books, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(StoredFiles, "superseded_by", lambda *_: None)  # As after an erasure by 0.2.0.
    books.attach("t", "e", b"kept", name="scan", data={})
    erased = books.attach("t", "e", b"secret", name="other")
    books.put("t", "e", {"n": 1})
    books.erase("t", "e", [erased.version], reason="asked")
    eventually(lambda: any(each.uncertain for each in books.attachments("t", "e", superseded=True)))
    with pytest.raises(NotFound) as refused:
        downloaded(books, "e")
    books.download("t", "e", *advised(r"by its id (\S+),", refused.value), "scan")
    books.attach("t", "e", "scan")
    assert (written(books)[-1], downloaded(books, "e")) == ({"n": 1}, b"kept")


@pytest.mark.extended
@pytest.mark.parametrize("is_only_copy", [False, True])
def test_a_former_database_is_compared_before_it_is_deleted(site, is_only_copy):
    site.put("a")
    succeeds(site.stele("export", "books"))  # This seals the ledger, so no block follows the backup.
    site.back_up()
    site.put(*["lost"] * is_only_copy)
    store = site.node.config.data_dir / "store"
    site.restore()
    site.put("x", "y", "z")
    store.rename(site.node.config.data_dir / "damaged-20261225T180000Z")
    former = Path(*advised(r"(/\S+) is a former database", " ".join(site.node.alarms().values())))
    seq, leaf_hash = fsck.check(former).last_blocks["books"]
    succeeds(site.stele("export", "books"))
    proof = succeeds(site.stele("proof", "inclusion", "books", seq, "-o", "json")).json
    assert (proof["leaf_hash"] != leaf_hash) == is_only_copy
    if not is_only_copy:
        site.books.create_table("u")
        site.books.put("u", "k", {})
        erase = "erasure", "create", "books", "u", "k", "--all", "--reason=asked", "--idempotency-key=once"
        site.node.advance_until(
            lambda: "delete that once" in site.stele(*erase, "--wait", "--wait-s=0.1").err, 60
        )
        shutil.rmtree(former)
        succeeds(site.stele(*erase, "--wait"))
        assert "former database" not in str(site.node.alarms())
    assert [each["key"] for each in written(site.books)] == [*"axyz"]
