"""An erased document of a referenced table keeps its key from every write that asks for a new one."""

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import BlockingClient, Invalid, SigningKey, SteleError, VersionMismatch

BOB, EVE = {"id": 2, "name": "Bob"}, {"id": 2, "name": "Eve"}
INSERT = "INSERT INTO patient (id, name) VALUES (3, 'Max'), (2, 'Eve')"
CONFLICTS = (
    "",
    " ON CONFLICT DO REPLACE EXCLUDED",
    " ON CONFLICT DO UPDATE EXCLUDED",
)
SIGNER = SigningKey("ada", Ed25519PrivateKey.generate())


@pytest.fixture
def client(node):
    with BlockingClient(node.url) as client:
        yield client


@pytest.fixture
def unreferenced(client, ledger):
    clinic = client.ledger(ledger)
    clinic.query("CREATE TABLE patient (id INT PRIMARY KEY, name STRING)")
    clinic.add("patient", BOB)
    clinic.erase("patient", "2", "all", reason="asked for")
    return clinic


@pytest.fixture
def clinic(unreferenced):
    unreferenced.query("CREATE TABLE rx (patient INT REFERENCES patient)")
    unreferenced.query("INSERT INTO rx (patient) VALUES (2)")
    return unreferenced


def names(clinic):
    return list(clinic.query("SELECT VALUE name FROM patient"))


@pytest.mark.system
@pytest.mark.parametrize("signer", [None, SIGNER])
def test_no_write_takes_an_erased_key_as_a_new_one(client, clinic, signer):
    writer = client.ledger(clinic.name, signer=signer)

    def in_transaction():
        with writer.begin() as transaction:
            transaction.query(INSERT)

    for write in (
        *(lambda each=each: writer.query(INSERT + each) for each in CONFLICTS),
        in_transaction,
        lambda: writer.add("patient", EVE),
        lambda: writer.put("patient", "2", EVE, if_absent=True),
    ):
        with pytest.raises(SteleError, match="erased"):
            write()
    assert names(clinic) == []
    writer.put("patient", "2", BOB)
    writer.query("INSERT INTO patient (id, name) VALUES (2, 'Robert') ON CONFLICT (id) DO UPDATE EXCLUDED")
    assert names(clinic) == ["Robert"]


@pytest.mark.parametrize(
    "clause", ["", " ON CONFLICT (name) DO NOTHING", " ON CONFLICT (id) DO UPDATE SET name = 'x'"]
)
def test_postgres_reports_a_unique_violation(node, clinic, clause):
    clinic.query("CREATE UNIQUE INDEX ON patient (name)")
    body = {"dialect": "postgres", "statement": INSERT + clause}
    problem = node.ask("POST", f"/v1/ledgers/{clinic.name}/query", body).json
    assert (problem["sqlstate"], "erased" in problem["detail"]) == ("23505", True)
    assert names(clinic) == []


@pytest.mark.parametrize("signer", [None, SIGNER])
def test_do_nothing_skips_an_erased_key_also_in_a_replay(client, clinic, signer):
    writer, text = client.ledger(clinic.name, signer=signer), f"{INSERT} ON CONFLICT DO NOTHING RETURNING id"
    for _ in range(2):
        assert writer.transact(lambda each: each.query(text), idempotency_key="once") == [{"id": 3}]
    assert writer.query(text) == []
    assert names(clinic) == ["Max"]


@pytest.mark.parametrize("target", ["", "(id)"])
def test_postgres_neither_counts_nor_returns_a_skipped_erased_key(node, clinic, target):
    body = {"dialect": "postgres", "statement": f"{INSERT} ON CONFLICT {target} DO NOTHING RETURNING id"}
    answer = node.ask("POST", f"/v1/ledgers/{clinic.name}/query", body).json
    assert (answer["rows"], answer["tag"]) == ([["3"]], "INSERT 0 1")
    assert names(clinic) == ["Max"]


def test_a_condition_finds_no_document_unless_its_transaction_puts_the_key(node, clinic):
    def write(key):
        body = {
            "operations": [{"op": "put", "table": "patient", "key": key, "data": {"id": int(key)}}],
            "conditions": [{"table": "patient", "key": "2", "version": None}],
        }
        return node.ask("POST", f"/v1/ledgers/{clinic.name}/transactions", body)

    assert write("2").slug == "condition-failed"
    assert write("3").status < 300


def test_a_table_without_a_primary_key_that_references_itself_keeps_erased_keys(client, ledger):
    lots = client.ledger(ledger)
    lots.query("CREATE TABLE lot (parent STRING REFERENCES lot)")
    lots.put("lot", "a", {})
    lots.erase("lot", "a", "all", reason="asked for")
    with pytest.raises(Invalid, match="erased"):
        lots.query("INSERT INTO lot VALUE {} AT 'a'")
    with pytest.raises(VersionMismatch, match="erased"):
        lots.put("lot", "a", {}, if_absent=True)


def test_a_transaction_updates_the_document_that_it_has_put_back(clinic):
    with clinic.begin() as transaction:
        transaction.put("patient", "2", BOB)
        transaction.query("UPDATE patient SET name = 'Robert'")
    assert names(clinic) == ["Robert"]


def test_an_erased_key_is_free_in_a_table_that_nothing_references(unreferenced):
    unreferenced.put("patient", "2", EVE, if_absent=True)
    unreferenced.erase("patient", "2", "all", reason="asked for")
    unreferenced.query(INSERT)
    assert names(unreferenced) == ["Eve", "Max"]


def test_conditions_stay_as_released_until_the_log_requires_the_new_protocol(node, clinic, monkeypatch):
    monkeypatch.setattr(node.node.services.store.machine, "required_version", 13)
    clinic.put("patient", "2", EVE, if_absent=True)
    assert names(clinic) == ["Eve"]


def test_a_put_of_the_same_key_in_another_table_does_not_take_the_erased_key(node, clinic):
    body = {
        "operations": [{"op": "put", "table": "rx", "key": "2", "data": {}}],
        "conditions": [{"table": "patient", "key": "2", "version": None}],
    }
    assert node.ask("POST", f"/v1/ledgers/{clinic.name}/transactions", body).status < 300


def test_an_erased_key_stays_taken_while_a_dropped_table_can_be_restored(clinic):
    clinic.drop_table("rx")
    for write in (lambda: clinic.query(INSERT), lambda: clinic.add("patient", EVE)):
        with pytest.raises(SteleError, match="erased"):
            write()
    clinic.create_table("rx")
    clinic.add("patient", EVE)
    assert names(clinic) == ["Eve"]
