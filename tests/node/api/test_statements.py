"""Statements that write, over HTTP: one block each or nothing, however many others write."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from node import limits
from node.query.pages import ByIndex, Page, SurveyIndex, Wanted
from node.service.statement_reads import StatementReads
from node.service.statements import Statements
from storage.commands import Operation, Transact
from tests.node.guarded import Guarded
from tests.node.served import Answer, ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path_factory.mktemp("node"), {})
    served.start()
    served.ledger("shop")
    yield served
    served.stop()


def ask(node: ServedNode, statement: str, *parameters: Any, headers: dict[str, str] | None = None) -> Answer:
    body = {"statement": statement, "parameters": list(parameters)}
    return node.ask("POST", "/v1/ledgers/shop/query", body, headers)


def rows(node: ServedNode, statement: str, *parameters: Any) -> Any:
    answer = ask(node, statement, *parameters)
    assert answer.status == 200, answer.body
    return answer.json["rows"]


def size(node: ServedNode) -> int:
    return int(node.ask("GET", "/v1/ledgers/shop").json["size"])


def test_a_statement_is_one_block(node: ServedNode) -> None:
    (made,) = rows(node, "CREATE TABLE people")
    assert made["tableId"].startswith("people@")
    before = size(node)
    inserted = rows(node, "INSERT INTO people << {'name': 'Ada', 'age': 36}, {'name': 'Alan', 'age': 41} >>")
    assert size(node) == before + 1
    changed = ask(node, "UPDATE people SET age = age + 1, tags = ['x'] WHERE age > ?", 40)
    assert (changed.json["rows"], changed.json["read_seq"]) == ([inserted[1]], before + 1)
    assert rows(node, "FROM people AS p WHERE p.name = 'Alan' INSERT INTO p.tags VALUE 'y'") == [inserted[1]]
    assert rows(node, "DELETE FROM people BY id WHERE id = ?", inserted[0]["documentId"]) == [inserted[0]]
    assert rows(node, "SELECT * FROM people") == [{"name": "Alan", "age": 42, "tags": ["x", "y"]}]


def test_a_statement_that_begins_with_a_query_writes(node: ServedNode) -> None:
    rows(node, "CREATE TABLE visits")
    rows(node, "INSERT INTO visits << {'n': 1}, {'n': 2} >>")
    (made,) = rows(
        node, "WITH most AS (SELECT MAX(n) AS n FROM visits) INSERT INTO visits SELECT n + 1 AS n FROM most"
    )
    assert rows(node, "DELETE FROM visits ORDER BY n DESC LIMIT 1") == [made]


def test_a_statement_that_fails_writes_nothing(node: ServedNode) -> None:
    rows(node, "CREATE TABLE mixed")
    rows(node, "INSERT INTO mixed << {'n': 1}, {'n': 0}, {'n': 2} >>")
    before = size(node)
    for statement in (
        "UPDATE mixed SET n = 1 / n",
        "INSERT INTO mixed << {'n': 3}, 4 >>",
        "INSERT INTO mixed VALUE {'n': 9007199254740993}",
        "INSERT INTO mixed VALUE {} AT 'a/b'",
        'CREATE TABLE "no name"',
        "UPDATE nothing SET n = 1",
    ):
        assert ask(node, statement).slug == "query-invalid", statement
    many = [{"n": n} for n in range(10_001)]
    refused = ask(node, "INSERT INTO mixed ?", many)
    assert (refused.slug, "more than 10000 documents" in refused.json["detail"]) == ("query-too-large", True)
    assert ask(node, "CREATE TABLE mixed").slug == "condition-failed"
    assert ask(node, "UPDATE mixed SET n = 5 WHERE n = 99").json["rows"] == []
    assert size(node) == before


def test_what_others_change_meanwhile_is_not_lost(node: ServedNode) -> None:
    rows(node, "CREATE TABLE counters")
    rows(node, "INSERT INTO counters VALUE {'n': 0} AT 'c'")
    with ThreadPoolExecutor(4) as clients:
        answers = clients.map(
            lambda _: ask(node, "UPDATE counters BY id SET n = n + 1 WHERE id = 'c'"), range(40)
        )
        assert {answer.status for answer in answers} == {200}
    assert rows(node, "SELECT VALUE n FROM counters") == [40]


def test_steady_writes_do_not_starve_a_statement_without_an_index(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows(node, "CREATE TABLE steady")
    rows(node, "INSERT INTO steady VALUE {'n': 0} AT 'c'")
    monkeypatch.setattr(limits, "TABLE_LOCK_S_MAX", 60.0)
    run = Statements._run
    others: list[asyncio.Future[Any]] = []

    async def overtaken(self: Statements, *given: Any) -> Any:
        operation = Operation("put", "steady", f"other-{len(others)}", b"{}", bytes(32))
        tx = b"steady%10d" % len(others)
        others.append(self.writer.committer.submit(Transact("shop", tx, 0, "other", (operation,))))
        return await run(self, *given)

    monkeypatch.setattr(Statements, "_run", overtaken)
    assert rows(node, "UPDATE steady SET n = 1 WHERE n = 0") == [{"documentId": "c"}]
    eventually(lambda: others[-1].done(), "the delayed write is committed")
    assert rows(node, "SELECT VALUE COUNT(*) FROM steady") == [1 + len(others)]


def test_a_transaction_that_was_made_anew_is_found_by_its_first_id(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node that passed the statement on knows only that one."""
    rows(node, "CREATE TABLE contested")
    rows(node, "INSERT INTO contested VALUE {'n': 0} AT 'c'")
    run = Statements._run
    runs: list[object] = []

    async def overtaken(self: Statements, *given: Any) -> Any:
        found = await run(self, *given)
        if not runs:
            operation = Operation("put", "contested", "c", b'{"n":5}', bytes(32))
            await self.writer.commit(Transact("shop", b"x" * 16, 0, "other", (operation,)))
        runs.append(found)
        return found

    monkeypatch.setattr(Statements, "_run", overtaken)
    tx = "0197f3a2b4c57d1e8f00112233445566"
    forwarded = {"X-Stele-Forwarded": "n9", "X-Stele-Transaction": tx}
    assert ask(node, "UPDATE contested SET n = n + 1", headers=forwarded).status == 200
    assert len(runs) == 2
    assert rows(node, "SELECT VALUE n FROM contested") == [6]
    status = node.ask("GET", f"/v1/ledgers/shop/transactions/{tx}").json
    assert (status["status"], status["seq"]) == ("committed", size(node) - 1)


def test_a_schema_statement_refuses_an_idempotency_key(node: ServedNode) -> None:
    rows(node, "CREATE TABLE staging")
    before = size(node)
    for statement in (
        "DROP TABLE staging",
        "CREATE TABLE IF NOT EXISTS other",
        "CREATE INDEX ON staging (n)",
        "UNDROP TABLE staging",
    ):
        answer = ask(node, statement, headers={"Idempotency-Key": "schema-1"})
        assert (answer.status, answer.slug) == (400, "invalid-header")
    assert size(node) == before


def test_an_earlier_client_can_change_the_schema(node: ServedNode) -> None:
    sent = {"Idempotency-Key": "expires-2027-01-23-2f1b9c1e-6a52-4a37-9d0e-0c6ad5b1f3aa"}
    for statement in ("CREATE TABLE earlier", "DROP TABLE earlier"):
        assert ask(node, statement, headers=sent).status == 200


@pytest.mark.parametrize("way", ["whole", "streamed", "update", "session"])
def test_a_running_statement_keeps_an_index_that_is_replaced(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    table = f"replaced_{way}"
    indexes = f"/v1/ledgers/shop/tables/{table}/indexes"
    rows(node, f"CREATE TABLE {table}")
    rows(node, f"INSERT INTO {table} ?", [{"n": n % 2, "m": n} for n in range(100)])
    assert node.ask("POST", indexes, {"name": "by_n", "fields": ["n"]}).json["state"] == "ready"
    page, replaced = StatementReads.page, list[str]()

    def replace(field: str) -> None:
        assert node.ask("DELETE", f"{indexes}/by_n").status == 204
        rows(node, f"INSERT INTO {table} VALUE {{'n': 1, 'm': 100}} AT 'new'")
        assert node.ask("POST", indexes, {"name": "by_n", "fields": [field]}).json["state"] == "ready"

    async def disturbed(self: StatementReads, wanted: Wanted) -> Page:
        found = await page(self, wanted)
        if isinstance(wanted, ByIndex | SurveyIndex) and not replaced:
            replaced.append(wanted.index)
            await asyncio.to_thread(replace, "m")
        return found

    monkeypatch.setattr(StatementReads, "page", disturbed)
    select, odd = f"SELECT VALUE m FROM {table} WHERE n = 1", list(range(1, 100, 2))  # noqa: S608
    if way == "whole":
        assert sorted(rows(node, select)) == odd
    elif way == "streamed":
        lines = ask(node, select, headers={"Accept": "application/x-ndjson"}).body.splitlines()
        assert sorted(json.loads(each)["row"] for each in lines[:-1]) == odd
        assert json.loads(lines[-1])["rows"] == 50
    elif way == "update":
        assert len(rows(node, f"UPDATE {table} SET o = 1 WHERE n = 1")) == 51  # noqa: S608
    else:
        session = node.ask("POST", "/v1/ledgers/shop/sessions").json["session"]
        asked = f"/v1/ledgers/shop/sessions/{session}/query"
        for _ in range(2):
            assert sorted(node.ask("POST", asked, {"statement": select}).json["rows"]) == odd
    assert replaced == ["by_n"]


def test_a_repeated_statement_writes_once(node: ServedNode) -> None:
    rows(node, "CREATE TABLE orders")
    once = {"Idempotency-Key": "order-1"}
    statement = "INSERT INTO orders VALUE {'n': ?} AT 'o'"
    first = ask(node, statement, 1, headers=once)
    before = size(node)
    again = ask(node, statement, 1, headers=once)
    assert again.json == first.json == {"rows": [{"documentId": "o"}], "read_seq": before - 1}
    assert again.headers["Idempotent-Replayed"] == "true"
    assert ask(node, statement, 2, headers=once).slug == "idempotency-key-reused"
    assert "a document 'o' already" in ask(node, statement, 1).json["detail"]
    assert size(node) == before


def test_rows_of_returning_are_sent_once(node: ServedNode) -> None:
    assert len(rows(node, "CREATE TABLE IF NOT EXISTS tallies")) == 1
    assert rows(node, "CREATE TABLE IF NOT EXISTS tallies") == []
    rows(node, "INSERT INTO tallies VALUE {'n': 1} AT 'c'")
    once = {"Idempotency-Key": "count-1"}
    statement = "UPDATE tallies BY id SET n = n + 1 RETURNING id, n"
    assert ask(node, statement, headers=once).json["rows"] == [{"id": "c", "n": 2}]
    again = ask(node, statement, headers=once)
    assert (again.status, again.slug) == (409, "already-committed")
    assert "committed this statement as block" in again.json["detail"]
    assert rows(node, "SELECT n FROM tallies") == [{"n": 2}]
    # A field may have the name of the clause.
    field = "UPDATE tallies SET returning = 1"
    first = ask(node, field, headers={"Idempotency-Key": "count-2"})
    assert ask(node, field, headers={"Idempotency-Key": "count-2"}).json == first.json
    assert first.json["rows"] == [{"documentId": "c"}]


def test_tables_may_be_created_and_dropped_by_others_meanwhile(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = Statements._run

    async def overtaken(self: Statements, *given: Any) -> Any:
        found = await run(self, *given)
        monkeypatch.setattr(Statements, "_run", run)
        await asyncio.to_thread(rows, node, given[-1].statement)
        return found

    for statement in ("CREATE TABLE IF NOT EXISTS raced", "DROP TABLE IF EXISTS raced"):
        monkeypatch.setattr(Statements, "_run", overtaken)
        assert rows(node, statement) == []
    rows(node, "CREATE TABLE raced")
    monkeypatch.setattr(Statements, "_run", overtaken)
    assert ask(node, "DROP TABLE raced").slug == ask(node, "DROP TABLE raced").slug == "query-invalid"


def test_histories_tell_erased_revisions_from_deletions(node: ServedNode) -> None:
    rows(node, "CREATE TABLE letters")
    rows(node, "INSERT INTO letters VALUE {'to': 'Ada'} AT 'a'")
    rows(node, "DELETE FROM letters")
    erasure = {"table": "letters", "key": "a", "versions": [0], "reason": "asked for"}
    seq = node.ask("POST", "/v1/ledgers/shop/erasures", erasure).json["seq"]
    found = rows(node, "SELECT h.metadata.version AS v, h.data, h.erased FROM history(letters) AS h")
    assert found == [{"v": 0, "erased": seq}, {"v": 1}]


def test_the_past_can_be_read(node: ServedNode) -> None:
    (made,) = rows(node, "CREATE TABLE trips")
    first = ask(node, "INSERT INTO trips VALUE {'km': 1} AT 'a'").json["read_seq"]
    rows(node, "UPDATE trips SET km = 2")
    rows(node, "INSERT INTO trips VALUE {'km': 7} AT 'b'")
    rows(node, "DELETE FROM trips BY id WHERE id = 'a'")
    assert rows(node, "SELECT VALUE km FROM trips AS OF SEQ ?", first) == [1]
    then = rows(
        node,
        "SELECT now.km AS now, old.km AS old FROM trips AS OF SEQ ? AS old LEFT JOIN trips AS now ON TRUE",
        first,
    )
    assert then == [{"now": 7, "old": 1}]
    history = rows(
        node, "SELECT h.metadata.version AS v, h.data.km FROM history(trips) AS h BY id WHERE id = 'a'"
    )
    assert history == [{"v": 0, "km": 1}, {"v": 1, "km": 2}, {"v": 2}]
    versions = "SELECT VALUE metadata.version FROM history(trips) BY id WHERE id = 'a'"
    assert rows(node, f"{versions} ORDER BY metadata.version LIMIT 2") == [0, 1]
    early = rows(node, "SELECT VALUE data.km FROM history(trips, 0, ?)", first)
    assert early == [1]
    (committed,) = rows(node, "SELECT * FROM _ql_committed_trips WHERE data.km = 7")
    document = node.ask("GET", "/v1/ledgers/shop/tables/trips/documents/b").json
    assert committed["metadata"] == {
        "id": "b",
        "version": 0,
        "txTime": document["at"],
        "txId": document["tx"],
        "principal": "anonymous",
    }
    assert committed["blockAddress"]["sequenceNo"] == document["seq"]
    # The block has no other revision, so that its hash is the root of them all.
    header = node.ask("GET", f"/v1/ledgers/shop/blocks/{document['seq']}").json["header"]
    assert committed["hash"] == header["revision_root"]
    at = rows(node, "SELECT VALUE metadata.txTime FROM _ql_committed_trips")[0]
    assert rows(node, "SELECT VALUE km FROM trips AS OF TIME ?", at) == [2, 7]
    assert ask(node, "SELECT * FROM trips AS OF TIME '2999-01-01'").slug == "as-of-in-future"
    rows(node, "DROP TABLE trips")
    assert ask(node, "SELECT * FROM trips").slug == "query-invalid"
    assert len(rows(node, "SELECT * FROM history('ID')".replace("ID", made["tableId"]))) == 4
    tables = "SELECT tableId, status FROM information_schema.user_tables WHERE name = 'trips'"
    assert rows(node, tables) == [{"tableId": made["tableId"], "status": "INACTIVE"}]
    assert ask(node, 'UNDROP TABLE "trips@1"').slug == "table-unknown"
    assert rows(node, f'UNDROP TABLE "{made["tableId"]}"') == [made]
    assert rows(node, "SELECT VALUE km FROM trips") == [7]
    rows(node, "DROP TABLE trips")
    assert rows(node, "UNDROP TABLE trips") == [made]
    assert "was not dropped" in ask(node, "UNDROP TABLE trips").json["detail"]
    assert "there is no table 'none'" in ask(node, "UNDROP TABLE none").json["detail"]


def test_as_of_a_name_means_the_table_that_had_it_then(node: ServedNode) -> None:
    created = size(node)
    (made,) = rows(node, "CREATE TABLE lent")
    first = ask(node, "INSERT INTO lent VALUE {'n': 1} AT 'a'").json["read_seq"]
    rows(node, "DROP TABLE lent")
    past, history = "SELECT VALUE n FROM lent AS OF SEQ ?", "SELECT VALUE data.n FROM history(lent, 0, ?)"
    for statement in (past, history):
        assert rows(node, statement, first) == [1]
    for statement in ("SELECT * FROM lent", "SELECT * FROM _ql_committed_lent", "UPDATE lent SET n = 2"):
        assert "there is no table 'lent'" in ask(node, statement).json["detail"]
    assert ask(node, "SELECT * FROM lent AS OF SEQ ?", size(node) - 1).slug == "table-dropped"
    assert "did you mean lent?" in ask(node, "SELECT * FROM lend AS OF SEQ 1").json["detail"]
    rows(node, "CREATE TABLE lent")
    second = ask(node, "INSERT INTO lent VALUE {'n': 2} AT 'a'").json["read_seq"]
    assert rows(node, past, first) == [1]
    # The history of a name is that of one table, in any range.
    assert [rows(node, history, seq) for seq in (created - 1, first, second)] == [[], [], [2]]
    by_id = history.replace("lent", f"'{made['tableId']}'")
    assert [rows(node, by_id, seq) for seq in (created - 1, first, second)] == [[], [1], [1]]
    assert ask(node, "SELECT * FROM history('lent@1', 0, ?)", second).slug == "table-unknown"


def test_a_unique_index_is_made_or_refused(node: ServedNode) -> None:
    rows(node, "CREATE TABLE ibans")
    for key in "ab":
        rows(node, f"INSERT INTO ibans VALUE {{'iban': 'CH1'}} AT '{key}'")
    refused = ask(node, "CREATE UNIQUE INDEX ON ibans (iban)")
    assert refused.slug == "unique-violation"
    assert "'a' and 'b'" in refused.json["detail"]
    rows(node, "DELETE FROM ibans BY id WHERE id = 'b'")
    rows(node, "CREATE UNIQUE INDEX ON ibans (iban)")
    assert ask(node, "INSERT INTO ibans VALUE {'iban': 'CH1'}").slug == "unique-violation"


def test_a_unique_index_replaces_one_that_has_failed(node: ServedNode) -> None:
    rows(node, "CREATE TABLE mails")
    for key in "ab":
        rows(node, f"INSERT INTO mails VALUE {{'mail': 'x'}} AT '{key}'")
    path = "/v1/ledgers/shop/tables/mails/indexes"
    with pytest.MonkeyPatch.context() as patch:  # As if the leader was lost during the wait.
        patch.setattr("node.service.index_builds.IndexBuild.restricts_writes", False)
        node.ask("POST", path, {"name": "by_mail", "fields": ["mail"], "unique": True})
    eventually(lambda: node.ask("GET", path).json["indexes"][0]["state"] == "failed", "the index has failed")
    rows(node, "DELETE FROM mails BY id WHERE id = 'b'")
    rows(node, "CREATE UNIQUE INDEX ON mails (mail)")
    assert [each["state"] for each in node.ask("GET", path).json["indexes"]] == ["ready"]


def test_columns_are_listed_in_declared_order(node: ServedNode) -> None:
    names = [f"f{number}" for number in range(20, 0, -1)]
    rows(node, f"CREATE TABLE wide ({', '.join(f'{each} INT' for each in names)})")
    before = size(node) - 1
    rows(node, "CREATE TABLE wide2 (price DECIMAL(9, 2) NOT NULL)")
    listed = "SELECT VALUE column_name FROM information_schema.columns {} WHERE table_name LIKE 'wide%'"
    assert rows(node, listed.format("")) == [*names, "price"]
    assert rows(node, listed.format("AS OF SEQ ?"), before) == names
    (price,) = rows(node, "SELECT * FROM information_schema.columns WHERE table_name = 'wide2'")
    expected = {"ordinal_position": 1, "data_type": "numeric", "numeric_scale": 2, "is_nullable": "NO"}
    assert expected.items() <= price.items()
    rows(node, "DROP TABLE wide")
    assert rows(node, listed.format("")) == ["price"]


def test_a_recursive_query_reads_the_past_and_feeds_a_write(node: ServedNode) -> None:
    rows(node, "CREATE TABLE lot (id STRING, parent STRING)")
    rows(node, "CREATE INDEX ON lot (parent)")
    rows(node, "INSERT INTO lot (id, parent) VALUES ('b', 'a'), ('c', 'b'), ('y', 'x')")
    before = size(node) - 1
    trace = "WITH RECURSIVE t (id) AS (SELECT 'a' UNION SELECT l.id FROM lot {} l JOIN t ON l.parent = t.id) "
    assert len(rows(node, trace.format("") + "DELETE FROM lot WHERE id IN (SELECT t.id FROM t)")) == 2  # noqa: S608
    query = trace + "SELECT VALUE id FROM t"  # noqa: S608
    assert rows(node, query.format("")) == ["a"]
    assert rows(node, query.format("AS OF SEQ ? AS"), before) == ["a", "b", "c"]


def test_indexes_are_made_and_dropped(node: ServedNode) -> None:
    rows(node, "CREATE TABLE plates")
    rows(node, "CREATE UNIQUE INDEX ON plates (canton, number.last)")
    rows(node, "INSERT INTO plates VALUE {'canton': 'ZH', 'number': {'last': 4}}")
    again = ask(node, "INSERT INTO plates VALUE {'canton': 'ZH', 'number': {'last': 4}}")
    assert again.slug == "unique-violation"
    path = "/v1/ledgers/shop/tables/plates/indexes"
    (index,) = node.ask("GET", path).json["indexes"]
    assert (index["name"], index["fields"]) == ("by_canton_number_last", ["canton", "number.last"])
    described = (
        "SELECT VALUE i FROM information_schema.user_tables AS t, t.indexes AS i WHERE t.name = 'plates'"
    )
    assert rows(node, described) == [
        {"indexId": "by_canton_number_last", "expr": "[canton, number.last]", "status": "ONLINE"}
    ]
    committed = "SELECT VALUE metadata.version FROM _ql_committed_plates WHERE data.canton = 'ZH'"
    (step,) = rows(node, f"EXPLAIN {committed}")
    assert "USING INDEX by_canton_number_last (canton=?)" in step["step"]
    assert rows(node, committed) == [0]
    rows(node, "DROP INDEX by_canton_number_last ON plates")
    assert node.ask("GET", path).json["indexes"] == []
    assert ask(node, "DROP INDEX by_canton_number_last ON plates").slug == "index-unknown"


def test_a_transaction_has_its_statements(node: ServedNode) -> None:
    rows(node, "CREATE TABLE accounts")
    rows(node, "INSERT INTO accounts (owner, cents) VALUES ('a', 5), ('b', 0)")
    session = node.ask("POST", "/v1/ledgers/shop/sessions").json["session"]
    path = f"/v1/ledgers/shop/sessions/{session}"

    def run(statement: str) -> Any:
        return node.ask("POST", f"{path}/query", {"statement": statement}).json

    assert len(run("UPDATE accounts SET cents = cents - 5 WHERE owner = 'a'")["rows"]) == 1
    assert len(run("UPDATE accounts SET cents = cents + 5 WHERE owner = 'b'")["rows"]) == 1
    assert run("SELECT VALUE cents FROM accounts ORDER BY owner")["rows"] == [0, 5]
    assert rows(node, "SELECT VALUE cents FROM accounts ORDER BY owner") == [5, 0]
    assert "send it alone" in run("CREATE PROVABLE INDEX ON accounts (owner)")["detail"]
    assert node.ask("POST", f"{path}/commit").status == 200
    assert rows(node, "SELECT VALUE cents FROM accounts ORDER BY owner") == [0, 5]


def test_writing_needs_the_role(tmp_path: Path) -> None:
    guarded = Guarded(tmp_path, {"access_control": True})
    guarded.start()
    try:
        for path in ("", "/tables/cars", "/tables/closed"):
            assert guarded.send(guarded.admin, "PUT", f"/v1/ledgers/shop{path}").status == 201
        tokens = {}
        for role in ("reader", "writer"):
            tokens[role] = guarded.token(role)
            granted = f"/v1/access/grants/{role}/{role}?ledger=shop&table=cars"
            assert guarded.send(guarded.admin, "PUT", granted).status == 201

        def run(role: str, statement: str) -> Answer:
            body = b'{"statement":"%b"}' % statement.encode()
            return guarded.send(tokens[role], "POST", "/v1/ledgers/shop/query", body)

        assert run("writer", "INSERT INTO cars VALUE {'n': 1}").status == 200
        assert "not read it" in run("writer", "UPDATE cars SET n = 2").json["detail"]
        assert "not write it" in run("reader", "UPDATE cars SET n = 2").json["detail"]
        assert run("writer", "CREATE TABLE boats").slug == "forbidden"
        for unknown in ("closed", "nothing"):
            found = run("writer", "INSERT INTO NAME VALUE {}".replace("NAME", unknown)).json["detail"]
            assert f"there is no table '{unknown}'" in found
            for statement in ("SELECT * FROM history(NAME)", "SELECT * FROM history('NAME@2')"):
                refused = run("reader", statement.replace("NAME", unknown))
                assert (refused.slug, "no table" in refused.json["detail"]) == ("query-invalid", True)
        tables = run("reader", "SELECT VALUE name FROM information_schema.user_tables")
        assert tables.json["rows"] == ["cars"]
        tokens["admin"] = guarded.admin
        for table in ("cars", "closed"):
            assert run("admin", f"ALTER TABLE {table} ADD n INT").status == 200
        columns = "SELECT VALUE table_name FROM information_schema.columns"
        assert [run(each, columns).json["rows"] for each in ("reader", "admin")] == [
            ["cars"],
            ["cars", "closed"],
        ]
    finally:
        guarded.stop()


def test_a_statement_gives_up_when_others_never_stop(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows(node, "CREATE TABLE busy")
    rows(node, "INSERT INTO busy VALUE {'n': 0} AT 'b'")
    monkeypatch.setattr(limits, "STATEMENT_RUNS_MAX", 1)
    monkeypatch.setattr(limits, "QUERY_SLOT_TIMEOUT_S", 300.0)
    with ThreadPoolExecutor(8) as clients:
        answers = list(clients.map(lambda _: ask(node, "UPDATE busy SET n = n + 1"), range(64)))
    refused = [answer for answer in answers if answer.status != 200]
    assert {answer.slug for answer in refused} <= {"condition-failed"}
    assert rows(node, "SELECT VALUE n FROM busy") == [len(answers) - len(refused)]
