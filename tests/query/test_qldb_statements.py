"""Every statement that users of Amazon QLDB wrote: what it reads, and what it makes of documents."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from stele.query.plan.past import USER_TABLES, History, Moment, Snapshot
from stele.query.plan.statement import plan
from stele.query.values.answers import json_of
from stele.query.values.timestamps import Timestamp
from tests.query.test_changes import Documents, run, table

STATEMENTS = json.loads(Path(__file__).with_name("qldb_statements.json").read_text(encoding="utf-8"))

KEY = "8F0TPCmdNQ6JTRpiLj2TmW"
WRITTEN: dict[str, tuple[Documents, Documents]] = {
    "UPDATE Permits": (
        {KEY: {"permitId": 1, "x": 1}},
        {KEY: {"permitId": "P-7", "contactId": "C-9", "x": 1}},
    ),
    "UPDATE Accounts": (
        {KEY: {"balance": 20}, "b": {"balance": 1}},
        {KEY: {"balance": 242}, "b": {"balance": 1}},
    ),
    "INSERT INTO Example": (
        {},
        {"new-0": {"user_id": 1, "name": "n", "address": {"city": "M"}, "hobbies": ["a", "b"]}},
    ),
    "insert into TxLog": ({}, {"new-0": {"id": "t1", "complete": False}}),
    "INSERT INTO People": ({}, {"new-0": {"colour": "Green", "email": "c@example.com"}}),
    'INSERT INTO "wallet-entries"': ({}, {"new-0": {"accountId": "A-1", "amount": 5}}),
    "UPDATE Test BY pid": (
        {KEY: {"attributes": {"value": 1, "a": 2}}},
        {KEY: {"attributes": {"value": "x", "a": 2}}},
    ),
    "UPDATE Test SET": (
        {"k": {"a": 1}, "l": {"a": 2}},
        {"k": {"a": 1, "b": {"c": True}, "d": "e"}, "l": {"a": 2}},
    ),
    "UPDATE Items": ({"k": {"id": 1, "z": 0}}, {"k": {"a": True, "b": 2.0, "c": {"d": 3}}}),
    "UPDATE People": ({"k": {"email": "a@example.com", "address": 1}}, {"k": {"email": "a@example.com"}}),
    "FROM People": ({"k": {"email": "a@example.com", "address": 1}}, {"k": {"email": "a@example.com"}}),
    "UPDATE Permits AS p INSERT": (
        {"k": {"permitId": "P-7", "events": [1]}},
        {"k": {"permitId": "P-7", "events": [{"type": "issued"}, 1]}},
    ),
    "FROM Example": ({"k": {"user_id": 1, "hobbies": ["a"]}}, {"k": {"user_id": 1, "hobbies": ["a", "sql"]}}),
}
"""By how a statement begins: a table before and after it."""


def test_writing() -> None:
    seen = set()
    for case in STATEMENTS:
        statement = case["statement"]
        begin = max((each for each in WRITTEN if statement.startswith(each)), key=len, default=None)
        if begin is None:
            continue
        seen.add(begin)
        before, after = WRITTEN[begin]
        name = begin.split()[2 if "into" in begin.lower().split()[:2] else 1].strip('"')
        assert run(statement, {name: before}, *case["parameters_example"]) == {name: after}, statement
    assert seen == WRITTEN.keys()


AT = {"strandId": "s", "sequenceNo": 5}
OTHER = "4o5Uk09OcjC6PpJpLahceE"


def revision(key: str, version: int, tx: str = "tx", **data: Any) -> dict[str, Any]:
    metadata = {"id": key, "version": version, "txTime": Timestamp(2026), "txId": tx}
    return {"blockAddress": AT, "hash": "h", "data": data, "metadata": metadata}


OF_KEY = revision(KEY, 1, "FutF2NzYCxK3WRJaz6VEcC", sku="a")
LATER = revision(KEY, 2, sku="b")
PASSED = revision("i", 0, ItemId="I-1", Spec={"Batch": "B-2", "Quality": "PASS"})
FAILED = revision("i", 1, ItemId="I-1", Spec={"Batch": "B-2", "Quality": "FAIL"})
INDEX = {"indexId": "x", "expr": "[sku]", "status": "ONLINE"}
READ: list[tuple[str, dict[Any, Documents | list[Any]], list[Any]]] = [
    ("SELECT id, u.* FROM Users", {"Users": {KEY: {"n": 1}, OTHER: {}}}, [{"id": KEY, "n": 1}]),
    ("SELECT * FROM Items BY id", {"Items": {"k": {"sku": 1}, "l": {"sku": 2}}}, [{"sku": 1, "id": "k"}]),
    (
        "SELECT * FROM People AS p BY pid",
        {"People": {KEY: {"n": 1}, "x": {}, OTHER: {"n": 2}}},
        [{"n": 1, "pid": KEY}, {"n": 2, "pid": OTHER}],
    ),
    (
        "SELECT c.* FROM _ql_committed_Items",
        {Snapshot("Items", None, True): {KEY: OF_KEY}, "Items": {}},
        [OF_KEY],
    ),
    (
        "select s.seq,d.id,d.data",
        {
            "TxLog": {"a": {"id": 1, "data": 7, "complete": True}, "b": {}},
            "Seqs": {"s": {"seq": 3, "docid": "a"}},
        },
        [{"seq": 3, "id": 1, "data": 7}],
    ),
    (
        "SELECT * FROM _ql_committed_Items as d where",
        {Snapshot("Items", None, True): {"k": revision("k", 0, a=5)}, "Items": {}},
        [],
    ),
    ("SELECT * FROM Items WHERE Items.metadata", {"Items": {KEY: {"n": 1}}}, []),
    (
        "SELECT data, metadata.version",
        {Snapshot("Items", None, True): {KEY: OF_KEY, "x": revision("x", 0, sku="z")}, "Items": {}},
        [{"data": {"sku": "a"}, "version": 1}],
    ),
    (
        "SELECT data, metadata.txTime",
        {Snapshot("Tracking", None, True): {"t": revision("t", 0, party_id="p-1")}, "Tracking": {}},
        [{"data": {"party_id": "p-1"}, "discharge_time": Timestamp(2026)}],
    ),
    (
        "SELECT metadata.id, blockAddress",
        {Snapshot("Example", None, True): {KEY: OF_KEY}, "Example": {}},
        [{"id": KEY, "blockAddress": AT}],
    ),
    (
        "SELECT blockAddress, hash, metadata",
        {History("Items"): [OF_KEY, LATER], "Items": {}},
        [{"blockAddress": AT, "hash": "h", "metadata": OF_KEY["metadata"]}],
    ),
    (
        "SELECT * FROM history(Registrations",
        {
            History("Registrations", Moment(time_us=1_575_158_400_000_000)): [OF_KEY, PASSED],
            "Registrations": {},
        },
        [OF_KEY],
    ),
    (
        "SELECT r.metadata.id As id",
        {History("Items"): [PASSED, FAILED], "Items": {}},
        [{"id": "i", "blockAddress": AT}],
    ),
    (
        "SELECT * FROM history(Quality)",
        {History("Quality"): [revision("q", 0, ID=17), revision("q", 1, ID=18)], "Quality": {}},
        [revision("q", 0, ID=17)],
    ),
    (
        "SELECT VALUE ix",
        {Snapshot(USER_TABLES): [{"name": "Items", "indexes": [INDEX]}, {"name": "x"}]},
        [INDEX],
    ),
    (
        "SELECT name FROM information_schema",
        {Snapshot(USER_TABLES): [{"name": "t", "tableId": "BFV0cdTgWlFVSoQVWhQxXO", "status": "INACTIVE"}]},
        [{"name": "t"}],
    ),
    (
        "SELECT v FROM Vehicles",
        {
            "Vehicles": {"v": {"VIN": 1}, "w": {"VIN": 2}},
            "Registrations": {"r": {"VIN": 2, "Owners": {"PrimaryOwner": {"PersonId": "p1"}}}},
        },
        [{"v": {"VIN": 2}}],
    ),
    ("SELECT SUM", {"Registrations": {"a": {"PendingAmount": 1}, "b": {"PendingAmount": 2}}}, [{"_1": 3}]),
    ("SELECT * FROM Vehicles", {"Vehicles": {"a": {"Year": 2020}, "b": {"year": 2020}}}, [{"Year": 2020}]),
    (
        "SELECT * FROM Quality AS q",
        {"Quality": {str(n): {"ID": n} for n in (9, 10, 20, 21)}},
        [{"ID": 10}, {"ID": 20}],
    ),
    (
        "SELECT * FROM Companies",
        {"Companies": {"a": {"company": "A", "number": 3}, "b": {"company": "A", "number": 4}}},
        [{"company": "A", "number": 3}],
    ),
    ("SELECT * FROM Test", {"Test": {"a": {"id": "id::123"}, "b": {"id": 123}}}, [{"id": "id::123"}]),
    ("SELECT DATE_DIFF", {}, [{"_1": 4}]),
    ("SELECT DATE_ADD", {}, [{"_1": Timestamp(2010, 2, precision="month")}]),
]
"""By how a statement begins: tables, and the rows that it gives."""


def test_reading() -> None:
    seen = set()
    for case in STATEMENTS:
        statement = case["statement"]
        if not statement.lower().startswith("select"):
            continue
        (found,) = [each for each in READ if statement.startswith(each[0])]
        begin, tables, rows = found
        seen.add(begin)
        reading = {name: table(each) if isinstance(each, dict) else each for name, each in tables.items()}
        names = [name for name in tables if isinstance(name, str)]
        made = plan(statement, names, permissive=True)
        found_rows = made.rows(reading, case["parameters_example"])
        assert sorted(map(json_of, found_rows)) == sorted(map(json_of, rows)), statement
    assert seen == {begin for begin, _, _ in READ}
