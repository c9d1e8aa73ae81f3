"""A writer without `read` learns no stored values and no key ranges, and can still write."""

import json
import re
from itertools import count

import pytest
from botocore.exceptions import ClientError

from stele.client import BlockingClient, Forbidden, SteleError
from tests.node.guarded import Guarded
from tests.node.qldb.driver import Driver

CREDIT = 73519
STORED = {"credit": CREDIT, "used": 0, "card": "4242"}
WHOLE = "{'credit': 5, 'used': 1}"
PUT = {"op": "put", "table": "acct", "key": "new", "data": {"credit": 1, "used": 0}}
_numbers = count()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}) as served:
        yield served


@pytest.fixture
def ledger(node):
    """The administrator's view of a new ledger."""
    name = f"bank-{next(_numbers)}"
    with BlockingClient(node.url, token=node.admin) as client:
        client.create_ledger(name)
        found = client.ledger(name)
        found.create_table("acct", ["credit INT", "used INT", "CHECK (used <= credit)"])
        found.create_table("open")
        found.put("acct", "ada", STORED)
        yield found


@pytest.fixture
def token(node, ledger):
    node.token("clerk", "reader", ledger=ledger.name, table="open")
    return node.token("clerk", "writer", ledger=ledger.name)


@pytest.fixture
def blind(node, ledger, token):
    with BlockingClient(node.url, token=token) as client:
        yield client.ledger(ledger.name)


@pytest.fixture
def send(node, ledger, token):
    return lambda method, path, body=None: node.send(token, method, f"/v1/ledgers/{ledger.name}/{path}", body)


@pytest.fixture(params=["alone", "interactive", "qldb"])
def run(request, node, token, blind):
    """Commit a statement, and return its rows."""
    if request.param == "qldb":
        key = node.send(token, "GET", "/v1/access/aws-key").json
        return Driver(node.url, blind.name, key_id=key["access_key_id"], secret=key["secret_access_key"]).run
    if request.param == "alone":
        return lambda statement: list(blind.query(statement))
    return lambda statement: blind.transact(lambda tx: list(tx.query(statement)))


@pytest.mark.system
def test_statements_refuse_right_and_wrong_guesses_alike(ledger, run):
    for statement in (
        "INSERT INTO acct VALUE {'used': GUESS} AT 'ada' ON CONFLICT DO UPDATE EXCLUDED",
        "INSERT INTO ACCT VALUE {'used': GUESS} AT 'ada' ON CONFLICT DO UPDATE EXCLUDED RETURNING *",
        "UPDATE acct SET used = GUESS",
        "DELETE FROM acct WHERE credit = GUESS RETURNING *",
        "INSERT INTO open SELECT * FROM acct WHERE credit = GUESS",
        "INSERT INTO open SELECT * FROM history(acct) AS h WHERE h.data.credit = GUESS",
        "INSERT INTO open SELECT * FROM _ql_committed_acct AS h WHERE h.data.credit = GUESS",
        "INSERT INTO open VALUE {} RETURNING (SELECT COUNT(*) FROM acct AS a WHERE a.credit = GUESS)",
    ):
        refusals = set()
        for guess in (str(CREDIT), str(CREDIT + 1)):
            with pytest.raises((SteleError, ClientError)) as refused:
                run(statement.replace("GUESS", guess))
            error = refused.value
            detail = error.problem.detail if isinstance(error, SteleError) else str(error)
            refusals.add(detail.replace(guess, "GUESS"))
        assert len(refusals) == 1, refusals
    assert [each.data for each in ledger.history("acct", "ada")] == [STORED]


def test_inserts_work_and_return_nothing_that_was_stored(ledger, run):
    insert = f"INSERT INTO acct VALUE {WHOLE} AT"
    assert run(f"{insert} 'ada' ON CONFLICT DO NOTHING RETURNING *") == []
    for returned in ("*", "MODIFIED NEW *"):
        ledger.put("acct", "ada", STORED | {"used": 1})
        rows = run(f"{insert} 'ada' ON CONFLICT DO REPLACE EXCLUDED RETURNING {returned}")
        assert rows == [ledger.get("acct", "ada").data] == [{"credit": 5, "used": 1}]
    run(f"{insert} 'new'")
    assert ledger.get("acct", "new").version == 0
    for field in "ab":
        run(f"INSERT INTO open VALUE {{'{field}': 1}} AT 'k' ON CONFLICT DO UPDATE EXCLUDED")
    assert ledger.get("open", "k").data == {"a": 1, "b": 1}


@pytest.mark.parametrize("route", ["transactions", "batches"])
def test_only_conditions_on_a_key_need_no_read(ledger, send, route):
    read_seq = ledger.put("open", "k", {}).seq

    def status(**condition):
        body = {"operations": [PUT], "conditions": [condition], "read_seq": read_seq}
        if route == "batches":
            body = {"transactions": [body | {"idempotency_key": f"key-{next(_numbers)}"}]}
        return send("POST", route, body).status

    for span in ({"prefix": "a"}, {"prefix": "z"}, {}):
        assert (status(table="acct", **span), status(table="open", **span)) == (403, 200)
    for named in ({"key": "ada"}, {"key": "ada", "version": 0}, {"key": "bob", "version": None}):
        assert status(table="acct", **named) == 200
    assert len(list(ledger.history("acct", "new"))) == 6


@pytest.mark.system
@pytest.mark.parametrize(("more", "status"), [(0, 200), (1, 403)])
def test_key_lookups_cannot_be_merged_into_a_range(send, more, status, monkeypatch):
    monkeypatch.setattr("storage.limits.READ_SET_ENTRIES_MAX", 10)
    session = f"sessions/{send('POST', 'sessions').json['session']}"
    for number in range(10 + more):
        assert send("DELETE", f"{session}/tables/acct/documents/k{number}").status == 404
    assert send("PUT", f"{session}/tables/open/documents/k", {}).status == 204
    assert send("POST", f"{session}/commit").status == status


@pytest.mark.parametrize("is_indexed", [False, True])
def test_a_range_needs_read_until_the_commit(node, ledger, blind, is_indexed):
    if is_indexed:
        ledger.query("CREATE UNIQUE INDEX by_n ON open (n)")

    def work(tx):
        tx.query("SELECT * FROM open WHERE n = 1")
        tx.put("open", "k", {})
        node.send(node.admin, "DELETE", f"/v1/access/grants/clerk/reader?ledger={ledger.name}&table=open")

    with pytest.raises(Forbidden):
        blind.transact(work)


def test_refusals_and_attachments_show_no_stored_document(ledger, blind, send):
    ledger.query("CREATE UNIQUE INDEX by_card ON acct (card)")
    taken = PUT["data"] | {"card": STORED["card"]}
    for answer in (
        send("PUT", "tables/acct/documents/new", taken),
        send("POST", "bulk?table=acct", json.dumps({"key": "new", "data": taken}).encode()),
    ):
        assert b"unique-violation" in answer.body
        assert not re.search(rf"\b(ada|{CREDIT})\b", answer.body.decode())
    assert send("PATCH", "tables/acct/documents/ada", {"add": {"used": 1}}).status == 403
    assert "credit" not in repr(blind.attach("acct", "ada", b"scan", name="scan"))
    assert [each.data for each in ledger.history("acct", "ada")] == [STORED, STORED]


def test_keys_and_references_need_no_more_than_their_rights(node, ledger, token):
    ledger.create_table("lot", ["id STRING PRIMARY KEY"])
    with BlockingClient(node.url, token=token) as client:
        assert client.ledger(ledger.name).query("INSERT INTO lot (id) VALUES ('a')") == [{"documentId": "a"}]
    with BlockingClient(
        node.url, token=node.token("owner", "admin", ledger=ledger.name, table="own")
    ) as client:
        own = client.ledger(ledger.name)
        with pytest.raises(Forbidden):
            own.create_table("own", ["lot STRING REFERENCES lot"])
        own.create_table("own", ["lot STRING"])
        with pytest.raises(Forbidden):
            own.query("ALTER TABLE own ADD FOREIGN KEY (lot) REFERENCES lot")
        node.token("owner", "reader", ledger=ledger.name, table="lot")
        own.query("ALTER TABLE own ADD FOREIGN KEY (lot) REFERENCES lot")


def test_a_refusal_names_a_referencing_table_only_to_its_users(node, ledger):
    ledger.create_table("staff", ["id INT PRIMARY KEY"])
    ledger.create_table("layoffs", ["victim INT REFERENCES staff"])
    ledger.put("staff", "1", {"id": 1})

    def refusals(sender):
        for attempt in (
            lambda: sender.delete("staff", "1"),
            lambda: sender.query("DELETE FROM staff"),
            lambda: sender.query("DROP TABLE staff"),
            lambda: sender.query("ALTER TABLE staff DROP PRIMARY KEY"),
        ):
            with pytest.raises(SteleError) as raised:
                attempt()
            yield repr(raised.value.problem)

    token = node.token("manager", "admin", ledger=ledger.name, table="staff")
    with BlockingClient(node.url, token=token) as client:
        for each in refusals(client.ledger(ledger.name)):
            assert "the table is referenced" in each
            assert not re.search("layoffs|victim", each)
    for each in refusals(ledger):
        assert "layoffs" in each
        assert "victim" in each
