"""The log of reads: every way of reading contents leaves a line, and a read without its line is refused."""
# ruff: noqa: S608

import hashlib
import http.client
import itertools
import json
import os
import re
import shlex
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.access import read_log, read_notes
from node.api.v1.routes import ROUTES
from node.config import Config, ConfigInvalid, Peer
from node.qldb.routes import ROUTES as QLDB_ROUTES
from stele.client import BlockingClient
from stele.format.note import SigningKey
from stele.qldb.ion import read_text, write_text
from tests.node.guarded import Guarded
from tests.node.qldb.driver import Driver, client
from tests.node.served import ServedNode
from tests.ports import free_port
from tests.waiting import eventually

BASE = "/v1/ledgers/clinic"
PATIENTS = f"{BASE}/tables/patients/documents"
SECRET = "chickenpox"
_ids = map("r{}".format, itertools.count())


class Clinic:
    """Two nodes. Requests go to the follower, as the principal `doctor`."""

    def __init__(self, nodes):
        self.nodes = nodes
        leader_id = nodes[0].send(nodes[0].admin, "GET", "/v1/cluster").json["leader"]
        self.follower, self.leader = sorted(nodes, key=lambda each: each.config.node_id == leader_id)
        self.token = self.leader.token("doctor", "admin")
        self._seen = dict.fromkeys(each.config.read_log_file for each in nodes)

    def send(self, method, path, body=None, *, status=(200, 201), token=None, **headers):
        answer = self.follower.send(token or self.token, method, path, body, **headers)
        assert answer.status in status, answer.body
        return answer

    def lines(self):
        """The new lines of all nodes."""
        found = []
        for path, seen in self._seen.items():
            content = path.read_bytes()
            self._seen[path] = len(content)
            assert not any(each.encode() in content[seen:] for each in (SECRET, self.token))
            found += map(json.loads, content[seen:].splitlines())
        return found

    def logged(self, method, path, body=None, **options):
        """The lines of one request."""
        self.lines()
        request_id = next(_ids)
        self.send(method, path, body, **options, **{"X-Request-Id": request_id})
        lines = self.lines()
        assert all(each["request_id"] == request_id for each in lines)
        return lines

    def query(self, statement, *parameters, **options):
        body = {"statement": statement, "parameters": parameters}
        return self.logged("POST", f"{BASE}/query", body, **options)

    def session(self):
        return f"{BASE}/sessions/{self.send('POST', f'{BASE}/sessions').json['session']}"

    def stream(self, query, events):
        """Read events with revisions."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.follower.port, timeout=60)) as connection:
            connection.request(
                "GET", f"{BASE}/stream?{query}", None, {"Authorization": f"Bearer {self.token}"}
            )
            shown = (line for line in connection.getresponse() if b'"version"' in line)
            return b"".join(itertools.islice(shown, events))


@pytest.fixture(scope="module")
def clinic(tmp_path_factory):
    directory = tmp_path_factory.mktemp("clinic")
    ports = {name: (free_port(), free_port()) for name in ("n0", "n1")}
    peers = tuple(
        Peer.parse(f"{name},{name},127.0.0.1:{raft},http://127.0.0.1:{port}")
        for name, (port, raft) in ports.items()
    )
    common = {"peers": peers, "access_control": True, "read_log_tables": ("clinic/pat*", "clinic/visits")}
    nodes = [
        Guarded(
            directory,
            common
            | {"node_id": name, "data_dir": directory / name, "http_port": port, "raft_port": raft}
            | {"read_log_file": directory / f"{name}.jsonl"},
        )
        for name, (port, raft) in ports.items()
    ]
    for node in nodes:
        node.begin()
    for node in nodes:
        node.until_ready()
    made = Clinic(nodes)
    for path in ("", *(f"/tables/{each}" for each in ("patients", "visits", "rooms", "patents"))):
        made.send("PUT", BASE + path)
    puts = [
        {"op": "put", "table": table, "key": key, "data": {"illness": SECRET, "n": number}}
        for table in ("patients", "visits", "rooms")
        for number, key in enumerate(("p1", "p2"))
    ]
    made.seq = made.send("POST", f"{BASE}/transactions", {"operations": puts}).json["seq"]
    content = SECRET.encode()
    file = {"name": "scan.txt", "size_bytes": len(content), "sha256": hashlib.sha256(content).hexdigest()}
    made.file = made.send("POST", f"{PATIENTS}/p1/uploads", file).json["id"]
    made.send("PUT", f"{PATIENTS}/p1/uploads/{made.file}/0", content, status=(204,))
    made.send("POST", f"{PATIENTS}/p1/attachments", {"uploads": [made.file]})
    made.query("CREATE UNIQUE INDEX ON visits (n)")
    approver = SigningKey("ada", Ed25519PrivateKey.generate()).verifier_key()
    rules = [{"operation": "put", "required": 1, "approvers": [approver]}]
    made.send("PUT", f"{BASE}/tables/patents/approval-rules", {"rules": rules})
    wanted = {"op": "put", "table": "patents", "key": "p9", "data": {"illness": SECRET}}
    made.approval = made.send("POST", f"{BASE}/approvals", {"wanted": wanted}).json["id"]
    yield made
    for node in nodes:
        node.stop()


def read(lines):
    """By table, the keys or "scan"."""
    assert len({each["table"] for each in lines}) == len(lines), "a read is logged twice"
    return {each["table"]: "scan" if each.get("scan") else each["keys"] for each in lines}


ONE, BOTH = {"patients": ["p1"]}, {"patients": ["p1", "p2"]}
BLOCK = BOTH | {"visits": ["p1", "p2"]}
UPDATE = {"op": "update", "table": "patients", "key": "p1", "set": {"seen": True}}
IN_SESSION = "{session}/tables/patients/documents"
SELECT = {"statement": "SELECT * FROM patients"}

READS = [
    ("getDocument", "GET", f"{PATIENTS}/p1", None, ONE),
    ("getDocument", "GET", f"{PATIENTS}/p1?version=0", None, ONE),
    ("getDocument", "GET", f"{PATIENTS}/p1?as_of_seq={{seq}}&consistency=snapshot", None, ONE),
    ("getDocument", "GET", f"{PATIENTS}/p1?proof=true", None, ONE),
    ("listDocuments", "GET", PATIENTS, None, BOTH),
    ("listDocuments", "GET", f"{PATIENTS}?limit=1", None, ONE),
    ("getHistory", "GET", f"{PATIENTS}/p1/history", None, ONE),
    ("getHistory", "GET", f"{PATIENTS}/p1/history?proof=true", None, ONE),
    ("getReceipt", "GET", f"{PATIENTS}/p1/receipt", None, ONE),
    ("getReceipt", "GET", f"{PATIENTS}/p1/receipt?version=0", None, ONE),
    ("listAttachments", "GET", f"{PATIENTS}/p1/attachments", None, ONE),
    ("getAttachment", "GET", f"{PATIENTS}/p1/attachments/{{file}}", None, ONE),
    ("proveAttachment", "GET", f"{PATIENTS}/p1/attachments/{{file}}/proof", None, ONE),
    ("getAttachmentContent", "GET", f"{PATIENTS}/p1/attachments/{{file}}/content", None, ONE),
    ("patchDocument", "PATCH", f"{PATIENTS}/p1", {"set": {"seen": True}}, ONE),
    ("postTransaction", "POST", f"{BASE}/transactions", {"operations": [UPDATE]}, ONE),
    (
        "postBatch",
        "POST",
        f"{BASE}/batches",
        {"transactions": [{"idempotency_key": "b1", "operations": [UPDATE]}]},
        ONE,
    ),
    ("beginSession", "POST", f"{BASE}/sessions", {"get": {"table": "patients", "key": "p1"}}, ONE),
    ("beginSession", "POST", f"{BASE}/sessions", SELECT, {"patients": "scan"}),
    ("getSessionDocument", "GET", f"{IN_SESSION}/p1", None, ONE),
    ("listSessionDocuments", "GET", IN_SESSION, None, BOTH),
    ("patchSessionDocument", "PATCH", f"{IN_SESSION}/p1", {"set": {"seen": True}}, ONE),
    ("querySession", "POST", "{session}/query", SELECT, {"patients": "scan"}),
    ("runSessionStatements", "POST", "{session}/statements", {"statements": [SELECT]}, {"patients": "scan"}),
    ("postQuery", "POST", f"{BASE}/query", SELECT, {"patients": "scan"}),
    ("listApprovals", "GET", f"{BASE}/approvals", None, {"patents": ["p9"]}),
    ("getApproval", "GET", f"{BASE}/approvals/{{approval}}", None, {"patents": ["p9"]}),
    ("getBlock", "GET", f"{BASE}/blocks/{{seq}}", None, BLOCK),
    ("getBlock", "GET", f"{BASE}/blocks/{{seq}}?proof=true", None, BLOCK),
    ("listActs", "GET", f"{BASE}/acts", None, ONE),
    ("listBlocks", "GET", f"{BASE}/blocks?from={{seq}}&limit=1", None, BLOCK),
    ("exportJournal", "GET", f"{BASE}/export?to={{after}}", None, BLOCK),
    ("makeBackup", "POST", "/v1/backup", {}, {"*": "scan"}),
]
TESTED_BELOW = {"streamChanges", "sendCommand", "GetBlock", "GetRevision", "proveRanges"}


@pytest.mark.parametrize(("operation", "method", "path", "body", "expected"), READS)
def test_a_read_is_logged_once(clinic, operation, method, path, body, expected):
    session = clinic.session() if "{session}" in path else ""
    lines = clinic.logged(method, path.format(session=session, after=clinic.seq + 1, **vars(clinic)), body)
    assert read(lines) == expected
    assert lines[0].get("attachment") == (clinic.file if "{file}" in path else None)
    ledger = "*" if operation == "makeBackup" else "clinic"
    assert {(each["principal"], each["operation"], each["ledger"]) for each in lines} == {
        ("doctor", operation, ledger)
    }


def test_range_proofs_are_logged_with_their_rows(clinic):
    clinic.query("CREATE TABLE patches (n INT)")
    clinic.query("CREATE PROVABLE INDEX by_n ON patches (n)")
    clinic.send("PUT", f"{BASE}/tables/patches/documents/p1", {"n": 1, "illness": SECRET})
    for keys in ([], ["p1"]):
        body = {"ranges": [{}], "rows": bool(keys)}
        (line,) = clinic.logged("POST", f"{BASE}/tables/patches/indexes/by_n/proof", body)
        assert (line["table"], line["index"], line["keys"], line["scan"]) == ("patches", "by_n", keys, True)


def test_every_route_that_needs_the_permission_to_read_is_tested():
    tested = {each[0] for each in READS} | TESTED_BELOW
    assert {each.operation_id for each in ROUTES if each.permission == "read"} <= tested
    assert tested <= {each.operation_id for each in (*ROUTES, *QLDB_ROUTES)}


def test_no_route_shows_contents_without_a_line(clinic):
    """Also finds new routes with other permissions, such as `audit`."""
    names = {"ledger": "clinic", "table": "visits", "key": "p2", "seq": clinic.seq, "tx": clinic.approval}
    showing = set()
    for route in ROUTES:
        if route.method == "GET" and route.operation_id != "streamChanges":
            path = route.path.format(**{name: names.get(name, "0") for name in route.parameters})
            clinic.lines()
            shows = SECRET.encode() in clinic.leader.send(clinic.token, "GET", path).body
            if shows:
                showing.add(route.operation_id)
                assert clinic.lines(), path
            elif route.permission != "read" and route.operation_id != "listActs":  # It names files.
                assert not clinic.lines(), path
    assert showing >= {"getDocument", "getBlock", "exportJournal", "getApproval"}


def test_responses_without_contents_and_other_tables_are_not_logged(clinic):
    etag = clinic.send("GET", f"{PATIENTS}/p2").headers["ETag"]
    auditor = clinic.leader.token("auditor", "auditor")
    eventually(lambda: clinic.follower.send(auditor, "GET", BASE).status == 200, "the token is known")
    assert [
        *clinic.logged("GET", f"{PATIENTS}/p2", status=(304,), **{"If-None-Match": etag}),
        *clinic.logged("HEAD", f"{PATIENTS}/p2"),
        *clinic.logged("GET", f"{PATIENTS}/nobody", status=(404,)),
        *clinic.logged("GET", f"{PATIENTS}/nobody/receipt"),
        *clinic.logged("GET", f"{PATIENTS}/p2/receipt", status=(403,), token=auditor),
        *clinic.logged("GET", f"{PATIENTS}?prefix=x"),
        *clinic.logged("GET", f"{PATIENTS}/p2", status=(403,), token=auditor),
        *clinic.logged("GET", f"{BASE}/export", token=auditor),
        *clinic.logged("GET", f"{BASE}/proofs/state?table=patients&key=p1"),
        *clinic.logged("PUT", f"{PATIENTS}/p2", {"illness": SECRET, "n": 1}),
        *clinic.logged("GET", f"{BASE}/tables/rooms/documents/p1"),
        *clinic.query("SELECT * FROM rooms"),
        *clinic.query("SELECT * FROM information_schema.user_tables"),
        *clinic.query("SELECT * FROM information_schema.columns"),
        *clinic.query("EXPLAIN SELECT * FROM patients"),
    ] == []


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("SELECT * FROM PATIENTS BY id WHERE id = 'p1'", ONE),
        ("SELECT * FROM patients BY id WHERE id IN ('p1', 'p2', 'p3')", BOTH),
        ("SELECT * FROM visits WHERE n = 1", {"visits": ["p2"]}),
        ("SELECT * FROM history(patients) AS h WHERE h.metadata.id = 'p1'", ONE),
        ("SELECT * FROM history(patients)", {"patients": "scan"}),
        ("SELECT * FROM history('{table_id}')", {"patients": "scan"}),
        ("SELECT * FROM _ql_committed_patients", {"patients": "scan"}),
        ("SELECT v.illness FROM rooms AS r JOIN visits AS v ON v.illness = r.illness", {"visits": "scan"}),
        ("SELECT * FROM rooms WHERE n IN (SELECT VALUE n FROM patients)", {"patients": "scan"}),
        ("UPDATE patients BY id SET seen = TRUE WHERE id = 'p1' RETURNING *", ONE),
    ],
)
def test_a_statement_names_what_it_looks_up(clinic, statement, expected):
    table_id = clinic.send("GET", f"{BASE}/tables/patients").json["id"]
    for _ in range(3):  # A worker runs it at first, and then the node, if it is cheap.
        assert read(clinic.query(statement.format(table_id=table_id))) == expected


@pytest.mark.parametrize("accept", ["application/json", "application/x-ndjson"])
@pytest.mark.parametrize("padding", [0, 3_000])
def test_a_statement_is_logged_without_its_values(clinic, accept, padding):
    statement = f"SELECT * FROM patients /* {SECRET * padding} */ WHERE illness IN ('{SECRET}', ?) AND n > -7"
    (line,) = clinic.query(statement, SECRET, Accept=accept)
    assert line["statement"] == "SELECT * FROM patients WHERE illness IN (?, ?) AND n > ?"


def test_a_failed_statement_is_logged_because_its_error_may_quote_contents(clinic):
    body = {"statement": "SELECT CAST(illness AS INT) FROM patients", "strict": True}
    assert read(clinic.logged("POST", f"{BASE}/query", body, status=(422,))) == {"patients": "scan"}


def test_many_keys_take_several_lines_and_make_a_statement_a_scan(clinic, monkeypatch):
    monkeypatch.setattr(read_notes, "LINE_KEYS_MAX", 1)
    assert [each["keys"] for each in clinic.logged("GET", PATIENTS)] == [["p1"], ["p2"]]
    assert read(clinic.query("SELECT * FROM visits WHERE n IN (0, 1)")) == {"visits": "scan"}


def test_a_stream_names_the_keys_and_blocks_of_its_tables(clinic):
    clinic.lines()
    assert SECRET.encode() in clinic.stream(f"from={clinic.seq}&tables=visits,rooms", 1)
    (line,) = clinic.lines()
    assert (line["node"], line["principal"]) == (clinic.follower.config.node_id, "doctor")
    assert (line["table"], line["keys"], line["blocks"]) == ("visits", ["p1", "p2"], [clinic.seq] * 2)
    for node in clinic.nodes:
        eventually(lambda: not node.node.services.streams._open.total, "the stream ends")  # noqa: B023


def test_system_tables_of_the_ledger_are_logged(clinic):
    headers = {"Stele-Context": json.dumps({"reason": SECRET})}
    tx = clinic.send("PUT", f"{BASE}/tables/rooms/documents/p1", {"n": 0}, **headers).json["tx"]
    path = f"{BASE}/tables/_stele_contexts/documents/{tx}"
    assert read(clinic.logged("GET", path)) == {"_stele_contexts": [tx]}
    for table in ("_stele_contexts", "_stele_attachments"):
        assert read(clinic.query(f"SELECT * FROM {table}")) == {table: "scan"}


def test_a_users_table_with_the_name_of_a_system_table_is_not_logged(tmp_path, monkeypatch):
    monkeypatch.setattr("storage.apply.catalogue.check_not_reserved", lambda name: None)
    file = tmp_path / "reads.jsonl"
    settings = {"read_log_tables": ("old/patients",), "read_log_file": file}
    with ServedNode(tmp_path, settings) as node, BlockingClient(node.url) as opened:
        ledger = opened.ledger(opened.create_ledger("old").name)
        for table in ("_stele_contexts", "_stele_attachments", "patients"):
            ledger.create_table(table)
            ledger.put(table, "k", {})
            ledger.get(table, "k")
    assert [json.loads(each)["table"] for each in file.read_text().splitlines()] == ["patients"]


def test_the_console_reads_as_its_user(clinic):
    clinic.lines()
    path = "/console/ledgers/clinic/tables/patients/documents/p1"
    page = clinic.follower.ask("GET", path, headers={"Cookie": f"stele-token={clinic.token}"})
    assert SECRET.encode() in page.body
    assert {(each["principal"], each["request_id"], *each["keys"]) for each in clinic.lines()} == {
        ("doctor", page.headers["X-Request-Id"], "p1")
    }


def test_clients_of_qldb(clinic):
    key = clinic.send("GET", "/v1/access/aws-key").json
    credentials = {"key_id": key["access_key_id"], "secret": key["secret_access_key"]}
    driver = Driver(clinic.follower.url, "clinic", **credentials)
    table_id = driver.run("CREATE TABLE Pathology")[0]["tableId"]
    inserted = driver.run("INSERT INTO Pathology << ?, ? >>", f'{{a:"{SECRET}"}}', "{}")
    keys = sorted(each["documentId"] for each in inserted)
    clinic.lines()
    revision, _ = driver.run(f"SELECT * FROM history('{table_id}')")
    (line,) = clinic.lines()
    assert (line["principal"], line["table"], line["scan"]) == ("doctor", "Pathology", True)
    qldb = client("qldb", clinic.follower.url, **credentials)
    asked = {"Name": "clinic", "BlockAddress": {"IonText": write_text(revision["blockAddress"])}}
    assert len(read_text(qldb.get_block(**asked)["Block"]["IonText"])["revisions"]) == 2
    assert [(each["principal"], sorted(each["keys"])) for each in clinic.lines()] == [("doctor", keys)]
    qldb.get_revision(**asked, DocumentId=keys[0])
    assert read(clinic.lines()) == {"Pathology": keys[:1]}


@pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")
def test_the_manual_s_filter_shows_who_read_a_document(clinic):
    lines = [
        *clinic.logged("GET", f"{PATIENTS}/p1"),
        *clinic.logged("GET", f"{PATIENTS}/p2"),
        *clinic.query("SELECT * FROM patients"),
        *clinic.query("SELECT * FROM visits"),
        *clinic.logged("POST", "/v1/backup", {}),
    ]
    page = (Path(__file__).parents[3] / "docs/operate/read-log.md").read_text()
    command = shlex.split(re.search(r"\$ (jq .*?@tsv')", page, re.DOTALL)[1].replace("p-17", "p1"))
    shown = subprocess.check_output(command, input="\n".join(map(json.dumps, lines)), text=True)
    assert [each.split("\t")[1:] for each in shown.splitlines()] == [
        ["doctor", "getDocument", "read"],
        ["doctor", "postQuery", "possibly"],
        ["doctor", "makeBackup", "possibly"],
    ]


# The file.

CAR = "/v1/ledgers/shop/tables/cars/documents/c1"


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    directory = tmp_path_factory.mktemp("shop")
    settings = {"read_log_tables": ("*/cars",), "read_log_file": directory / "reads.jsonl"}
    with ServedNode(directory, settings) as node:
        node.ledger("shop")
        node.ledger("shop", "boats")
        node.ask("PUT", CAR, {"n": 1})
        yield node


@pytest.fixture
def file(shop):
    path = shop.config.read_log_file
    path.unlink()
    yield path
    path.rmdir() if path.is_dir() else path.unlink(missing_ok=True)
    eventually(lambda: shop.ask("GET", CAR).status == 200, "reads are served again")
    assert "read-log-failing" not in shop.alarms()


def test_a_rotated_file_is_opened_again(shop, file):
    shop.ask("GET", CAR)
    rotated = file.rename(file.with_suffix(".1"))
    file.write_bytes(b'{"cut short')
    shop.ask("GET", CAR)
    assert json.loads(rotated.read_bytes())["keys"] == ["c1"]
    assert json.loads(file.read_bytes().splitlines()[1])["keys"] == ["c1"]


def test_what_cannot_be_logged_is_refused_and_changes_nothing(shop, file):
    file.mkdir()
    base, size = "/v1/ledgers/shop", shop.size("shop")
    update = {"op": "update", "table": "cars", "key": "c1", "add": {"n": 1}}
    for request in (
        ("GET", CAR),
        ("GET", f"{base}/blocks"),
        ("PATCH", CAR, {"add": {"n": 1}}),
        ("POST", f"{base}/transactions", {"operations": [update]}),
        ("POST", f"{base}/query", {"statement": "UPDATE cars SET n = 2 RETURNING *"}),
        ("POST", f"{base}/query", {"statement": "SELECT * FROM cars"}, {"Accept": "application/x-ndjson"}),
        ("POST", "/v1/backup", {}),
    ):
        assert shop.ask(*request).slug == "read-log-failed", request
    streamed = shop.ask("GET", f"{base}/stream?from=0").body
    assert b"read-log-failed" in streamed
    assert b'"data":{"n"' not in streamed
    exported = shop.raw(f"GET {base}/export?to={size} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    assert b'"data"' not in exported
    assert not exported.endswith(b"\r\n0\r\n\r\n")
    with pytest.raises(ClientError, match="CapacityExceeded"):
        Driver(shop.url, "shop").run("SELECT * FROM cars")
    assert shop.size("shop") == size
    assert "read-log-failing" in shop.alarms()


def test_a_stalled_file_blocks_no_other_request(shop, file):
    os.mkfifo(file)
    reader = os.open(file, os.O_RDWR | os.O_NONBLOCK)
    try:
        with pytest.raises(BlockingIOError):
            os.write(reader, b"\n" * (1 << 24)) and os.write(reader, b"\n")
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(shop.ask, "GET", CAR)
            shop.until_handling(1)
            assert shop.ask("GET", "/v1/ledgers/shop/tables/boats/documents").status == 200
            shop.advance_until(waiting.done, read_log.READ_LOG_TIMEOUT_S)
        assert waiting.result().slug == "read-log-failed"
    finally:
        os.close(reader)


@pytest.mark.parametrize(
    ("tables", "has_file", "setting"),
    [
        (("patients",), True, "read_log_tables"),
        (("a/b,c/d",), True, "read_log_tables"),
        ((), True, "read_log_tables"),
        (("a/b",), False, "read_log_file"),
        (("a/b",), True, "read_log_file"),
    ],
)
def test_settings_that_would_log_nothing_are_refused(tmp_path, tables, has_file, setting):
    path = tmp_path / "missing" / "reads.jsonl" if has_file else None
    required = {"node_id": "n0", "data_dir": tmp_path, "log_key_file": tmp_path, "insecure": True}
    with pytest.raises(ConfigInvalid, match=f"^{setting}: "):
        read_log.ReadLog(Config(**required, read_log_tables=tables, read_log_file=path))
