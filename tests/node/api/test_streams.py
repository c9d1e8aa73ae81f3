"""Change streams: every block once and in order, from any place on, and never of another ledger or table."""

from __future__ import annotations

import http.client
import json
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from aiohttp.test_utils import make_mocked_request

from node import limits
from node.api.edge.starting import Opening
from node.api.v1 import change_events, streams
from tests.node.guarded import Guarded
from tests.node.served import Answer, ServedNode
from tests.waiting import eventually


class Event(dict[str, str]):
    """The fields of an event; one without fields is a comment."""

    @property
    def data(self) -> Any:
        return json.loads(self["data"])

    @property
    def problem(self) -> str:
        assert self["event"] == "problem", self
        return str(self.data["type"]).removeprefix("urn:stele:problem:")


class Stream:
    """A change stream as it arrives, behind its first words."""

    def __init__(self, answer: http.client.HTTPResponse) -> None:
        assert answer.status == 200, answer.read()
        assert answer.headers["Content-Type"] == "text/event-stream"
        self._answer = answer
        self.beginning = self.next()

    def next(self) -> Event:
        event = Event()
        while line := self._answer.readline().decode().rstrip("\n"):
            name, _, value = line.partition(": ")
            if name != ":":
                event[name] = value
        return event

    def take(self, count: int) -> list[Any]:
        """The data of the next events."""
        found: list[Any] = []
        while len(found) < count:
            event = self.next()
            if event:
                assert event["id"].partition("-")[0] == str(event.data["seq"])
                found.append(event.data)
        return found


@contextmanager
def streamed(node: ServedNode, ledger: str, query: str = "", last: str = "") -> Iterator[Stream]:
    connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)
    try:
        connection.request(
            "GET", f"/v1/ledgers/{ledger}/stream?{query}", headers={"Last-Event-ID": last} if last else {}
        )
        with connection.getresponse() as answer:
            yield Stream(answer)
    finally:
        connection.close()


def refused(node: ServedNode, ledger: str, query: str = "", last: str | None = None) -> Answer:
    headers = {} if last is None else {"Last-Event-ID": last}
    return node.ask("GET", f"/v1/ledgers/{ledger}/stream?{query}", headers=headers)


def put(node: ServedNode, ledger: str, key: str, table: str = "cars") -> int:
    """The block that holds it."""
    answer = node.ask("PUT", f"/v1/ledgers/{ledger}/tables/{table}/documents/{key}", {"key": key})
    assert answer.status == 201, answer.body
    return int(answer.json["seq"])


def test_events_say_what_each_block_has_changed(node: ServedNode, ledger: str) -> None:
    put(node, ledger, "a")
    node.ask("DELETE", f"/v1/ledgers/{ledger}/tables/cars/documents/a")
    with streamed(node, ledger, "from=0") as stream:
        genesis, created, written, deleted = stream.take(4)
        blocks = [node.ask("GET", f"/v1/ledgers/{ledger}/blocks/{seq}").json["header"] for seq in range(4)]
        for event, header in zip((genesis, created, written, deleted), blocks, strict=True):
            assert {
                name: event[name] for name in ("seq", "kind", "at", "tx", "prev")
            }.items() <= header.items()
        assert genesis["revisions"] == []
        assert [(each["table"], each["key"]) for each in created["revisions"]] == [("$tables", "cars")]
        document = {"table": "cars", "table_id": "cars@1", "key": "a"}
        assert written["revisions"] == [{**document, "version": 0, "op": "put", "data": {"key": "a"}}]
        assert deleted["revisions"] == [{**document, "version": 1, "op": "delete"}]
        seq = put(node, ledger, "b")
        assert stream.take(1)[0]["seq"] == seq == 4


def test_a_stream_goes_on_behind_the_last_event(node: ServedNode, ledger: str) -> None:
    with streamed(node, ledger) as stream:
        assert stream.beginning["retry"] == "1000"
        place = stream.beginning["id"]
    assert place.startswith("1-")
    seqs = [put(node, ledger, key) for key in "abc"]
    with streamed(node, ledger, "from=0", last=place) as stream:
        assert [event["seq"] for event in stream.take(3)] == seqs
    with streamed(node, ledger, last=str(seqs[0])) as stream:
        assert [event["seq"] for event in stream.take(2)] == seqs[1:]


def test_a_stream_never_goes_on_in_another_ledger_of_the_name(node: ServedNode, ledger: str) -> None:
    with streamed(node, ledger) as stream:
        place = stream.beginning["id"]
        assert node.ask("PUT", f"/v1/ledgers/{ledger}", {"deletion_protection": False}).status == 200
        old = node.ask("GET", f"/v1/ledgers/{ledger}").json["id"]
        assert node.ask("DELETE", f"/v1/ledgers/{ledger}").status == 204
        assert stream.next().problem == "ledger-unknown"
    assert refused(node, ledger, last=place).slug == "ledger-unknown"
    node.ledger(ledger)
    assert refused(node, ledger, last=place).slug == "ledger-replaced"
    assert refused(node, ledger, f"from=0&ledger_id={old}").slug == "ledger-replaced"


def test_tables_are_followed_from_their_creation_to_their_drop(node: ServedNode, ledger: str) -> None:
    tables = f"/v1/ledgers/{ledger}/tables"
    for name in ("trees", "birds"):
        assert node.ask("PUT", f"{tables}/{name}").status == 201
    first = put(node, ledger, "oak", "trees")
    put(node, ledger, "a")
    with streamed(node, ledger, "tables=trees,birds&from=0") as stream:
        assert [event["seq"] for event in stream.take(1)] == [first]
        put(node, ledger, "b")
        second = put(node, ledger, "wren", "birds")
        assert [event["seq"] for event in stream.take(1)] == [second]
        assert node.ask("DELETE", f"{tables}/trees").status == 200
        dropped = stream.next()
        assert dropped.data["revisions"] == []
        assert stream.next().problem == "table-dropped"
    created = node.ask("PUT", f"{tables}/trees").json["created_seq"]
    third = put(node, ledger, "elm", "trees")
    with streamed(node, ledger, "tables=trees&from=0") as stream:
        assert [event["seq"] for event in stream.take(2)] == [first, dropped.data["seq"]]
        assert f"begins with block {created}" in stream.next().data["detail"]
    # Each table of the name is named, not only the last one.
    for _ in range(2):
        assert node.ask("DELETE", f"{tables}/trees").status == 200
        assert node.ask("PUT", f"{tables}/trees").status == 201
    with streamed(node, ledger, "tables=trees&from=0") as stream:
        stream.take(2)
        assert f"begins with block {created}" in stream.next().data["detail"]
    assert refused(node, ledger, "tables=trees", last=dropped["id"]).slug == "table-dropped"
    with streamed(node, ledger, f"tables=trees&from={created}") as stream:
        place = stream.beginning["id"]
        assert [event["seq"] for event in stream.take(1)] == [third]
    # The connection may break before there is a change of the new table.
    with streamed(node, ledger, f"tables=trees&from={created}", last=place) as stream:
        assert [event["seq"] for event in stream.take(1)] == [third]


def test_a_stream_continues_across_the_drop_of_a_table_that_was_undropped(
    node: ServedNode, ledger: str
) -> None:
    tables, asked = f"/v1/ledgers/{ledger}/tables", "tables=trees&from=0"

    def undrop() -> None:
        answer = node.ask("POST", f"/v1/ledgers/{ledger}/query", {"statement": "UNDROP TABLE trees"})
        assert answer.status == 200

    assert node.ask("PUT", f"{tables}/trees").status == 201
    first = put(node, ledger, "oak", "trees")
    with streamed(node, ledger, asked) as stream:
        stream.take(1)
        assert node.ask("DELETE", f"{tables}/trees").status == 200
        dropped = stream.next()
        assert stream.next().problem == "table-dropped"
    # A rule of the dropped table is another change of its entry in the catalogue.
    assert node.ask("PUT", f"{tables}/trees/retention", {"keep_days": 0}).status == 200
    assert refused(node, ledger, "tables=trees", last=dropped["id"]).slug == "table-dropped"
    undrop()
    second = put(node, ledger, "elm", "trees")
    with streamed(node, ledger, "tables=trees", last=dropped["id"]) as stream:
        assert [event["seq"] for event in stream.take(1)] == [second]
        third = put(node, ledger, "fir", "trees")
        assert [event["seq"] for event in stream.take(1)] == [third]
    for start in range(first + 1, second + 1):
        with streamed(node, ledger, f"tables=trees&from={start}") as stream:
            assert [event["seq"] for event in stream.take(1)] == [second]
    # Another table takes the name later: the stream ends with the last drop.
    assert node.ask("DELETE", f"{tables}/trees").status == 200
    created = node.ask("PUT", f"{tables}/trees").json["created_seq"]
    with streamed(node, ledger, asked) as stream:
        assert [event["seq"] for event in stream.take(3)] == [first, second, third]
        stream.next()
        assert f"begins with block {created}" in stream.next().data["detail"]


def test_a_filtered_stream_shows_how_far_it_is(
    node: ServedNode, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.ask("PUT", f"/v1/ledgers/{ledger}/tables/trees")
    monkeypatch.setattr(change_events, "STREAM_PROGRESS_BLOCKS", 3)
    with streamed(node, ledger, "tables=trees") as stream:
        seqs = [put(node, ledger, key) for key in "abcdefg"]
        assert [(event["seq"], event["revisions"]) for event in stream.take(2)] == [
            (seqs[2], []),
            (seqs[5], []),
        ]
    monkeypatch.setattr(streams, "STREAM_HEARTBEAT_S", 0.05)
    with streamed(node, ledger, f"tables=trees&from={seqs[6]}") as stream:
        assert stream.next().data["seq"] == seqs[6]
        assert stream.next() == {}  # a comment


def test_erased_content_is_not_shown_and_erasures_are(node: ServedNode, ledger: str) -> None:
    seq = put(node, ledger, "a")
    put(node, ledger, "b")
    erasure = {"table": "cars", "key": "a", "versions": [0], "reason": "asked for"}
    erased = node.ask("POST", f"/v1/ledgers/{ledger}/erasures", erasure).json["seq"]
    with streamed(node, ledger, f"from={seq}&tables=cars") as stream:
        written, _, event = stream.take(3)
    assert written["revisions"][0]["erased"] == erased
    assert "data" not in written["revisions"][0]
    assert (event["kind"], event["seq"]) == ("erasure", erased)
    assert event["erasure"] == {"table": "cars", "table_id": "cars@1", "key": "a", "versions": [[0, 0]]}


@pytest.mark.parametrize(
    ("query", "last", "slug"),
    [
        ("from=99", None, "block-unknown"),
        ("tables=nothing", None, "table-unknown"),
        ("tables=a b", None, "invalid-parameter"),
        ("", "", "invalid-header"),
        ("", "yesterday", "invalid-header"),
        ("", "99", "block-unknown"),
        ("", "99-9f86d081884c7d65", "ledger-replaced"),
        ("", "1-9f86d081884c7d65", "ledger-replaced"),
    ],
)
def test_what_cannot_be_streamed_is_refused(
    node: ServedNode, ledger: str, query: str, last: str | None, slug: str
) -> None:
    assert refused(node, ledger, query.replace(" ", "%20"), last).slug == slug


def test_streams_have_a_limit_and_end_with_their_clients(
    node: ServedNode, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(streams, "CHANGE_STREAMS_MAX", 2)
    with streamed(node, ledger), streamed(node, ledger):
        answer = refused(node, ledger)
        assert (answer.slug, answer.json["limit"], answer.json["retryable"]) == ("stream-limit", 2, True)
    eventually(lambda: b"stele_change_streams 0.0" in node.ask("GET", "/metrics").body, "both have ended")


def test_one_principal_leaves_streams_to_the_others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streams, "CHANGE_STREAMS_MAX", 4)
    node = Guarded(tmp_path, {"access_control": True}).start()
    with ExitStack() as opened:
        opened.callback(node.stop)
        assert node.send(node.admin, "PUT", "/v1/ledgers/shared").status == 201
        greedy, other = node.token("greedy", "reader"), node.token("other", "reader")

        def status(token: str) -> int:
            connection = opened.enter_context(closing(http.client.HTTPConnection("127.0.0.1", node.port)))
            connection.request(
                "GET", "/v1/ledgers/shared/stream", headers={"Authorization": f"Bearer {token}"}
            )
            return opened.enter_context(connection.getresponse()).status

        assert [status(each) for each in (greedy, greedy, greedy, other)] == [200, 200, 503, 200]


def test_a_reader_that_stops_costs_little_memory(node: ServedNode, ledger: str) -> None:
    for number in range(10):
        body = {"text": "a" * 900_000}
        node.ask("PUT", f"/v1/ledgers/{ledger}/tables/cars/documents/{number}", body)
    request = f"GET /v1/ledgers/{ledger}/stream?from=0 HTTP/1.1\r\nHost: x\r\n\r\n".encode()
    with socket.socket() as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.connect(("127.0.0.1", node.port))
        connection.sendall(request)

        def unread() -> int:
            lines = node.ask("GET", "/metrics").body.decode().splitlines()
            return int(
                float(next(line for line in lines if line.startswith("stele_http_unread_bytes ")).split()[1])
            )

        eventually(lambda: unread() > 0, "the node waits for its reader")
        assert unread() < 2_000_000


def test_a_node_that_stops_sends_its_readers_elsewhere(tmp_path: Path) -> None:
    node = ServedNode(tmp_path).start()
    ledger = node.ledger("books")
    with streamed(node, ledger) as stream:
        node.stop()
        ended = stream.next()
    assert (ended.problem, ended.data["retryable"]) == ("shutting-down", True)


@pytest.mark.system
def test_a_node_that_needs_a_snapshot_is_not_ready_and_ends_its_streams(tmp_path: Path) -> None:
    node = ServedNode(tmp_path).start()
    ledger = node.ledger("behind")
    try:
        with streamed(node, ledger) as stream:
            node.node.services.health.sink.offered_index = 1 << 40
            assert node.ask("GET", "/readyz").slug == "not-caught-up"
            assert stream.next().problem == "not-caught-up"
    finally:
        node.stop()


async def test_a_browser_is_told_to_reconnect_after_a_passing_problem(
    node: ServedNode, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, browser = f"/v1/ledgers/{ledger}/stream", {"Accept": "text/event-stream"}
    assert node.ask("GET", "/v1/ledgers/none/stream", headers=browser).slug == "ledger-unknown"
    monkeypatch.setattr(limits, "REQUESTS_IN_FLIGHT_MAX", 0)
    assert node.ask("GET", path).slug == "overloaded"
    starting = await Opening().answer(SimpleNamespace(full=make_mocked_request("GET", path, browser)))
    for slug, response in (("overloaded", node.ask("GET", path, headers=browser)), ("starting", starting)):
        assert (response.status, response.headers["Content-Type"]) == (200, "text/event-stream")
        fields = dict(line.split(": ", 1) for line in response.body.decode().splitlines() if line)
        assert (fields["event"], fields["retry"]) == ("problem", "1000")
        assert json.loads(fields["data"])["type"].endswith(slug)
