"""Bulk loads: streaming both ways, in order, resumable, bounded."""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import Iterable
from typing import Any

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node import limits
from node.api.v1 import bulk, bulk_lines
from node.ledger.committer import Overloaded
from stele.format.block import commitment
from stele.format.note import SigningKey
from stele.format.signed_write import write_statement
from stele.format.signing import sign_statement
from storage.commands import Command, CreateLedger, CreateTable
from tests.node.served import Answer, ServedNode


def load(
    node: ServedNode,
    ledger: str,
    lines: Iterable[bytes | dict[str, Any]],
    key: str | None = None,
    **headers: str,
) -> Answer:
    body = b"".join(
        (line if isinstance(line, bytes) else json.dumps(line).encode()) + b"\n" for line in lines
    )
    if key is not None:
        headers["Idempotency-Key"] = key
    return node.ask("POST", f"/v1/ledgers/{ledger}/bulk?table=cars", body, headers)


def acknowledgements(answer: Answer) -> tuple[list[dict[str, Any]], dict[str, Any]]:
    assert answer.headers["Content-Type"] == "application/x-ndjson"
    *lines, done = [json.loads(line) for line in answer.body.splitlines()]
    assert answer.status == (200 if done["done"] and not done["refused"] else 422)
    return lines, done


def slug_of(line: dict[str, Any]) -> str:
    return str(line["error"]["type"]).removeprefix("urn:stele:problem:")


def documents(node: ServedNode, ledger: str) -> dict[str, Any]:
    found = node.ask("GET", f"/v1/ledgers/{ledger}/tables/cars/documents?limit=1000").json["documents"]
    return {document["key"]: document["data"] for document in found}


def test_lines_are_acknowledged_in_order(node: ServedNode, ledger: str) -> None:
    lines, done = acknowledgements(
        load(node, ledger, ({"key": f"k{n}", "data": {"n": n}} for n in range(1200)))
    )
    assert [(line["line"], line["key"], line["version"]) for line in lines] == [
        (n + 1, f"k{n}", 0) for n in range(1200)
    ]
    assert done == {"done": True, "accepted": 1200, "refused": 0}
    assert len({line["seq"] for line in lines}) == 3  # A block a chunk.
    assert node.ask("GET", f"/v1/ledgers/{ledger}/tables/cars/documents/k1199").json["data"] == {"n": 1199}


def test_bad_lines_are_refused_and_the_others_go_on(node: ServedNode, ledger: str) -> None:
    lines, done = acknowledgements(
        load(
            node,
            ledger,
            [
                {"key": "a", "data": {"n": 1}},
                b'{"key":"b","data":{"n":NaN}}',
                b'{"key":"b","key":"b","data":{}}',
                b"nonsense",
                b"[]",
                {"key": "b/b", "data": {}},
                {"key": 7, "data": {}},
                {"key": "b", "data": []},
                {"key": "b"},
                {"key": "b", "data": {}, "colour": "red"},
                {"key": "b", "data": {}, "op": "drop"},
                {"key": "b", "data": {}, "op": "delete"},
                {"op": "delete"},
                {"key": "b", "data": {}, "table": "nowhere"},
                {"key": "b", "data": {}, "table": "no where"},
                {"key": "b", "data": {}, "table": None},
                b'{"key":"b","data":{"a":"\xff"}}',
                {"key": "c", "data": {"n": 2}},
            ],
        )
    )
    assert [line["line"] for line in lines] == list(range(1, 19))
    assert [slug_of(line) if "error" in line else line["key"] for line in lines] == [
        "a",
        "invalid-number",
        "duplicate-member",
        "invalid-json",
        "not-an-object",
        "invalid-name",
        "invalid-field",
        "invalid-field",
        "invalid-field",
        "invalid-field",
        "invalid-field",
        "invalid-field",
        "invalid-field",
        "table-unknown",
        "invalid-name",
        "invalid-field",
        "invalid-utf8",
        "c",
    ]
    assert done == {"done": True, "accepted": 2, "refused": 16}
    assert documents(node, ledger) == {"a": {"n": 1}, "c": {"n": 2}}


@pytest.mark.parametrize(
    ("headers", "status"),
    [({}, 422), ({"Accept": "application/x-ndjson"}, 200), ({"User-Agent": "stele-python/0.8.0"}, 200)],
)
def test_only_a_stream_has_status_200_despite_refusals(
    node: ServedNode, ledger: str, headers: dict[str, str], status: int
) -> None:
    answer = load(node, ledger, [{"data": {}}, {"message": "a bare document"}], **headers)
    assert (answer.status, answer.body.endswith(b'"accepted":1,"refused":1}\n')) == (status, True)


def test_a_long_report_keeps_its_status_and_refusals(
    node: ServedNode, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.api.v1.bulk_report.HELD_ANSWER_SIZE_BYTES_MAX", 1)
    lines, done = acknowledgements(load(node, ledger, [*[{"data": {}}] * 1_200, b"nonsense"]))
    assert (lines[-1]["line"], slug_of(lines[-1])) == (1_201, "invalid-json")
    assert (done["accepted"], len(lines) + done["omitted"]) == (1_200, 1_201)


def test_a_line_too_long_is_refused_and_not_kept(node: ServedNode, ledger: str) -> None:
    long = b'{"key":"b","data":{"x":"' + b"a" * limits.BULK_LINE_SIZE_BYTES_MAX + b'"}}'
    largest = {"key": "c", "data": {"x": "a" * ((1 << 20) - len('{"x":""}'))}}
    over = {"key": "d", "data": {"x": "a" * ((1 << 20) - len('{"x":""}') + 1)}}
    lines, done = acknowledgements(load(node, ledger, [{"key": "a", "data": {}}, long, largest, over, long]))
    assert [slug_of(line) if "error" in line else line["key"] for line in lines] == [
        "a",
        "body-too-large",
        "c",
        "body-too-large",
        "body-too-large",
    ]
    assert done["refused"] == 3


@pytest.mark.parametrize("key", [None, "load-1"])
def test_deletes_share_a_block_and_one_of_nothing_refuses_no_other(
    node: ServedNode, ledger: str, key: str | None
) -> None:
    wanted: list[bytes | dict[str, Any]] = [
        {"key": "a", "data": {"n": 1}},
        {"key": "missing", "op": "delete"},
        {"key": "a", "op": "delete"},
        {"key": "a", "op": "delete"},
        {"key": "b", "data": {"n": 2}},
    ]
    lines, done = acknowledgements(load(node, ledger, wanted, key))
    assert slug_of(lines[1]) == "not-found"
    assert (slug_of(lines[3]), lines[3]["error"]["current_version"]) == ("gone", 1)
    assert [lines[at]["version"] for at in (0, 2, 4)] == [0, 1, 0]
    assert len({lines[at]["seq"] for at in (0, 2, 4)}) == 1
    assert done == {"done": True, "accepted": 3, "refused": 2}
    assert documents(node, ledger) == {"b": {"n": 2}}
    missing, done = acknowledgements(load(node, ledger, [wanted[1], wanted[2]]))
    assert [slug_of(line) for line in missing] == ["not-found", "gone"]
    assert done == {"done": True, "accepted": 0, "refused": 2}
    if key is not None:
        again, _ = acknowledgements(load(node, ledger, wanted, key))
        assert [line["line"] for line in again if line.get("duplicate")] == [1, 3, 5]


def test_lines_of_one_key_keep_their_order(node: ServedNode, ledger: str) -> None:
    lines, _ = acknowledgements(load(node, ledger, ({"key": "a", "data": {"n": n}} for n in range(1100))))
    assert [line["version"] for line in lines] == list(range(1100))
    assert documents(node, ledger) == {"a": {"n": 1099}}


def test_a_corrected_line_never_replaces_a_later_one(node: ServedNode, ledger: str) -> None:
    newest = {"key": "acct", "data": {"v": "newest"}}
    load(node, ledger, [b'{"key":"acct","data":{"v":1e400}}', newest], "statements")
    older = {"key": "acct", "data": {"v": "older"}}
    lines, done = acknowledgements(
        load(node, ledger, [older, newest, {"key": "b", "data": {}}], "statements")
    )
    assert lines[0]["error"]["type"] == "urn:stele:problem:condition-failed"
    assert "later line" in lines[0]["error"]["detail"]
    assert lines[1] == {"line": 2, "duplicate": True}
    assert done == {"done": True, "accepted": 2, "refused": 1}
    document = node.ask("GET", f"/v1/ledgers/{ledger}/tables/cars/documents/acct").json
    assert (document["version"], document["data"]) == (0, {"v": "newest"})


def test_lines_without_a_key_get_one_and_blank_lines_nothing(node: ServedNode, ledger: str) -> None:
    lines, done = acknowledgements(load(node, ledger, [{"data": {"n": 1}}, b"", {"data": {"n": 2}}]))
    assert [line["line"] for line in lines] == [1, 3]
    assert done["accepted"] == 2
    assert set(documents(node, ledger)) == {line["key"] for line in lines}


def test_the_last_line_needs_no_line_feed_and_none_is_a_load_too(node: ServedNode, ledger: str) -> None:
    answer = node.ask("POST", f"/v1/ledgers/{ledger}/bulk", b'{"table":"cars","key":"a","data":{}}')
    assert acknowledgements(answer)[1]["accepted"] == 1
    assert acknowledgements(load(node, ledger, []))[1] == {"done": True, "accepted": 0, "refused": 0}


def test_a_load_is_resumed_under_its_key(node: ServedNode, ledger: str) -> None:
    lines = [{"key": f"k{n}", "data": {"n": n}} for n in range(700)]
    lines[350] = {"key": "bad/", "data": {}}
    first, _ = acknowledgements(load(node, ledger, lines[:600], key="load-1"))
    size = node.size(ledger)
    again, done = acknowledgements(load(node, ledger, lines, key="load-1"))
    assert [line["line"] for line in again] == list(range(1, 701))
    assert all(line.get("duplicate") for line in again[:600] if line["line"] != 351)
    assert slug_of(again[350]) == "invalid-name"
    assert [line["key"] for line in again[600:]] == [f"k{n}" for n in range(600, 700)]
    assert all(line["version"] == 0 for line in again[600:])
    assert done == {"done": True, "accepted": 699, "refused": 1}
    assert node.size(ledger) == size + 1
    assert len(first) == 600


def test_a_corrected_line_is_written_when_the_load_is_repeated(node: ServedNode, ledger: str) -> None:
    lines: list[bytes | dict[str, Any]] = [{"key": f"k{n}", "data": {"n": n}} for n in range(1, 4)]
    broken = [lines[0], b'{"key":"k2","data":{"n":NaN}}', lines[2]]
    assert acknowledgements(load(node, ledger, broken, key="load-1"))[1]["refused"] == 1
    again, done = acknowledgements(load(node, ledger, lines, key="load-1"))
    assert [line.get("duplicate", False) for line in again] == [True, False, True]
    assert done == {"done": True, "accepted": 3, "refused": 0}
    assert documents(node, ledger) == {f"k{n}": {"n": n} for n in range(1, 4)}


def test_a_committed_line_with_other_content_ends_the_load(node: ServedNode, ledger: str) -> None:
    load(node, ledger, [{"key": "a", "data": {"n": 1}}, {"key": "b", "data": {"n": 2}}], key="load-1")
    changed = [{"key": "a", "data": {"n": 1}}, {"key": "b", "data": {"n": 3}}]
    lines, done = acknowledgements(load(node, ledger, changed, key="load-1"))
    assert slug_of(lines[1]) == "idempotency-key-reused"
    assert "line 2 " in lines[1]["error"]["detail"]
    assert done["done"] is False
    assert documents(node, ledger) == {"a": {"n": 1}, "b": {"n": 2}}


def test_repeated_lines_without_keys_are_the_same_lines(node: ServedNode, ledger: str) -> None:
    lines = [{"data": {"n": n}} for n in range(5)]
    load(node, ledger, lines[:3], key="load-1")
    again, _ = acknowledgements(load(node, ledger, lines, key="load-1"))
    assert [line.get("duplicate", False) for line in again] == [True] * 3 + [False] * 2
    assert len(documents(node, ledger)) == 5


def test_a_load_is_resumed_from_a_line_in_the_middle(node: ServedNode, ledger: str) -> None:
    lines = [{"key": f"k{n}", "data": {"n": n}} for n in range(20)]
    load(node, ledger, lines[:10], key="load-1")
    answer = load(node, ledger, lines[8:], key="load-1", **{"Stele-First-Line": "9"})
    resumed, done = acknowledgements(answer)
    assert [line["line"] for line in resumed] == list(range(9, 21))
    assert [line.get("duplicate", False) for line in resumed] == [True] * 2 + [False] * 10
    assert done["accepted"] == 12


def test_a_key_of_another_request_ends_the_load(node: ServedNode, ledger: str) -> None:
    node.ask("PUT", f"/v1/ledgers/{ledger}/tables/cars/documents/a", {"n": 1}, {"Idempotency-Key": "k1"})
    lines, done = acknowledgements(load(node, ledger, [{"key": "b", "data": {}}], key="k1"))
    assert slug_of(lines[0]) == "idempotency-key-reused"
    assert done["done"] is False
    assert documents(node, ledger) == {"a": {"n": 1}}


@pytest.mark.parametrize(
    ("path", "headers", "slug"),
    [
        ("nowhere/bulk", {}, "ledger-unknown"),
        ("{}/bulk?table=a%2Fb", {}, "invalid-parameter"),
        ("{}/bulk?tables=a", {}, "unknown-parameter"),
        ("{}/bulk", {"Idempotency-Key": "a b"}, "invalid-header"),
        ("{}/bulk", {"Stele-First-Line": "0"}, "invalid-header"),
    ],
)
def test_what_is_wrong_with_the_load_itself_is_a_problem(
    node: ServedNode, ledger: str, path: str, headers: dict[str, str], slug: str
) -> None:
    assert node.ask("POST", f"/v1/ledgers/{path.format(ledger)}", b"", headers).slug == slug


class Stream:
    """A load of which a test sends and reads what it likes, when it likes."""

    def __init__(self, node: ServedNode, ledger: str) -> None:
        self.socket = socket.create_connection(("127.0.0.1", node.port), timeout=60)
        self.socket.sendall(
            f"POST /v1/ledgers/{ledger}/bulk?table=cars HTTP/1.1\r\nHost: x\r\n"
            "Accept: application/x-ndjson\r\nTransfer-Encoding: chunked\r\n\r\n".encode()
        )
        self.received = b""

    def send(self, data: bytes) -> None:
        self.socket.sendall(b"%x\r\n%b\r\n" % (len(data), data))

    def send_times(self, data: bytes, times: int) -> None:
        for _ in range(times):
            self.send(data)

    def until(self, wanted: bytes) -> None:
        while wanted not in self.received:
            piece = self.socket.recv(65536)
            assert piece, "the stream ended"
            self.received += piece


def test_lines_are_acknowledged_while_the_sender_pauses(node: ServedNode, ledger: str) -> None:
    stream = Stream(node, ledger)
    for n in range(1, 4):
        stream.send(b'{"key":"k%d","data":{}}\n{"key":"ha' % n)
        stream.until(b'"line":%d,' % (2 * n - 1))
        stream.send(b'lf-%d","data":{}}\n' % n)
        stream.until(b'"key":"half-%d"' % n)
    stream.socket.sendall(b"0\r\n\r\n")
    stream.until(b'{"done":true,"accepted":6,"refused":0}')
    stream.socket.close()


def test_a_load_does_not_go_on_in_another_table_of_the_same_name(node: ServedNode, ledger: str) -> None:
    table = f"/v1/ledgers/{ledger}/tables/cars"
    stream = Stream(node, ledger)
    stream.send(b'{"key":"a","data":{}}\n')
    stream.until(b'"line":1,')
    assert node.ask("DELETE", table).status == 200
    assert node.ask("PUT", table).status == 201
    stream.send(b'{"key":"b","data":{}}\n')
    stream.until(b"urn:stele:problem:table-dropped")
    stream.socket.sendall(b"0\r\n\r\n")
    stream.until(b'"accepted":1,"refused":1}')
    stream.socket.close()
    assert documents(node, ledger) == {}


def test_a_resumed_load_does_not_go_on_in_another_table_of_the_same_name(
    node: ServedNode, ledger: str
) -> None:
    load(node, ledger, [{"key": "a", "data": {}}], "load-1")
    table = f"/v1/ledgers/{ledger}/tables/cars"
    assert node.ask("DELETE", table).status == 200
    assert node.ask("PUT", table).status == 201
    lines, _ = acknowledgements(
        load(node, ledger, [{"key": "b", "data": {}}], "load-1", **{"Stele-First-Line": "2"})
    )
    assert slug_of(lines[0]) == "table-dropped"
    assert documents(node, ledger) == {}


def test_a_load_does_not_go_on_in_another_ledger_of_the_same_name(node: ServedNode, ledger: str) -> None:
    path = f"/v1/ledgers/{ledger}"
    stream = Stream(node, ledger)
    stream.send(b'{"key":"a","data":{}}\n')
    stream.until(b'"line":1,')
    node.ask("PUT", path, {"deletion_protection": False})
    assert node.ask("DELETE", path).status == 204
    node.ask("PUT", path)
    node.ask("PUT", f"{path}/tables/cars")
    stream.send(b'{"key":"b","data":{}}\n')
    stream.until(b"urn:stele:problem:ledger-replaced")
    stream.socket.close()
    assert documents(node, ledger) == {}


def test_a_load_that_breaks_off_keeps_what_was_acknowledged_and_nothing_of_the_half_line(
    node: ServedNode, ledger: str
) -> None:
    stream = Stream(node, ledger)
    stream.send(b'{"key":"a","data":{"n":1}}\n')
    stream.until(b'"line":1,')
    stream.send(b'{"key":"b","data":{}}')
    stream.socket.close()
    node.until_idle()
    assert documents(node, ledger) == {"a": {"n": 1}}


def test_a_sender_who_stops_in_the_middle_learns_what_became_of_the_lines_before(
    node: ServedNode, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.ledger.pacing.Pacing.is_yielding", False)  # The lines fill whole chunks.
    lines = b"".join(b'{"key":"k%d","data":{}}\n' % n for n in range(bulk_lines.BULK_CHUNK_LINES_MAX))
    head = f"POST /v1/ledgers/{ledger}/bulk?table=cars HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n"
    answer = node.raw(head.encode() + lines + b'{"key":"half","da', half_close=True)
    assert answer.count(b'"version":0') == bulk_lines.BULK_CHUNK_LINES_MAX
    assert b'{"done":false,"accepted":500,"refused":0,"error":' in answer
    assert b"urn:stele:problem:incomplete-body" in answer
    assert node.ask("GET", f"/v1/ledgers/{ledger}/tables/cars/documents/half").slug == "not-found"


def test_a_sender_who_takes_no_acknowledgements_is_made_to_wait(node: ServedNode, ledger: str) -> None:
    """The server must stop reading; otherwise it would keep the whole load or its answers in memory."""
    stream = Stream(node, ledger)
    stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    stream.socket.settimeout(2)
    lines = b"".join(b'{"key":"key-%d","data":{}}\n' % n for n in range(2000))
    with pytest.raises(TimeoutError):
        stream.send_times(lines, (256 << 20) // len(lines))
    stream.socket.close()
    node.until_idle()


def test_the_number_of_loads_is_bounded(
    node: ServedNode, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each may keep the start of a large line in memory."""
    monkeypatch.setattr(bulk, "BULK_LOADS_MAX", 2)
    streams = [Stream(node, ledger) for _ in range(2)]
    for stream in streams:
        stream.send(b'{"key":"a","data":{}}\n{"key":"b","data":{"x":"')
        stream.until(b'"line":1,')
    answer = load(node, ledger, [{"key": "c", "data": {}}])
    assert (answer.slug, answer.json["limit"], answer.json["retryable"]) == ("overloaded", 2, True)
    for stream in streams:
        stream.socket.close()
    node.until_idle()
    assert load(node, ledger, [{"key": "c", "data": {}}]).status == 200


def test_a_new_leader_applies_what_was_committed_first(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without that, it would refuse the lines for good: it does not know the ledger or the table yet."""
    services = node.node.services

    async def strong() -> None:
        commands: tuple[Command, ...] = (
            CreateLedger("new", b"i" * 16, b"t" * 16, 1, "tester", True),
            CreateTable("new", "cars", b"u" * 16, 1, "tester", bytes(32)),
        )
        for command in commands:
            await services.committer.submit(command)

    monkeypatch.setattr(services.reads, "strong", strong)
    answer = node.ask("POST", "/v1/ledgers/new/bulk?table=cars", b'{"key":"a","data":{}}')
    assert b'"accepted":1' in answer.body


def test_no_chunk_is_committed_after_one_that_could_not_be_submitted(
    node: ServedNode, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first chunk is acknowledged only after all lines were read, so the load has not ended by then."""
    committer, read, all_read, calls = node.node.services.committer, bulk._Load._read, asyncio.Event(), []
    submit = committer.submit_patiently

    async def read_and_tell(self):
        await read(self)
        all_read.set()

    async def held(commit):
        await all_read.wait()
        return await commit

    async def refuse_second(command, **options):
        calls.append(command)
        if len(calls) == 2:
            raise Overloaded("refused by the test")
        return asyncio.ensure_future(held(await submit(command, **options)))

    monkeypatch.setattr(bulk._Load, "_read", read_and_tell)
    monkeypatch.setattr(committer, "submit_patiently", refuse_second)
    monkeypatch.setattr(committer.pacing, "portion", lambda full: 1)
    lines, done = acknowledgements(load(node, ledger, ({"key": key, "data": {}} for key in "abc")))
    assert [slug_of(each) for each in (*lines[1:], done)] == ["overloaded"] * 3
    assert list(documents(node, ledger)) == ["a"]


def test_signed_lines_share_blocks_but_for_those_of_one_document(node: ServedNode, ledger: str) -> None:
    key = SigningKey("ada", Ed25519PrivateKey.from_private_bytes(bytes(32)))
    ledger_id = node.ask("GET", f"/v1/ledgers/{ledger}").json["id"]
    table_id = node.ask("GET", f"/v1/ledgers/{ledger}/tables/cars").json["id"]

    def line(name: str, version: int) -> dict[str, Any]:
        committed = commitment(bytes(32), b"{}").hex()
        statement = write_statement(ledger_id, table_id, name, version, "put", committed, None)
        signatures = msgspec.to_builtins([sign_statement(statement, key)])
        return {
            "key": name,
            "data": {},
            "signed": {"version": version, "salt": bytes(32).hex(), "signatures": signatures},
        }

    keyless = {name: value for name, value in line("c", 0).items() if name != "key"}
    sent = [
        {"key": "plain", "data": {}},
        line("a", 0),
        line("b", 0),
        line("a", 1),
        line("b", 7),
        {**line("c", 0), "signed": {}},
        keyless,
        {"key": "plain", "data": {}},
    ]
    lines, done = acknowledgements(load(node, ledger, sent, key="k"))
    assert done == {"done": True, "accepted": 5, "refused": 3}
    seqs = [each.get("seq") for each in lines]
    assert seqs[1] == seqs[2]
    assert len({*seqs}) == 5, "blocks of unsigned lines, of two documents, of the second version, and None"
    assert [slug_of(each) for each in lines if "error" in each] == [
        "condition-failed",
        "invalid-field",
        "invalid-field",
    ]
    assert lines[4]["error"]["current_version"] == 0
    found = node.ask("GET", f"/v1/ledgers/{ledger}/tables/cars/documents/a").json
    assert (found["version"], found["signers"]) == (1, [key.verifier_key()])
    assert "signers" not in node.ask("GET", f"/v1/ledgers/{ledger}/tables/cars/documents/plain").json
