"""Definitions of QLDB's drivers, and joins over their documents."""

# ruff: noqa: S608

import pytest
from botocore.exceptions import ClientError

from node.qldb import session_api
from stele.client import BlockingClient
from stele.qldb.export.block import check_block
from stele.qldb.ion import read_text, write_text
from stele.qldb.ion_hash import ion_hash
from tests.node.qldb.driver import Driver
from tests.node.qldb.journals import Ledger

pytestmark = pytest.mark.system


def test_the_block_of_a_definition_has_its_statement(node):
    ledger, table_id = Ledger(node), None
    for form in ("CREATE TABLE T", "CREATE INDEX ON T (a)", "DROP TABLE T", 'UNDROP TABLE "{}"'):
        statement = form.format(table_id)
        table_id = ledger.run(statement)[0]["tableId"]
        found = ledger.qldb.get_block(Name=ledger.name, BlockAddress={"IonText": ledger.digest()[1]})
        assert check_block(read_text(found["Block"]["IonText"])).definitions == [statement]


def test_a_definition_that_can_never_commit_is_no_conflict(node):
    ledger = Ledger(node)
    ids = [ledger.run(each)[0]["tableId"] for each in ("CREATE TABLE T", "DROP TABLE T") * 2]
    first, second = (f'UNDROP TABLE "{each}"' for each in ids[::2])
    active = ledger.run("CREATE TABLE U")[0]["tableId"]
    for *before, last in (
        [first],
        [second, second],
        [second, "CREATE TABLE T"],
        ["CREATE TABLE T", second],
        [f'UNDROP TABLE "{active}"'],
        ["DROP TABLE U"] * 2,
        ["DROP TABLE U", "CREATE INDEX ON U (a)"],
        ["CREATE INDEX ON U (a)"] * 2,
    ):
        driver = Driver(node.url, ledger.name)
        transaction = driver.begin()
        for statement in before:
            transaction.execute(statement)
        with pytest.raises(ClientError, match="BadRequestException"):
            transaction.execute(last)
        driver.send("AbortTransaction")
    ledger.run(second)
    assert ledger.run("SELECT * FROM T") == []


def test_a_join_keeps_the_types_of_both_sides(node):
    ledger = Ledger(node)
    for table, document in (("A", "{a: 5.00}"), ("B", "{b: 2020T}"), ("C", "{c: [red]}"), ("D", "x::{d: 1}")):
        ledger.run(f"CREATE TABLE {table}")
        ledger.run(f"INSERT INTO {table} ?", document)
    types = {"a": "5.00", "b": "timestamp", "c": {"0": "symbol"}}
    with BlockingClient(node.url) as client:
        for columns in ("*", "w.*, x.*, y.*, z.*"):
            rows = client.ledger(ledger.name).query(f"SELECT {columns} FROM A w, B x, C y, D z")
            assert list(rows) == [{"a": 5, "b": "2020T", "c": ["red"], "d": 1, "$ion": types}]
    (row,) = ledger.run("SELECT * FROM A, B, C")
    assert ion_hash(row) == ion_hash(read_text("{a: 5.00, b: 2020T, c: [red]}"))


def test_drivers_obey_keys_and_references(node):
    ledger = Ledger(node)
    ledger.run("CREATE TABLE Lot (id DECIMAL(3, 1) PRIMARY KEY, parent DECIMAL(3, 1) REFERENCES Lot)")
    assert ledger.run("INSERT INTO Lot VALUE {'id': 1.5}")[0]["documentId"] == "1.5"
    with pytest.raises(ClientError, match="references"):
        ledger.run("INSERT INTO Lot VALUE {'id': 2, 'parent': 3}")
    assert len(ledger.run("SELECT * FROM Lot WHERE id = 1.5")) == 1


def test_drivers_cannot_insert_an_erased_key_of_a_referenced_table(node):
    ledger = Ledger(node)
    ledger.run("CREATE TABLE Lot (id INT PRIMARY KEY, parent INT REFERENCES Lot)")
    ledger.run("INSERT INTO Lot VALUE {'id': 1}")
    with BlockingClient(node.url) as client:
        client.ledger(ledger.name).erase("Lot", "1", "all", reason="asked for")
    with pytest.raises(ClientError, match="erased"):
        ledger.run("INSERT INTO Lot VALUE {'id': 1}")


def names(ledger):
    return ledger.run("SELECT VALUE name FROM information_schema.user_tables WHERE status = 'ACTIVE'")


def test_definitions_are_refused_together_with_the_writes(node):
    ledger = Ledger(node)
    ledger.run("CREATE TABLE Old")
    transaction = Driver(node.url, ledger.name).begin()
    for statement in (
        "DROP TABLE Old",
        "CREATE TABLE T (n INT CHECK (n > 0))",
        "INSERT INTO T VALUE {'n': 0}",
    ):
        transaction.execute(statement)
    with pytest.raises(ClientError, match="BadRequestException"):
        transaction.commit()
    assert names(ledger) == ["Old"]


@pytest.mark.parametrize("is_upgraded", [True, False])
def test_a_transaction_sees_its_definitions_and_their_ids_stay(node, is_upgraded, monkeypatch):
    if not is_upgraded:
        monkeypatch.setattr(session_api, "STEPS_VERSION", session_api.STEPS_VERSION + 1)
    ledger, ids = Ledger(node), {}
    ledger.run("CREATE TABLE Old")
    transaction = Driver(node.url, ledger.name).begin()
    for name in "AB":
        ids[name] = transaction.execute(f"CREATE TABLE {name} (n INT)")[0]["tableId"]
        transaction.execute(f"INSERT INTO {name} VALUE {{'n': 1}}")
    for statement in ("INSERT INTO Old VALUE {}", "DROP TABLE Old", "CREATE INDEX ON A (n)"):
        transaction.execute(statement)
    transaction.execute("CREATE PROVABLE INDEX ON B (n)")
    listed = "SELECT name, tableId FROM information_schema.user_tables WHERE status = 'ACTIVE'"
    assert {each["name"]: each["tableId"] for each in transaction.execute(listed)} == ids
    transaction.commit()
    assert {each["name"]: each["tableId"] for each in ledger.run(listed)} == ids
    for table_id in ids.values():
        (found,) = ledger.run(f"SELECT data.n AS n, blockAddress FROM history('{table_id}')")
        block = ledger.qldb.get_block(
            Name=ledger.name, BlockAddress={"IonText": write_text(found["blockAddress"])}
        )
        assert (found["n"], len(check_block(read_text(block["Block"]["IonText"])).revisions)) == (1, 2)
    with BlockingClient(node.url) as client:
        assert [each.provable for each in client.ledger(ledger.name).indexes("B")] == [True]


def test_a_table_is_restored_after_the_commit_of_its_drop(node):
    ledger = Ledger(node)
    undrop = 'UNDROP TABLE "{}"'.format(ledger.run("CREATE TABLE T")[0]["tableId"])
    transaction = Driver(node.url, ledger.name).begin()
    transaction.execute("DROP TABLE T")
    with pytest.raises(ClientError, match="commit it"):
        transaction.execute(undrop)
    transaction.commit()
    transaction = Driver(node.url, ledger.name).begin()
    for statement in (undrop, "CREATE TABLE U"):
        transaction.execute(statement)
    transaction.commit()
    assert names(ledger) == ["T", "U"]
