"""The actions of foreign keys on every path, and under a table's rules."""

# ruff: noqa: F811

import json

import pytest

from stele.client import BlockingClient, SteleError
from stele.format.signed_write import ApprovalRule
from tests.node.access.test_blind_writers import node  # noqa: F401
from tests.node.qldb.driver import Driver
from tests.releases import PREVIOUS, python, tree_of
from tests.storage.snapshot.test_protected import ADA

pytestmark = pytest.mark.system

TABLES = (
    "CREATE TABLE p (id int PRIMARY KEY)",
    "CREATE TABLE secret (id int PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE notes (id int PRIMARY KEY, p int REFERENCES p ON DELETE SET NULL)",
    "INSERT INTO p VALUES (1), (2), (3)",
    "INSERT INTO secret VALUES (77, 1), (78, 1)",
    "INSERT INTO notes VALUES (5, 1)",
)


@pytest.fixture
def ledger(node, request):
    name = "keys-" + "".join(filter(str.isalnum, request.node.name))[-40:].lower()
    with BlockingClient(node.url, token=node.admin) as client:
        client.create_ledger(name)
        found = client.ledger(name)
        for each in TABLES:
            assert sql(node, found, each).status == 200
        yield found


def sql(node, ledger, statement, token=None, **options):
    body = {"statement": statement, "dialect": "postgres"}
    return node.send(token or node.admin, "POST", f"/v1/ledgers/{ledger.name}/query", body, **options)


def rows(ledger, table):
    return [each.data for each in ledger.scan(table)]


def refusal(attempt):
    with pytest.raises(SteleError) as raised:
        attempt()
    return raised.value


def clerk(node, ledger, **roles):
    """A client's token with all rights on `p` and `notes`, and the given roles on other tables."""
    for table, role in {"p": "admin", "notes": "admin", **roles}.items():
        token = node.token(f"clerk-{ledger.name}", role, ledger=ledger.name, table=table)
    return token


@pytest.mark.parametrize("path", ["statement", "transaction", "document", "qldb"])
def test_every_transaction_runs_the_actions(node, ledger, path):
    for each in (
        "ALTER TABLE notes ADD gone int",
        "UPDATE notes SET gone = 1",
        "ALTER TABLE notes DROP gone",
    ):
        sql(node, ledger, each)
    statement = "DELETE FROM p WHERE id = 1"
    if path == "statement":
        assert len(list(ledger.query(statement))) == 1
    elif path == "qldb":
        key = node.send(node.admin, "GET", "/v1/access/aws-key").json
        Driver(node.url, ledger.name, key_id=key["access_key_id"], secret=key["secret_access_key"]).run(
            statement
        )
    else:
        with ledger.begin() as tx:
            tx.delete("p", "1") if path == "document" else tx.query(statement)
            tx.commit()
    assert (rows(ledger, "secret"), rows(ledger, "notes")) == ([], [{"id": 5, "p": None}])
    assert len(list(ledger.history("secret", "77"))) == 2


def test_a_single_request_is_refused_and_its_advice_works(ledger):
    assert "statement DELETE" in str(refusal(lambda: ledger.delete("p", "2")))
    ledger.query("DELETE FROM p WHERE id = 2")
    assert rows(ledger, "p") == [{"id": 1}, {"id": 3}]


def test_a_reference_refuses_deletes_until_it_is_converted(node, ledger):
    ledger.create_table("old", ["id INT PRIMARY KEY", "secret INT REFERENCES secret"])
    ledger.put("old", "1", {"id": 1, "secret": 77})
    for statement in ("DELETE FROM secret", "DELETE FROM p", "TRUNCATE p CASCADE"):
        found = sql(node, ledger, statement).json
        assert found["sqlstate"] == "23503"
        assert "DROP CONSTRAINT" in found["detail"]
    assert "DROP CONSTRAINT" in str(refusal(lambda: ledger.query("DELETE FROM secret")))
    assert sql(node, ledger, "UPDATE secret SET id = 1 WHERE id = 78").json["sqlstate"] == "0A000"
    key = "CONSTRAINT secret_fkey"
    convert = (
        f"ALTER TABLE old DROP {key}, ADD {key} FOREIGN KEY (secret) REFERENCES secret ON DELETE CASCADE"
    )
    assert sql(node, ledger, convert).status == 200
    ledger.query("DELETE FROM p")
    assert rows(ledger, "old") == []


def test_partiql_shows_keeps_and_drops_the_keys(node, ledger):
    assert "REFERENCES p" in ledger.table("secret").definitions[-1]
    ledger.declare_table("secret", [*ledger.table("secret").definitions, "more INT"])
    assert [each.on_delete for each in ledger.table("secret").sql.foreign_keys] == ["cascade"]
    refusal(lambda: ledger.query("ALTER TABLE secret DROP COLUMN p"))
    refusal(lambda: ledger.put("secret", "1", {"id": 1, "p": 9}))
    ledger.query("ALTER TABLE secret DROP CONSTRAINT secret_p_fkey")
    ledger.query("ALTER TABLE secret DROP COLUMN p")
    ledger.query("CREATE TABLE tree (id INT PRIMARY KEY, up INT)")
    sql(node, ledger, "ALTER TABLE tree ADD FOREIGN KEY (up) REFERENCES tree")
    refusal(lambda: ledger.query("ALTER TABLE tree DROP PRIMARY KEY"))
    ledger.query("ALTER TABLE tree DROP CONSTRAINT tree_up_fkey, DROP PRIMARY KEY")
    ledger.query("DELETE FROM p")
    assert len(rows(ledger, "secret")) == 2


def test_a_repeated_delete_counts_only_its_own_rows(node, ledger):
    for _ in range(2):
        found = sql(node, ledger, "DELETE FROM p WHERE id = 1", **{"Idempotency-Key": "once"})
        assert found.json["tag"] == "DELETE 1"


def test_a_cascade_needs_the_right_to_write_and_shows_nothing_unreadable(node, ledger):
    with BlockingClient(node.url, token=clerk(node, ledger)) as client:
        own = client.ledger(ledger.name)
        own.query("DELETE FROM p WHERE id = 2")
        error = refusal(lambda: own.query("DELETE FROM p WHERE id = 1"))
        assert error.slug == "forbidden"
        tx = own.begin()
        tx.query("DELETE FROM p WHERE id = 3")
        ledger.put("secret", "1", {"id": 1, "p": 3})
        conflict = refusal(tx.commit)
        assert conflict.slug == "condition-failed"
        assert refusal(lambda: own.query("DELETE FROM p WHERE id = 3")).slug == "forbidden"
        truncated = sql(node, ledger, "TRUNCATE p CASCADE", clerk(node, ledger))
        assert truncated.status == 403
        assert "secret" not in repr((error.problem, conflict.problem, truncated.json))
    token = clerk(node, ledger, secret="writer")
    with BlockingClient(node.url, token=token) as client, client.ledger(ledger.name).begin() as tx:
        tx.query("DELETE FROM p WHERE id = 1")
        assert "secret" not in repr(tx.commit())
    assert rows(ledger, "secret") == [{"id": 1, "p": 3}]


def test_a_violation_names_no_unreadable_table(node, ledger):
    sql(node, ledger, "CREATE TABLE hidden (p int REFERENCES p)")
    sql(node, ledger, "INSERT INTO hidden VALUES (2)")
    found = sql(node, ledger, "DELETE FROM p WHERE id = 2", clerk(node, ledger)).json
    assert found["sqlstate"] == "23503"
    assert "hidden" not in json.dumps(found)


@pytest.mark.parametrize("rule", ["write-once", "approval-required"])
@pytest.mark.parametrize(("table", "operation"), [("secret", "delete"), ("notes", "put")])
def test_a_protected_child_refuses_the_action(ledger, rule, table, operation):
    if rule == "write-once":
        ledger.declare_table(table, write_once=True)
    else:
        ledger.set_approval_rules(table, [ApprovalRule(operation, 1, (ADA.verifier_key(),))])
    assert refusal(lambda: ledger.query("DELETE FROM p WHERE id = 1")).slug == rule
    ledger.query("DELETE FROM p WHERE id = 2")
    assert (len(rows(ledger, "p")), len(rows(ledger, "secret"))) == (2, 2)


def test_signed_deletes_cascade_once_the_protected_children_are_gone(node, ledger):
    for table in ("p", "secret"):
        ledger.set_approval_rules(table, [ApprovalRule("delete", 1, (ADA.verifier_key(),))])
    with BlockingClient(node.url, token=node.admin) as client:
        signed = client.ledger(ledger.name, signer=ADA)
        assert refusal(lambda: signed.query("DELETE FROM p WHERE id = 1")).slug == "approval-required"
        signed.query("DELETE FROM secret")
        signed.query("DELETE FROM p WHERE id = 1")
    assert rows(ledger, "notes") == [{"id": 5, "p": None}]


def test_a_hold_allows_a_cascade_but_no_move(node, ledger):
    sql(
        node, ledger, "CREATE TABLE one (id int PRIMARY KEY REFERENCES p ON UPDATE CASCADE ON DELETE CASCADE)"
    )
    sql(node, ledger, "INSERT INTO one VALUES (2)")
    ledger.place_hold("one", key="2", reason="case 17")
    assert sql(node, ledger, "UPDATE p SET id = 9 WHERE id = 2").json["type"].endswith("held")
    ledger.query("DELETE FROM p WHERE id = 2")
    assert [each.data for each in ledger.history("one", "2") if each.data] == [{"id": 2}]


def test_an_erased_child_does_not_count_and_an_erased_parent_does(node, ledger):
    sql(node, ledger, "CREATE TABLE r (id int PRIMARY KEY, p int REFERENCES p DEFERRABLE)")
    sql(node, ledger, "INSERT INTO r VALUES (1, 2)")
    ledger.erase("r", "1", "all", reason="asked for")
    ledger.erase("p", "3", "all", reason="asked for")
    assert sql(node, ledger, "DELETE FROM p WHERE id = 2").json["tag"] == "DELETE 1"
    assert sql(node, ledger, "INSERT INTO r VALUES (2, 3)").status == 200
    assert sql(node, ledger, "INSERT INTO p VALUES (3)").json["sqlstate"] == "23505"


def test_undrop_validates_the_keys(ledger):
    ledger.drop_table("secret")
    ledger.query("DELETE FROM p WHERE id = 1")
    assert refusal(lambda: ledger.query("UNDROP TABLE secret")).slug == "constraint-violation"
    ledger.put("p", "1", {"id": 1})
    ledger.query("UNDROP TABLE secret")


def test_the_last_release_verifies_a_journal_with_cascades(node, ledger, tmp_path, monkeypatch):
    ledger.query("DELETE FROM p")
    (tmp_path / "policy").write_text(str(ledger.make_policy()))
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("STELE_TOKEN", node.admin)
    program = "import sys; from stele.cli.main import run; assert not run(sys.argv[1:])"
    options = ["--endpoints", node.url, "--policy", tmp_path / "policy"]
    python(tree_of(PREVIOUS), "-c", program, "verify", ledger.name, *options)
