"""Primary keys and references through the routes that write and read."""

# ruff: noqa: S608

import json

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import BlockingClient, BulkLine, ConstraintViolation, SigningKey
from tests.node.api.test_bulk import load
from tests.node.api.test_declared_tables import sql

LOT = "CREATE TABLE lot (id STRING PRIMARY KEY, parent STRING REFERENCES Lot (id), n INT)"


@pytest.fixture
def run(node, ledger):
    def run(statement, status=200):
        answer = sql(node, ledger, statement)
        assert answer.status == status, answer.body
        return answer.json["rows"] if status == 200 else answer.json

    run(LOT)
    return run


def violation(problem):
    return problem["field"], problem["rule"]


def test_keys_derive_on_every_route(node, ledger, run):
    path = f"/v1/ledgers/{ledger}/tables/lot/documents"
    assert node.ask("POST", path, {"id": "a/1"}).json["key"] == "a%2F1"
    assert node.ask("POST", path, {"id": "a/1"}).status == 412
    assert violation(node.ask("POST", path, {"n": 1}).json) == ("id", "not-null")
    assert violation(node.ask("PUT", f"{path}/x", {"id": "y"}).json) == ("id", "primary-key")
    rows = run("INSERT INTO lot (id, parent) VALUES ('c', 'b'), ('b', 'a/1')")
    assert rows == [{"documentId": "c"}, {"documentId": "b"}]
    run("INSERT INTO lot (id) VALUES ('b')", 422)
    run("INSERT INTO lot (id) VALUES ('z'), ('z')", 422)
    run("INSERT INTO lot (id, n) VALUES ('b', 7) ON CONFLICT (id) DO UPDATE EXCLUDED")
    assert run("SELECT parent, n FROM lot WHERE id = 'b'") == [{"parent": "a/1", "n": 7}]
    assert violation(run("UPDATE lot SET id = 'q' WHERE id = 'c'", 422)) == ("id", "primary-key")
    assert violation(run("UPDATE lot SET parent = 'q'", 422)) == ("parent", "references")
    assert violation(run("DELETE FROM lot WHERE id = 'c'", 422)) == ("parent", "references")


def test_a_load_leaves_out_lines_that_need_a_refused_line(node, ledger, run):
    run("CREATE UNIQUE INDEX ON lot (n)")
    lots = [("a", "b", 1), ("b", None, 2), ("c", "d", 3), ("d", "none", 4), ("e", "f", 5), ("f", None, 1)]
    lines = [{"table": "lot", "data": dict(zip(("id", "parent", "n"), each, strict=True))} for each in lots]
    load(node, ledger, [json.dumps(each).encode() for each in lines])
    assert run("SELECT VALUE id FROM lot") == ["a", "b"]


def test_references_come_and_go_with_their_tables(run):
    run("CREATE TABLE part (id INT PRIMARY KEY)")
    run("CREATE TABLE kit (parts ARRAY<OBJECT<part INT>>)")
    run("INSERT INTO kit VALUE {'parts': [{'part': 1}, {'part': 2}]}")
    run("INSERT INTO part VALUE {'id': 1}")
    add = "ALTER TABLE kit ADD FOREIGN KEY (parts[*].part) REFERENCES part"
    assert violation(run(add, 422)) == ("parts[*].part", "references")
    run("INSERT INTO part VALUE {'id': 2}")
    run(add)
    for each in (
        "DROP TABLE part",
        "ALTER TABLE part DROP PRIMARY KEY",
        "CREATE TABLE t (a STRING REFERENCES part)",
    ):
        assert run(each, 409)["type"].endswith("rule-refused")
    undrop = f"""UNDROP TABLE "{run("DROP TABLE kit")[0]["tableId"]}" """
    run("DELETE FROM part WHERE id = 2")
    assert violation(run(undrop, 422)) == ("parts[*].part", "references")
    run("INSERT INTO part VALUE {'id': 2}")
    run(undrop)
    run("DELETE FROM part WHERE id = 2", 422)
    run("ALTER TABLE kit DROP CONSTRAINT part_fkey")
    run("DELETE FROM part WHERE id = 2")


@pytest.mark.parametrize(
    ("kind", "values"),
    [
        ("STRING", ["'a,b'", "''", "'50%'"]),
        ("INT", ["-1", "2"]),
        ("BOOL", ["TRUE", "FALSE"]),
        ("DECIMAL(5, 2)", ["1.5", "2"]),
        ("DATE", ["DATE '2026-03-29'", "'2026-03-30'"]),
        ("TIMESTAMP", ["`2026-03-29T00:00:00Z`", "'2026-03-29T09:00:00+01:00'", "`2026-03-29T09:00:01.5Z`"]),
    ],
)
def test_a_primary_key_is_read_by_key(run, kind, values):
    run(f"CREATE TABLE t (a {kind}, b INT, n INT, PRIMARY KEY (a, b))")
    run("INSERT INTO t (a, b, n) VALUES " + ", ".join(f"({each}, 1, {n})" for n, each in enumerate(values)))
    for n, each in enumerate(values):
        assert run(f"SELECT VALUE n FROM t WHERE a = {each} AND b IN (1, 2)") == [n]
    join = "SELECT VALUE y.n FROM t AS x JOIN t AS y ON y.a = x.a AND y.b = x.b"
    assert sorted(run(join)) == [*range(len(values))]
    assert "SCAN" not in str(run(f"EXPLAIN SELECT n FROM t WHERE a = {values[0]} AND b = 1"))


def test_a_check_multiplies_exactly(run):
    run("CREATE TABLE line (q INT, price DECIMAL(38, 2), total DECIMAL(38, 2), CHECK (total = q * price))")
    run("INSERT INTO line VALUE {'q': 3, 'price': 0.1, 'total': 0.3}")
    assert violation(run("UPDATE line SET q = 4", 422)) == ("total", "check")


def test_a_signing_client_derives_keys(node, ledger, run):
    with BlockingClient(node.url) as client:
        signed = client.ledger(ledger, signer=SigningKey("ada", Ed25519PrivateKey.generate()))
        assert signed.add("lot", {"id": "a/1"}).key == "a%2F1"
        signed.query("INSERT INTO lot VALUE {'id': 'b', 'parent': 'a/1'}")
        signed.bulk([BulkLine(data={"id": "c", "parent": "b"})], table="lot")
        with pytest.raises(ConstraintViolation):
            signed.add("lot", {"id": "d", "parent": "none"})
        assert signed.table("lot").declaration.primary_key == ("id",)
    assert run("SELECT VALUE k FROM lot BY k") == ["a%2F1", "b", "c"]
