"""The session protocol, as QLDB's drivers use it."""

from __future__ import annotations

import json
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from botocore.exceptions import ClientError

from consensus.errors import ReadFailed
from node import limits
from node.access.node_requests import NodeRequests
from node.api.edge.route import FORWARDED, FORWARDED_KEY
from node.ledger import sessions as ledger_sessions
from node.ledger import turns
from node.qldb import commands, reads
from node.qldb import sessions as qldb_sessions
from node.qldb.session_api import SessionCommands
from node.qldb.sessions import DriverSessions, Open, Session
from node.qldb.statements import QLDB_TURN_WAIT_S_MAX
from node.query import qldb_blocks
from stele.format.api_token import key_id_of
from stele.format.times import format_time
from stele.qldb.commit_digest import add_statement
from stele.qldb.ids import id_bytes
from stele.qldb.ion import read_binary, read_text, write_text
from stele.qldb.ion_hash import ion_hash
from stele.qldb.tree import dot
from tests.node.guarded import Guarded
from tests.node.qldb.driver import Driver, client
from tests.node.served import ServedNode
from tests.qldb.samples import CASES
from tests.vectors import load
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path_factory.mktemp("node")).start()
    assert served.ask("PUT", "/v1/ledgers/cars").status == 201
    yield served
    served.stop()


@pytest.fixture
def driver(node: ServedNode) -> Driver:
    return Driver(node.url, "cars")


def failure(error: pytest.ExceptionInfo[ClientError]) -> tuple[str, int]:
    answer = error.value.response
    return answer["Error"]["Code"], answer["ResponseMetadata"]["HTTPStatusCode"]


@pytest.mark.parametrize("published", [False, True])
def test_every_ion_value_comes_back(driver: Driver, published: bool) -> None:
    values = load("qldb-vectors")["ion_hash"] if published else CASES
    table = "Published" if published else "Samples"
    driver.run(f"CREATE TABLE {table}")
    texts = [case["ion"] for case in values if "ion" in case and len(case["ion"]) < 200]
    documents = [f"{{place: {place}, found: {text}}}" for place, text in enumerate(texts)]
    written = driver.run(f"INSERT INTO {table} ?", f"[{','.join(documents)}]")
    assert len({row["documentId"] for row in written}) == len(texts)
    rows = driver.run(f"SELECT * FROM {table}")  # noqa: S608
    found = {row["place"]: row["found"] for row in rows}
    for place, text in enumerate(texts):
        assert ion_hash(found[place]) == ion_hash(read_text(text)), text


def test_rare_values_are_exact(node: ServedNode, driver: Driver) -> None:
    texts = [
        "9999-12-31T23:59:59-12:00",
        "0001-01-01T00:00+12:00",
        "12345d-6180",
        "0d-7000",
        "1d6144",
        f"1{'0' * 36}.",
        f"{'9' * 4300}.",
        "{v:$ion_symbol_table::{a:2016T}}",
    ]
    driver.run("CREATE TABLE Rare")
    for text in texts:
        expected = ion_hash(read_text(text))
        for found in (driver.run(f"`{text}`"), driver.run("?", text)):
            assert [ion_hash(each) for each in found] == [expected], text
        driver.run(f"INSERT INTO Rare `{{v:{text}}}`")
    path = "/v1/ledgers/cars/tables/Rare/documents/late"
    assert node.ask("PUT", path, {"v": texts[0], "$ion": {"v": "timestamp"}}).status == 201
    for found in (
        driver.run("SELECT VALUE v FROM Rare"),
        driver.run("SELECT VALUE data.v FROM history(Rare)"),
    ):
        assert sorted(map(ion_hash, found)) == sorted(
            ion_hash(read_text(each)) for each in [*texts, texts[0]]
        )


def test_a_value_that_no_row_can_have_is_refused_by_name(driver: Driver) -> None:
    long = f"`1d{'9' * 9}`"
    for value, reason in ((f"{long} * {long}", "exponent"), ("`[$ion_1_0]`[0]", "only inside another one")):
        with pytest.raises(ClientError, match=f"a row cannot be represented in Ion: .*{reason}"):
            driver.run(value)


def test_nan_has_the_bits_that_drivers_hash(driver: Driver) -> None:
    driver.run("CREATE TABLE Readings")
    driver.run("INSERT INTO Readings ?", "{a: nan, b: [x::nan]}")
    (row,) = driver.run("SELECT * FROM Readings")
    (revision,) = driver.run("SELECT * FROM history(Readings)")
    for found in (row["a"], row["b"][0], revision["data"]["a"]):
        assert struct.pack(">d", found).hex() == "7ff8000000000000"


def test_money_is_exact_and_other_clients_see_numbers(node: ServedNode, driver: Driver) -> None:
    driver.run("CREATE TABLE Accounts")
    ((_, key),) = driver.run("INSERT INTO Accounts VALUE {'owner': 'Ann', 'balance': 100.10}")[0].items()
    driver.run("UPDATE Accounts AS a SET a.balance = a.balance - ? WHERE a.owner = 'Ann'", "0.10")
    (row,) = driver.run("SELECT VALUE a.balance FROM Accounts AS a BY id WHERE id = ?", f'"{key}"')
    assert write_text(row) == "100.00"
    answer = node.ask("GET", f"/v1/ledgers/cars/tables/Accounts/documents/{key}")
    assert (answer.json["data"]["balance"], answer.json["version"]) == (100, 1)


def test_answers_come_in_pages(driver: Driver) -> None:
    driver.run("CREATE TABLE Many")
    driver.run("INSERT INTO Many ?", "[" + ",".join(f"{{n: {n}}}" for n in range(450)) + "]")
    assert [row["n"] for row in driver.run("SELECT * FROM Many")] == list(range(450))


def test_a_conflict_makes_the_driver_begin_again(node: ServedNode, driver: Driver) -> None:
    driver.run("CREATE TABLE Counters")
    driver.run("INSERT INTO Counters ?", "{n: 0}")
    other = Driver(node.url, "cars")
    one, two = driver.begin(), other.begin()
    for each in (one, two):
        assert each.execute("SELECT VALUE n FROM Counters") == [0]
        each.execute("UPDATE Counters SET n = n + 1")
    one.commit()
    with pytest.raises(ClientError) as error:
        two.commit()
    assert failure(error) == ("OccConflictException", 400)
    assert other.run("SELECT VALUE n FROM Counters") == [1]  # The session goes on.


def test_a_driver_that_disconnects_leaves_the_queue(
    node: ServedNode, driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("TURN_S_MAX", "CONTENDED_S"):
        monkeypatch.setattr(turns, name, 300.0)
    driver.run("CREATE TABLE Busy")
    driver.run("INSERT INTO Busy {'n': 0}")
    update, other = "UPDATE Busy SET n = n + 1", Driver(node.url, "cars")
    overtaken = driver.begin()
    overtaken.execute(update)
    other.run(update)
    with pytest.raises(ClientError, match="OccConflictException"):
        overtaken.commit()
    holder = driver.begin()
    holder.execute(update)

    asked = {"TransactionId": other.begin().id, "Statement": update}
    body = json.dumps({"SessionToken": other.token, "ExecuteStatement": asked})
    headers = {"X-Amz-Target": "QLDBSession.SendCommand", "Content-Type": "application/x-amz-json-1.0"}
    with patch.object(turns.Turns, "take", autospec=True, side_effect=turns.Turns.take) as take:
        with closing(HTTPConnection("127.0.0.1", node.port)) as connection:
            connection.request("POST", "/", body, headers)
            eventually(lambda: take.called, "the second driver queues")
        node.until_idle()
    assert take.call_args.args[1].waited_s < QLDB_TURN_WAIT_S_MAX / 2
    assert take.call_args.args[3] == QLDB_TURN_WAIT_S_MAX
    holder.commit()


def test_what_was_read_must_still_hold_even_if_nothing_is_written(node: ServedNode, driver: Driver) -> None:
    driver.run("CREATE TABLE Read")
    driver.run("CREATE INDEX ON Read (n)")
    driver.run("INSERT INTO Read ?", "[{n: 1}, {n: 2}]")
    other = Driver(node.url, "cars")
    tables = "SELECT * FROM information_schema.user_tables"
    cases = (
        ("SELECT * FROM Read WHERE n = 1", "UPDATE Read SET a = 1 WHERE n = 1", True),
        ("SELECT * FROM Read WHERE n = 1", "UPDATE Read SET a = 1 WHERE n = 2", False),
        ("SELECT * FROM Read", "INSERT INTO Read {'n': 3}", True),
        (tables, "INSERT INTO Read {'n': 4}", False),
        (tables, "CREATE TABLE ReadToo", True),
        (tables, "CREATE INDEX ON ReadToo (n)", True),
    )
    for read, change, conflicts in cases:
        transaction = driver.begin()
        transaction.execute(read)
        other.run(change)
        if conflicts:
            with pytest.raises(ClientError, match="OccConflictException"):
                transaction.commit()
        else:
            transaction.commit()


def test_a_program_makes_the_tables_that_it_lacks(driver: Driver) -> None:
    transaction = driver.begin()
    assert transaction.execute("SELECT * FROM information_schema.user_tables WHERE name = 'Lacking'") == []
    transaction.execute("CREATE TABLE Lacking")
    transaction.commit()
    assert driver.run("SELECT * FROM Lacking") == []


def test_a_table_is_used_in_the_transaction_that_creates_it(driver: Driver) -> None:
    transaction = driver.begin()
    ((_, table_id),) = transaction.execute("CREATE TABLE New")[0].items()
    assert transaction.execute("CREATE INDEX ON New (n)") == [{"tableId": table_id}]
    assert transaction.execute("SELECT * FROM New") == []
    transaction.execute("INSERT INTO New ?", "[{n: 1}, {n: 2}]")
    transaction.execute("UPDATE New SET n = 3 WHERE n = 2")
    assert transaction.execute("SELECT VALUE n FROM New") == [1, 3]
    transaction.commit()
    assert driver.run("SELECT VALUE n FROM New WHERE n = 3") == [3]
    (revision,) = driver.run("SELECT * FROM _ql_committed_New WHERE data.n = 1")
    assert revision["metadata"]["version"] == 0


def test_nothing_is_written_unless_both_have_hashed_the_same(driver: Driver) -> None:
    driver.run("CREATE TABLE Lost")
    transaction = driver.begin()
    transaction.execute("INSERT INTO Lost ?", "{n: 1}")
    transaction.digest = bytes(32)
    with pytest.raises(ClientError, match="Digests don't match") as error:
        transaction.commit()
    assert failure(error) == ("BadRequestException", 400)
    assert driver.run("SELECT * FROM Lost") == []


def test_a_commit_without_an_answer_is_settled(driver: Driver) -> None:
    driver.run("CREATE TABLE Settled")
    transaction, aborted = driver.begin(), None
    transaction.execute("INSERT INTO Settled ?", "{n: 1}")
    transaction.commit()
    transaction.commit()  # As after an answer that was lost.
    aborted = driver.begin()
    aborted.execute("INSERT INTO Settled ?", "{n: 2}")
    driver.send("EndSession")
    transaction.commit()  # As to another leader, which does not know the session.
    with pytest.raises(ClientError) as error:
        aborted.commit()
    assert failure(error) == ("InvalidSessionException", 400)


def test_a_commit_is_settled_by_a_leader_that_has_lost_its_majority_for_a_moment(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    driver.run("CREATE TABLE Moment")
    outcome = SessionCommands._outcome
    lost: list[Any] = []

    async def lose_the_first(*arguments: Any) -> Any:
        found = await outcome(*arguments)
        if not lost:
            lost.append(found)
            raise ReadFailed("leadership was not confirmed")
        return found

    monkeypatch.setattr(SessionCommands, "_outcome", lose_the_first)
    driver.run("INSERT INTO Moment ?", "{n: 1}")
    assert (len(lost), driver.run("SELECT VALUE n FROM Moment")) == (1, [1])


def test_errors_have_the_names_that_drivers_know(node: ServedNode, driver: Driver) -> None:
    driver.send("AbortTransaction")  # Without one, it succeeds.
    transaction = driver.begin()
    with pytest.raises(ClientError, match="already open"):
        driver.begin()
    with pytest.raises(ClientError) as error:
        transaction.execute("SELEC * FROM Nothing")
    assert failure(error) == ("BadRequestException", 400)
    transaction.execute("SELECT VALUE 1 FROM <<1>>")  # The transaction is still open.
    transaction.commit()
    with pytest.raises(ClientError) as error:
        transaction.execute("SELECT VALUE 1 FROM <<1>>")
    assert failure(error) == ("BadRequestException", 400)
    with pytest.raises(ClientError, match="does not exist") as error:
        Driver(node.url, "boats")
    assert failure(error) == ("BadRequestException", 400)
    driver.token = driver.token[:-8] + "AAAAAAA="
    with pytest.raises(ClientError) as error:
        driver.begin()
    assert failure(error) == ("InvalidSessionException", 400)


def test_sessions_without_a_transaction_make_way(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    assert node.ask("PUT", "/v1/ledgers/busy").status == 201
    monkeypatch.setattr(qldb_sessions, "QLDB_SESSIONS_MAX", 2)
    first, idle = Driver(node.url, "busy"), Driver(node.url, "busy")
    transaction = first.begin()
    second = Driver(node.url, "busy")
    with pytest.raises(ClientError) as error:
        idle.begin()
    assert failure(error) == ("InvalidSessionException", 400)  # Drivers replace the session.
    second.begin()
    with pytest.raises(ClientError) as error:
        Driver(node.url, "busy")
    assert failure(error) == ("LimitExceededException", 503)
    transaction.commit()


def test_large_values_are_converted_by_another_process(
    node: ServedNode, driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That takes seconds, in which the node would serve nobody."""
    driver.run("CREATE TABLE Large")

    def never(*_: object) -> bytes:
        raise AssertionError("converted on the event loop")

    text = "x" * limits.QLDB_CONVERTED_AT_ONCE_SIZE_BYTES_MAX
    with monkeypatch.context() as patched:
        patched.setattr(qldb_blocks, "statement_digest", never)
        assert len(driver.run("INSERT INTO Large ?", f'{{text: "{text}"}}')) == 1
    path = "/v1/ledgers/cars/tables/Large/documents/plain"  # Its hash is not in the journal.
    assert node.ask("PUT", path, {"text": text}).status == 201
    for name in ("from_json", "with_documents"):
        monkeypatch.setattr(qldb_blocks, name, never)
    committed = driver.run("SELECT * FROM _ql_committed_Large")
    assert driver.run("SELECT * FROM history(Large)") == committed
    for revision in committed:
        assert revision["data"]["text"] == text
        assert revision["hash"] == dot(ion_hash(revision["metadata"]), ion_hash(revision["data"]))
    qldb: Any = client("qldb", node.url)
    (written,) = [each for each in committed if each["metadata"]["id"] != "plain"]
    asked = {"Name": "cars", "BlockAddress": {"IonText": write_text(written["blockAddress"])}}
    (revision,) = read_text(qldb.get_block(**asked)["Block"]["IonText"])["revisions"]
    found = qldb.get_revision(DocumentId=written["metadata"]["id"], **asked)["Revision"]
    assert ion_hash(read_text(found["IonText"])) == ion_hash(revision) == ion_hash(written)


def test_parameters_may_be_ion_text(driver: Driver) -> None:
    transaction = driver.begin()
    statement, value = "SELECT VALUE ? FROM <<1>>", "{n: 1.0}"
    transaction.digest = add_statement(transaction.digest, statement, [read_text(value)])
    asked = {"TransactionId": transaction.id, "Statement": statement, "Parameters": [{"IonText": value}]}
    (row,) = driver.send("ExecuteStatement", **asked)["FirstPage"]["Values"]
    assert write_text(read_binary(row["IonBinary"])) == "{n:1.0}"
    transaction.commit()


def test_a_transaction_of_many_documents_has_its_block(driver: Driver) -> None:
    """Its block is converted by another process."""
    driver.run("CREATE TABLE Wide")
    count = 1 + limits.QLDB_CONVERTED_AT_ONCE_SIZE_BYTES_MAX // 400
    driver.run("INSERT INTO Wide ?", "[" + ",".join(f"{{n: {n}}}" for n in range(count)) + "]")
    revisions = driver.run("SELECT * FROM _ql_committed_Wide")
    assert len(revisions) == count
    for each in revisions:
        assert each["hash"] == dot(ion_hash(each["metadata"]), ion_hash(each["data"]))


def test_the_statements_of_a_transaction_are_bounded(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "TRANSACTION_SIZE_BYTES_MAX", 40)
    transaction, statement = driver.begin(), "SELECT VALUE 1 FROM <<1>>"
    transaction.execute(statement)
    with pytest.raises(ClientError, match="may have 40 bytes of documents and statements"):
        transaction.execute(statement)
    driver.send("AbortTransaction")


def test_the_statements_of_all_transactions_are_bounded(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Beyond the limit, the largest transaction is ended."""
    monkeypatch.setattr(ledger_sessions, "SESSIONS_SIZE_BYTES_MAX", 4_000)
    largest, *others = [Driver(node.url, "cars").begin() for _ in range(3)]
    largest.execute("SELECT VALUE 1 FROM <<1>> AS " + "x" * 2_000)
    for transaction in others:
        transaction.execute("SELECT VALUE 1 FROM <<1>> AS " + "x" * 1_500)
    with pytest.raises(ClientError) as error:
        largest.commit()
    assert failure(error) == ("CapacityExceededException", 503)  # Drivers run it again.


def test_an_expired_transaction_keeps_no_statements(
    node: ServedNode, driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Programs that are killed leave their sessions open for a quarter of an hour."""
    made: list[Open] = []
    begin = DriverSessions.begin

    def begun(sessions: DriverSessions, session: Session, tx: bytes) -> Open:
        made.append(begin(sessions, session, tx))
        return made[-1]

    monkeypatch.setattr(DriverSessions, "begin", begun)
    driver.begin().execute("SELECT VALUE 1 FROM <<1>>")
    assert len(made[0].statements) == 1
    monkeypatch.setattr(Open, "is_expired", lambda _: True)
    Driver(node.url, "cars")
    assert made[0].statements == []


def test_history_has_the_revisions_of_one_table_in_any_range(driver: Driver) -> None:
    ((_, table_id),) = driver.run("CREATE TABLE Again")[0].items()
    driver.run("INSERT INTO Again ?", "{n: 1}")
    before = format_time(time.time_ns() // 1_000)
    driver.run("DROP TABLE Again")
    driver.run("CREATE TABLE Again")
    driver.run("INSERT INTO Again ?", "{n: 2}")
    for source, found in (("Again", []), (f"'{table_id}'", [1])):
        statement = f"SELECT VALUE data.n FROM history({source}, `2020T`, `{before}`)"  # noqa: S608
        assert driver.run(statement) == found


def test_history_at_a_tx_time_has_its_revision(driver: Driver) -> None:
    driver.run("CREATE TABLE Timed")
    driver.run("INSERT INTO Timed ?", "{n: 0}")
    for number in range(1, 5):
        driver.run("UPDATE Timed SET n = ?", str(number))
    for revision in driver.run("SELECT * FROM history(Timed)"):
        at = write_text(revision["metadata"]["txTime"])
        assert driver.run(f"SELECT * FROM history(Timed, `{at}`, `{at}`)") == [revision]  # noqa: S608


def test_revisions_and_tables_have_the_form_of_qldb(node: ServedNode, driver: Driver) -> None:
    ((_, table_id),) = driver.run("CREATE TABLE Shown")[0].items()
    driver.run("CREATE INDEX ON Shown (n)")
    driver.run("INSERT INTO Shown ?", "{n: 1.0}")
    driver.run("UPDATE Shown SET n = `2016T`")
    ((table),) = driver.run("SELECT * FROM information_schema.user_tables WHERE name = 'Shown'")
    ((index),) = table["indexes"]
    assert (index["expr"], index["status"], len(index["indexId"])) == ("[n]", "ONLINE", 22)
    assert (table["tableId"], table["status"]) == (table_id, "ACTIVE")
    for source in ("history(Shown)", f"history('{table_id}')"):
        revisions = driver.run(f"SELECT * FROM {source}")  # noqa: S608
        versions = [(each["metadata"]["version"], write_text(each["data"])) for each in revisions]
        assert versions == [(0, "{n:1.0}"), (1, "{n:2016T}")]
    assert driver.run("SELECT * FROM history(Shown, `2020T`, `2021T`)") == []
    with pytest.raises(ClientError, match="BadRequestException"):
        driver.run("SELECT * FROM Shown AS OF TIME '2021-01-01T00:00:00Z'")
    with pytest.raises(ClientError, match="the earlier moment first"):
        driver.run("SELECT * FROM history(Shown, `2021T`, `2020T`)")
    (revision,) = driver.run("SELECT * FROM _ql_committed_Shown WHERE data.n = `2016T`")
    block = node.ask("GET", f"/v1/ledgers/cars/blocks/{revision['blockAddress']['sequenceNo']}").json
    assert id_bytes(revision["metadata"]["txId"]).hex() == block["header"]["tx"]
    assert (
        json.loads(node.ask("GET", "/v1/ledgers/cars").body)["id"]
        == id_bytes(revision["blockAddress"]["strandId"]).hex()
    )


def test_a_history_is_in_order(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also where pages end within a document's revisions."""
    monkeypatch.setattr(reads, "QLDB_REVISIONS_AT_ONCE_MAX", 2)
    driver.run("CREATE TABLE Changing")
    driver.run("INSERT INTO Changing ?", "[{n: 0}, {n: 0}]")
    for _ in range(4):
        driver.run("UPDATE Changing SET n = n + 1")
    assert driver.run("SELECT VALUE data.n FROM history(Changing)") == [0, 1, 2, 3, 4] * 2


def test_no_page_is_fetched_after_a_revocation(tmp_path: Path) -> None:
    node = Guarded(tmp_path, {"access_control": True}).start()

    def connected(token: str) -> Driver:
        key = node.send(token, "GET", "/v1/access/aws-key").json
        return Driver(node.url, "cars", key_id=key["access_key_id"], secret=key["secret_access_key"])

    try:
        assert node.send(node.admin, "PUT", "/v1/ledgers/cars").status == 201
        admin = connected(node.admin)
        admin.run("CREATE TABLE Cars")
        admin.run("INSERT INTO Cars ?", "[" + ",".join(["{n: 1}"] * 450) + "]")
        for role, statement in (
            ("reader", "SELECT * FROM Cars"),
            ("reader", "SELECT * FROM history(Cars)"),
            ("writer", "UPDATE Cars SET n = 2"),
        ):
            name = f"was-{role}"
            driver = connected(node.token(name, "reader", "writer"))
            tx = driver.begin().id
            page = driver.send("ExecuteStatement", TransactionId=tx, Statement=statement)["FirstPage"]
            page = driver.send("FetchPage", TransactionId=tx, NextPageToken=page["NextPageToken"])["Page"]
            assert node.send(node.admin, "DELETE", f"/v1/access/grants/{name}/{role}").status < 300
            with pytest.raises(ClientError) as error:
                driver.send("FetchPage", TransactionId=tx, NextPageToken=page["NextPageToken"])
            assert failure(error) == ("AccessDeniedException", 403)
    finally:
        node.stop()


def test_credentials_are_those_of_the_cluster(tmp_path_factory: pytest.TempPathFactory) -> None:
    node = Guarded(tmp_path_factory.mktemp("guarded"), {"access_control": True}).start()
    try:
        assert node.send(node.admin, "PUT", "/v1/ledgers/cars").status == 201

        def credentials(token: str) -> dict[str, str]:
            key = node.send(token, "GET", "/v1/access/aws-key").json
            return {"key_id": key["access_key_id"], "secret": key["secret_access_key"]}

        def connected(token: str) -> Driver:
            return Driver(node.url, "cars", **credentials(token))

        admin = connected(node.admin)
        ((_, table_id),) = admin.run("CREATE TABLE Cars")[0].items()
        admin.run("CREATE TABLE Boats")
        table = f"arn:aws:qldb:eu-central-2:000000000000:ledger/cars/table/{table_id}"
        client("qldb", node.url, **credentials(node.admin)).tag_resource(ResourceArn=table, Tags={"a": "b"})
        sailor = client(
            "qldb", node.url, **credentials(node.token("sailor", "reader", ledger="cars", table="Boats"))
        )
        with pytest.raises(ClientError, match="is not found"):
            sailor.list_tags_for_resource(ResourceArn=table)
        admin.run("INSERT INTO Cars ?", "{n: 1}")
        reader = connected(node.token("reader", "reader"))
        assert reader.run("SELECT VALUE n FROM Cars") == [1]
        with pytest.raises(ClientError, match="you may read table"):
            reader.run("INSERT INTO Cars ?", "{n: 2}")
        (first,) = admin.run("SELECT * FROM _ql_committed_Cars")
        admin.run("UPDATE Cars SET n = 3")
        redact = f"EXEC REDACT_REVISION ?, '{table_id}', '{first['metadata']['id']}'"
        eraser = connected(node.token("eraser", "eraser", ledger="cars", table="Cars"))
        assert eraser.run(redact, write_text(first["blockAddress"]))[0]["version"] == 0
        with pytest.raises(ClientError) as error:
            connected(node.token("nobody"))
        assert failure(error) == ("AccessDeniedException", 403)
        with pytest.raises(ClientError) as error:
            Driver(node.url, "cars")
        assert failure(error) == ("UnrecognizedClientException", 403)
        key_id = node.send(node.admin, "GET", "/v1/access/aws-key").json["access_key_id"]
        with pytest.raises(ClientError) as error:
            Driver(node.url, "cars", key_id=key_id, secret="guessed")
        assert failure(error) == ("InvalidSignatureException", 403)
        # A follower forwards requests without their signature. It may not know yet that the key was revoked.
        revoked = node.token("admin")
        forwarded = {
            **NodeRequests(node.node.services.signing.log_key).headers("POST", "/", "admin"),
            FORWARDED: "n1",
            FORWARDED_KEY: key_id_of(revoked) or "",
            "X-Amz-Target": commands.TARGET,
        }
        asked = {"StartSession": {"LedgerName": "cars"}}
        assert node.ask("POST", "/", asked, forwarded).status == 200
        path = f"/v1/access/tokens/{key_id_of(revoked)}"
        assert node.send(node.admin, "DELETE", path).status == 200
        assert b"UnrecognizedClientException" in node.ask("POST", "/", asked, forwarded).body
        # Bodies may be large, so those of strangers are not read.
        with socket.create_connection(("127.0.0.1", node.port), timeout=60) as stranger:
            stranger.sendall(f"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: {8 << 20}\r\n\r\n{{".encode())
            assert b"UnrecognizedClientException" in stranger.recv(4096)
    finally:
        node.stop()


def test_a_redaction_leaves_the_hash(driver: Driver) -> None:
    ((_, table_id),) = driver.run("CREATE TABLE People")[0].items()
    ((_, key),) = driver.run("INSERT INTO People ?", '{name: "Ann", born: 1990T}')[0].items()
    (first,) = driver.run("SELECT * FROM _ql_committed_People")
    statement = f"EXEC REDACT_REVISION ?, '{table_id}', '{key}'"
    address = write_text(first["blockAddress"])
    with pytest.raises(ClientError, match="current revision"):
        driver.run(statement, address)
    driver.run("UPDATE People SET name = 'Eve'")
    with pytest.raises(ClientError, match="must be strings"):
        driver.run("EXEC REDACT_REVISION ?, ?, ?", address, "1", f'"{key}"')
    (row,) = driver.run("EXEC REDACT_REVISION ?, ?, ?", address, f'"{table_id}"', f'"{key}"')
    assert (row["documentId"], row["version"]) == (key, 0)
    driver.run("UPDATE People SET name = 'Joe'")
    second = driver.run("SELECT * FROM history(People)")[1]
    (row,) = driver.run(f"exec redact_revision `{write_text(second['blockAddress'])}`, '{table_id}', '{key}'")
    assert (row["documentId"], row["version"]) == (key, 1)
    revisions = {each["metadata"]["version"]: each for each in driver.run("SELECT * FROM history(People)")}
    redacted = revisions[0]
    assert "data" not in redacted
    assert redacted["hash"] == first["hash"] == dot(ion_hash(redacted["metadata"]), redacted["dataHash"])
    assert revisions[2]["data"]["name"] == "Joe"


def test_a_redaction_does_not_lose_the_writes_of_its_transaction(driver: Driver) -> None:
    ((_, table_id),) = driver.run("CREATE TABLE Patients")[0].items()
    driver.run("CREATE TABLE Redactions")
    ((_, key),) = driver.run("INSERT INTO Patients ?", '{name: "Ann"}')[0].items()
    (first,) = driver.run("SELECT * FROM _ql_committed_Patients")
    driver.run("UPDATE Patients SET name = 'Eve'")
    redact = f"EXEC REDACT_REVISION `{write_text(first['blockAddress'])}`, '{table_id}', '{key}'"
    search, note = "SELECT * FROM history(Patients)", "INSERT INTO Redactions {'n': 1}"

    def commit(*statements: str) -> None:
        transaction = driver.begin()
        for each in statements:
            transaction.execute(each)
        transaction.commit()

    with pytest.raises(ClientError, match="Nothing was changed"):
        commit(search, redact, note)
    assert all("data" in each for each in driver.run(search))
    commit(search, redact, redact)
    assert sum("data" in each for each in driver.run(search)) == 1
    commit(redact, note)  # As a driver's retry, after an attempt that has only erased.
    assert driver.run("SELECT VALUE n FROM Redactions") == [1]


def test_a_dropped_table_comes_back(driver: Driver) -> None:
    ((_, table_id),) = driver.run("CREATE TABLE Back")[0].items()
    driver.run("INSERT INTO Back ?", "{n: 1}")
    driver.run("DROP TABLE Back")
    with pytest.raises(ClientError, match="Back"):
        driver.run("SELECT * FROM Back")
    assert driver.run(f'UNDROP TABLE "{table_id}"')[0]["tableId"] == table_id
    assert driver.run("SELECT VALUE n FROM Back") == [1]
    driver.run("DROP TABLE Back")
    driver.run("CREATE TABLE Back")
    tables = driver.run("SELECT tableId, status FROM information_schema.user_tables WHERE name = 'Back'")
    assert sorted(each["status"] for each in tables) == ["ACTIVE", "INACTIVE"]
    assert table_id in [each["tableId"] for each in tables if each["status"] == "INACTIVE"]


def test_indexes_go_by_their_ids(driver: Driver) -> None:
    driver.run("CREATE TABLE Indexed")
    driver.run("CREATE INDEX ON Indexed (a_b)")
    driver.run('CREATE INDEX ON Indexed ("a b")')
    query = (
        "SELECT VALUE ix FROM information_schema.user_tables AS t, t.indexes AS ix WHERE t.name = 'Indexed'"
    )
    ids = {each["expr"]: each["indexId"] for each in driver.run(query)}
    statement = f'DROP INDEX "{ids["[a_b]"]}" ON Indexed WITH (purge = true)'
    driver.run(statement)
    assert [each["expr"] for each in driver.run(query)] == ['["a b"]']
    with pytest.raises(ClientError, match="No such index"):
        driver.run(statement)


def test_a_statement_knows_its_transaction(driver: Driver) -> None:
    transaction = driver.begin()
    assert transaction.execute("SELECT VALUE TXID() FROM <<1>>") == [transaction.id]
    transaction.commit()


def test_documents_and_structs_may_have_annotations(driver: Driver) -> None:
    driver.run("CREATE TABLE Marked")
    driver.run("INSERT INTO Marked ?", "kind::{a: part::{b: 1, b: 2}, n: 1}")
    assert write_text(driver.run("SELECT * FROM Marked WHERE n = 1")[0]) == "kind::{a:part::{b:1,b:2},n:1}"
    assert driver.run("SELECT VALUE a.b FROM Marked") == [2]
    driver.run("UPDATE Marked AS m SET m.n = 2")
    assert write_text(driver.run("SELECT * FROM Marked")[0]) == "kind::{a:part::{b:1,b:2},n:2}"


def test_no_stranger_is_served_while_access_control_is_turned_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a start, a node may apply the record only after the first request has come."""
    node = ServedNode(tmp_path).start()
    assert node.ask("PUT", "/v1/ledgers/cars").status == 201
    node.stop()
    node = ServedNode(tmp_path).start()
    services = node.node.services
    strong = services.reads.strong

    async def learn() -> None:
        await strong()
        services.registry.require()

    try:
        monkeypatch.setattr(services.reads, "strong", learn)
        with pytest.raises(ClientError) as error:
            client("qldb", node.url).get_digest(Name="cars")
        assert failure(error) == ("UnrecognizedClientException", 403)
    finally:
        node.stop()
