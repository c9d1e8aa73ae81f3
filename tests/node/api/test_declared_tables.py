"""Declared and write-once tables through every route that writes."""

import json
import threading

import pytest

from node.ledger import validation
from node.service.schema import declaring
from stele.client import BlockingClient, ConstraintViolation
from storage import limits
from storage.view import View
from tests.node.api.test_bulk import load
from tests.node.api.test_sessions import Open
from tests.waiting import eventually

FIELDS = ["amount DECIMAL(38, 18) NOT NULL CHECK (amount >= 0)", "booked TIMESTAMP"]
LONG = "12345678901234567890.123456789012345678"


@pytest.fixture
def books(node, ledger):
    """The table `cars`, declared and write-once."""
    assert patch(node, ledger, fields=FIELDS, write_once=True).status == 200
    return ledger


def patch(node, ledger, **settings):
    return node.ask("PATCH", f"/v1/ledgers/{ledger}/tables/cars", settings)


def path_of(ledger, key):
    return f"/v1/ledgers/{ledger}/tables/cars/documents/{key}"


def sql(node, ledger, statement):
    return node.ask("POST", f"/v1/ledgers/{ledger}/query", {"statement": statement})


def problem_of(answer):
    return answer.json if answer.status >= 400 else None


def by_put(node, ledger, key, text):
    return problem_of(node.ask("PUT", path_of(ledger, key), text.encode()))


def by_large_put(node, ledger, key, text):
    return by_put(node, ledger, key, text + " " * 20_000)


def by_transaction(node, ledger, key, text):
    body = f'{{"operations": [{{"op": "put", "table": "cars", "key": "{key}", "data": {text}}}]}}'
    return problem_of(node.ask("POST", f"/v1/ledgers/{ledger}/transactions", body.encode()))


def by_load(node, ledger, key, text):
    answer = load(node, ledger, [f'{{"key": "{key}", "data": {text}}}'.encode()])
    return json.loads(answer.body.splitlines()[0]).get("error")


def by_session(node, ledger, key, text):
    session = Open(node, ledger)
    return problem_of(session.ask("PUT", f"/tables/cars/documents/{key}", text.encode())) or problem_of(
        session.commit()
    )


def by_statement(node, ledger, key, text):
    value = text.replace('"', "'")
    return problem_of(
        sql(node, ledger, f"INSERT INTO cars VALUE {value} AT '{key}' ON CONFLICT DO REPLACE EXCLUDED")
    )


@pytest.mark.system
@pytest.mark.parametrize("write", [by_put, by_large_put, by_transaction, by_load, by_session, by_statement])
def test_every_way_of_writing_converts_and_obeys(node, books, write):
    assert write(node, books, "a", f'{{"amount": {LONG}, "booked": "2026-03-29T11:00:00+02:00"}}') is None
    assert write(node, books, "b", '{"amount": 9.5}') is None
    assert node.ask("GET", path_of(books, "a")).json["data"] == {
        "amount": LONG,
        "booked": "2026-03-29T09:00:00.000000Z",
    }
    assert node.ask("GET", path_of(books, "b")).json["data"] == {"amount": "9.5" + "0" * 17}
    for text, field, rule in [
        ('{"amont": "lots"}', "amount", "not-null"),
        ('{"amount": -1}', "amount", "amount_check"),
        (f'{{"amount": {LONG}9}}', "amount", "type"),
        ('{"amount": 1, "booked": "today"}', "booked", "type"),
    ]:
        problem = write(node, books, "c", text)
        assert (problem["status"], problem["field"], problem["rule"]) == (422, field, rule)
    assert write(node, books, "a", '{"amount": 1}')["type"].endswith(":write-once")
    assert node.ask("GET", f"/v1/ledgers/{books}/usage").json["tables"][0]["revisions"] == 2


def test_a_write_once_table_keeps_its_documents_its_rule_and_its_name(node, books):
    by_put(node, books, "a", '{"amount": 1}')
    assert node.ask("DELETE", path_of(books, "a")).slug == "write-once"
    assert patch(node, books, write_once=False).slug == "write-once"
    for statement in (
        "DELETE FROM cars",
        "UPDATE cars SET amount = 2",
        "ALTER TABLE cars SET (write_once = FALSE)",
    ):
        assert sql(node, books, statement).slug == "write-once"
    assert sql(node, books, "DROP TABLE cars").status == 200
    assert sql(node, books, "CREATE TABLE cars").slug == "write-once"
    assert sql(node, books, "CREATE TABLE CARS").status == 409
    assert sql(node, books, "UNDROP TABLE cars").status == 200
    assert node.ask("DELETE", path_of(books, "a")).slug == "write-once"
    assert by_put(node, books, "b", "{}")["rule"] == "not-null"


def test_a_load_leaves_out_only_the_lines_at_fault(node, books):
    lines = [
        {"key": key, "data": {"amount": amount}} for key, amount in [("a", -1), ("a", 1), ("a", 2), ("b", 3)]
    ]
    for _ in range(2):  # The second time, it is resumed.
        *answers, _ = map(json.loads, load(node, books, lines, key="once").body.splitlines())
        assert ["error" in each for each in answers] == [True, False, True, False]
    assert float(node.ask("GET", path_of(books, "a")).json["data"]["amount"]) == 1


def test_creating_is_idempotent_only_for_the_same_declaration(node, ledger):
    path, settings = f"/v1/ledgers/{ledger}/tables/t", {"fields": FIELDS, "closed": True}
    made = node.ask("PUT", path, settings)
    assert (made.status, node.ask("PUT", path, settings).status, node.ask("PUT", path).status) == (
        201,
        200,
        200,
    )
    assert node.ask("PUT", path, settings | {"fields": made.json["definitions"]}).status == 200
    for other in ({"fields": FIELDS}, settings | {"write_once": True}):
        assert node.ask("PUT", path, other).status == 409
    assert node.ask("PUT", path + "2", {"fields": ["a MONEY"]}).slug == "invalid-field"
    assert node.ask("PATCH", path, {"fields": FIELDS[:1]}).slug == "invalid-field"
    (described,) = sql(node, ledger, "SELECT * FROM information_schema.user_tables WHERE name = 't'").json[
        "rows"
    ]
    assert (described["definitions"], described["closed"]) == (made.json["definitions"], True)


def test_altering_names_an_offender_and_rewrites_nothing(node, ledger):
    load(
        node,
        ledger,
        [{"key": f"k{n:03}", "data": {"amount": 9.5 if n != 700 else 9.505}} for n in range(800)],
    )
    statement = "ALTER TABLE cars ADD amount DECIMAL(9, 2) NOT NULL"
    refused = sql(node, ledger, statement)
    assert (refused.slug, refused.json["field"]) == ("constraint-violation", "amount")
    assert "'k700'" in refused.json["detail"]
    assert by_put(node, ledger, "free", "{}") is None
    for key in ("k700", "free"):
        node.ask("DELETE", path_of(ledger, key))
    assert sql(node, ledger, statement).status == 200
    found = node.ask("GET", path_of(ledger, "k000")).json
    assert (found["version"], found["data"]) == (0, {"amount": 9.5})
    assert sql(node, ledger, "SELECT VALUE SUM(amount) FROM cars").json["rows"] == ["7590.50"]


def test_a_long_check_continues_and_sees_later_writes(node, ledger, monkeypatch):
    load(node, ledger, [{"key": f"k{n:03}", "data": {"amount": 1}} for n in range(600)])
    monkeypatch.setattr(declaring, "CHECK_TIMEOUT_S", -1)
    assert patch(node, ledger, fields=FIELDS).slug == "check-incomplete"
    by_put(node, ledger, "k000", '{"amount": -1}')
    with BlockingClient(node.url) as client:
        with pytest.raises(ConstraintViolation, match="k000"):
            client.ledger(ledger).declare_table("cars", FIELDS)
        by_put(node, ledger, "k000", '{"amount": 0}')
        assert client.ledger(ledger).declare_table("cars", FIELDS).declaration is not None


def test_a_statement_continues_its_check_beyond_the_deadline(node, ledger, monkeypatch):
    load(node, ledger, [{"key": f"k{n:04}", "data": {"amount": 1}} for n in range(2_000)])
    monkeypatch.setattr(declaring, "CHECK_TIMEOUT_S", -1)
    monkeypatch.setattr("stele.client.transport.retry.wait_s", lambda *_: 3_600)
    with BlockingClient(node.url) as client:
        client.ledger(ledger).query("ALTER TABLE cars ADD COLUMN amount INT")
        assert client.ledger(ledger).table("cars").declaration is not None


@pytest.mark.parametrize(
    ("change", "rule"),
    [
        ("ADD CONSTRAINT small CHECK (a < b)", "small"),
        ("ALTER b SET NOT NULL", None),
        ("ALTER c SET NOT NULL", "not-null"),
        ("ALTER a TYPE DECIMAL(3, 0)", "type"),
        ("ADD free INT", "type"),
        ("ADD FREE STRING", "closed"),
        ("SET (closed = TRUE)", "closed"),
        ("ADD PRIMARY KEY (b)", "primary-key"),
        ("ADD FOREIGN KEY (b) REFERENCES cars", "references"),
        ("DROP CONSTRAINT positive", None),
    ],
)
def test_a_declared_table_is_checked_against_each_new_rule(node, ledger, change, rule):
    node.ask("PUT", path_of(ledger, "k"), {"a": 9.5, "b": 2, "free": "x"})
    first = (
        "ALTER TABLE cars ADD a DECIMAL(9, 2), ADD b INT, ADD c INT, ADD CONSTRAINT positive CHECK (a > 0)"
    )
    assert sql(node, ledger, first).status == 200
    answer = sql(node, ledger, f"ALTER TABLE cars {change}")
    assert (answer.status == 200, answer.json.get("rule")) == (rule is None, rule), answer.json


def test_an_unchanged_check_is_tested_again_if_its_fields_change(node, ledger):
    node.ask("PUT", path_of(ledger, "k"), {"a": "10", "b": "9"})
    first = "ALTER TABLE cars ADD a STRING, ADD b STRING, ADD CONSTRAINT rising CHECK (a < b)"
    assert sql(node, ledger, first).status == 200
    answer = sql(node, ledger, "ALTER TABLE cars ALTER a TYPE DECIMAL(9, 0), ALTER b TYPE DECIMAL(9, 0)")
    assert answer.json.get("rule") == "rising", answer.json


def test_a_closed_table_cannot_lose_a_field_that_documents_have(node, ledger):
    node.ask("PUT", path_of(ledger, "k"), {"a": 1, "b": 2})
    assert patch(node, ledger, fields=["a INT", "b INT"], closed=True).status == 200
    assert sql(node, ledger, "ALTER TABLE cars DROP b").json["rule"] == "closed"


def test_a_check_reads_each_target_once(node, ledger, monkeypatch):
    load(node, ledger, [{"key": f"k{n:03}", "data": {"parent": f"k00{n % 3}"}} for n in range(200)])
    assert patch(node, ledger, fields=["parent STRING"]).status == 200
    read, get = [], View.get
    monkeypatch.setattr(View, "get", lambda view, table, key: read.append(key) or get(view, table, key))
    assert sql(node, ledger, "ALTER TABLE cars ADD FOREIGN KEY (parent) REFERENCES cars").status == 200
    assert [each for each in read if each.startswith("k")] == ["k000", "k001", "k002"]


def test_writes_go_on_while_a_table_is_altered(node, ledger):
    problems, stop = [], threading.Event()

    def write(key):
        with BlockingClient(node.url) as client:
            while not stop.is_set():
                try:
                    client.ledger(ledger).put("cars", key, {"amount": 9.5})
                except ConstraintViolation as error:
                    problems.append(error)

    writers = [threading.Thread(target=write, args=(f"w{n}",)) for n in range(4)]
    for each in writers:
        each.start()
    try:
        eventually(lambda: node.size(ledger) > 10)
        for scale in range(1, 6):
            assert patch(node, ledger, fields=[f"amount DECIMAL(9, {scale})"]).status == 200
    finally:
        stop.set()
        for each in writers:
            each.join()
    assert problems == []


def test_a_unique_index_cannot_be_broken_by_a_declaration(node, ledger, monkeypatch):
    for key, amount in [("a", 9.5), ("b", "9.50"), ("c", None), ("d", None), ("e", 1)]:
        node.ask("PUT", path_of(ledger, key), {"amount": amount})
    assert sql(node, ledger, "CREATE UNIQUE INDEX once ON cars (amount)").status == 200
    fields = ["amount DECIMAL(9, 2)"]
    assert patch(node, ledger, fields=fields).slug == "unique-violation"
    node.ask("DELETE", path_of(ledger, "b"))
    with monkeypatch.context() as patched:
        patched.setattr(validation, "UNIQUE_VALUES_MAX", 1)
        assert patch(node, ledger, fields=fields).slug == "rule-refused"
    assert patch(node, ledger, fields=fields).status == 200
    assert node.ask("PUT", path_of(ledger, "b"), {"amount": "9.500"}).slug == "unique-violation"


@pytest.mark.parametrize("at_once", [1, 100])
def test_undrop_keeps_unique_constraints(node, ledger, monkeypatch, at_once):
    load(node, ledger, [{"key": f"k{n}", "data": {"vin": n}} for n in range(5)])
    assert sql(node, ledger, "CREATE UNIQUE INDEX by_vin ON cars (vin)").status == 200
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", at_once)
    for _ in range(2):
        assert sql(node, ledger, "DROP TABLE cars").status == 200
        assert sql(node, ledger, "UNDROP TABLE cars").status == 200
        eventually(lambda: node.ask("PUT", path_of(ledger, "new"), {"vin": 4}).slug == "unique-violation")


def test_too_many_declared_values_are_refused_before_they_are_converted(node, ledger):
    patch(node, ledger, fields=["xs ARRAY<DECIMAL(38, 30)>"])
    assert node.ask("PUT", path_of(ledger, "a"), b'{"xs":[%b0]}' % (b"0," * 400_000)).status == 413
    assert node.ask("PUT", path_of(ledger, "a"), b'{"xs":[%b0]}' % (b"0," * 40_000)).status == 422
