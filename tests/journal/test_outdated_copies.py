"""The source of a move and an unfinished import refuse reads of the present, and answer those of a block."""

import io
from contextlib import closing

import pytest
from botocore.exceptions import ClientError

from stele.cli.main import run
from stele.client import LedgerReadOnly, SteleError
from stele.journal import verify_journal
from tests.journal.test_moving import Killed, Pair, before, kill, nodes
from tests.node.qldb.driver import Driver

__all__ = ["nodes"]

pytestmark = pytest.mark.system

QUERIES = (
    "SELECT * FROM accounts",
    "SELECT * FROM accounts WHERE id = 'a'",
    "SELECT * FROM accounts WHERE id > ''",
    "SELECT * FROM accounts WHERE balance = 100",
    "SELECT * FROM accounts WHERE balance = 5",
    "SELECT COUNT(*) FROM accounts",
    "SELECT SUM(balance) FROM accounts WHERE balance > 0",
    "SELECT balance, COUNT(*) FROM accounts GROUP BY balance",
    "SELECT * FROM _ql_committed_accounts",
    "SELECT * FROM history(accounts)",
    "SELECT * FROM changes()",
)


def fill(pair):
    pair.old.query("CREATE TABLE accounts (id STRING, balance INT, PRIMARY KEY (id))", verify=False)
    pair.old.query("CREATE PROVABLE INDEX by_balance ON accounts (balance)", verify=False)
    pair.file = pair.old.attach("t", "k", b"scan", name="scan", data={})
    pair.seq = pair.old.put("accounts", "a", {"id": "a", "balance": 100}).seq


@pytest.fixture(scope="module")
def moved(nodes):
    with closing(Pair(nodes)) as pair:
        fill(pair)
        pair.move()
        pair.new.put("accounts", "a", {"id": "a", "balance": 5})
        yield pair


def reads_of(ledger, file):
    for verify in (False, True):
        yield lambda verify=verify: ledger.get("accounts", "a", verify=verify)
        yield lambda verify=verify: ledger.get("accounts", "absent", verify=verify)
        yield lambda verify=verify: list(ledger.history("accounts", "a", verify=verify))
        yield lambda verify=verify: ledger.attachments("t", "k", verify=verify)
        yield lambda verify=verify: ledger.download("t", "k", file.name, io.BytesIO(), verify=verify)
        yield lambda verify=verify: ledger.query(QUERIES[0], verify=verify)
    yield lambda: list(ledger.scan("accounts"))
    yield lambda: ledger.receipt("accounts", "a")
    yield lambda: list(ledger.rows(QUERIES[0]))
    yield lambda: ledger.query(QUERIES[6], complete=True)
    yield lambda: ledger.transact(lambda tx: tx.get("accounts", "a"))
    yield lambda: ledger.transact(lambda tx: list(tx.scan("accounts")))
    yield lambda: ledger.transact(lambda tx: tx.query(QUERIES[0]))
    for each in QUERIES:
        yield lambda each=each: ledger.query(each, verify=False)


def test_the_source_refuses_each_read_that_the_target_answers(moved):
    for read in reads_of(moved.old, moved.file):
        with pytest.raises(LedgerReadOnly):
            read()
    assert moved.new.get("accounts", "a").data["balance"] == 5


def test_the_source_refuses_each_preview_of_an_erasure_that_the_target_answers(moved):
    moved.new.put("t", "later", {"patient": "P-2"})
    for preview in (
        lambda ledger: ledger.plan_erasure(where="patient = ?", parameters=["P-2"], reason="asked"),
        lambda ledger: ledger.plan_erasure(prefix="a", reason="asked"),
        lambda ledger: ledger.plan_versions("accounts", "a", "all", reason="asked"),
        lambda ledger: ledger.plan_versions("t", "later", "all", reason="asked"),
    ):
        with pytest.raises(LedgerReadOnly):
            preview(moved.old)
        assert preview(moved.new).documents


def test_each_protocol_is_refused(moved):
    node = moved.nodes[0]
    for path in ("documents/k?consistency=snapshot", f"documents/k/attachments/{moved.file.id}/content"):
        assert node.ask("GET", f"{moved.path}/tables/t/{path}").slug == "ledger-read-only"
    for statement in QUERIES[:8] * 2:  # A repeated read by key has a shortcut.
        body = {"statement": statement, "dialect": "postgres"}
        assert node.ask("POST", f"{moved.path}/query", body).slug == "ledger-read-only", statement
    with pytest.raises(ClientError, match="BadRequestException"):
        Driver(node.url, moved.name).run(QUERIES[0])


def test_the_past_of_the_source_stays_readable(moved, tmp_path, monkeypatch):
    old, row = moved.old, {"id": "a", "balance": 100}
    for seq in (moved.seq, old.info().size - 1):
        assert old.get("accounts", "a", as_of_seq=seq).data == row
        assert [each.data for each in old.scan("accounts", as_of_seq=seq)] == [row]
        assert old.receipt("accounts", "a", as_of_seq=seq)
        assert old.query(QUERIES[0], as_of_seq=seq) == [row]
        for each in QUERIES:
            old.query(each, as_of_seq=seq, verify=False)
    for source in ("accounts AS OF SEQ ?", "history(accounts, 0, ?)", "changes(0, ?)"):
        assert old.query(f"SELECT * FROM {source}", moved.seq, verify=False)  # noqa: S608
    assert old.query("SELECT * FROM information_schema.user_tables", verify=False)
    assert verify_journal(old).blocks == old.info().size
    assert "Stele-Copy" not in moved.nodes[0].ask("GET", moved.path).headers
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    for command in (
        f"policy make {moved.name} -o policy",
        f'query {moved.name} SELECT*FROM"accounts" --cosigned --as-of-seq {moved.seq} --policy policy',
        f"export {moved.name} -o export --policy policy",
        f"report create {moved.name} --begin 2026-01-01 --file report --policy policy",
    ):
        assert run([*command.split(), "--endpoints", moved.nodes[0].url]) == 0, command
    present = "query", moved.name, QUERIES[0], "--cosigned", "--policy", "policy"
    assert run([*present, "--endpoints", moved.nodes[0].url]) == 4


def test_readers_are_told_to_retry_between_the_commit_of_a_move_and_its_end(nodes):
    with closing(Pair(nodes)) as pair:
        pair.old.put("t", "k", {})
        answers = []
        pair.move(switch=lambda: answers.append(nodes[0].ask("GET", f"{pair.path}/tables/t/documents/k")))
    assert [each.slug for each in answers] == ["overloaded"]


def test_an_unfinished_import_refuses_reads_until_it_is_repeated(nodes, monkeypatch):
    with closing(Pair(nodes)) as pair:
        fill(pair)
        before(monkeypatch, "commit", kill)
        with pytest.raises(Killed):
            pair.move()
        pair.old.put("accounts", "b", {"id": "b", "balance": 1})
        for each in QUERIES:
            with pytest.raises(SteleError) as refused:
                pair.new.query(each, verify=False)
            assert refused.value.slug == "ledger-importing"
        assert nodes[1].ask("GET", f"{pair.path}/tables/accounts/documents/b").slug == "ledger-importing"
        assert pair.new.get("accounts", "a", as_of_seq=pair.seq, verify=False)
        pair.move()
        assert len(pair.new.query(QUERIES[0], verify=False)) == 2
