import base64
import fcntl
import json
import socket
import sys
import threading
from contextlib import aclosing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest.mock import patch
from urllib.request import urlopen

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition, murmur2
from msgspec import Raw
from msgspec.structs import replace
from prometheus_client.parser import text_string_to_metric_families
from standardwebhooks.webhooks import Webhook

from stele.client import Delete, Ledger, Put
from stele.common.files import write_private
from stele.sink.kafka import KafkaDestination
from stele.sink.webhook import retry_after_s
from tests.commands import stele
from tests.ports import free_port
from tests.sink.lake import running
from tests.waiting import HANG_S, eventually

SECRETS = ["whsec_" + base64.b64encode(bytes([each]) * 32).decode() for each in (1, 2)]


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        for secret in SECRETS:
            event = Webhook(secret).verify(body, dict(self.headers))
        assert event["id"] == self.headers["webhook-id"]
        status = self.server.status_of(event)
        self.server.attempts.append(event["id"])
        if status == 204:
            self.server.events.append(event)
        self.send_response(status)
        self.send_header("Location", "/elsewhere")
        self.end_headers()

    def log_message(self, *_):
        pass


class Receiver(ThreadingHTTPServer):
    request_queue_size = 64


@contextmanager
def receiving():
    with Receiver(("127.0.0.1", 0), Handler) as server:
        server.events, server.attempts, server.status_of = [], [], lambda _: 204
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()


@pytest.fixture
def receiver(monkeypatch, books, tmp_path):
    monkeypatch.setenv("STELE_WEBHOOK_SECRET", " ".join(SECRETS))
    with receiving() as server:
        url = f"http://127.0.0.1:{server.server_port}/hook?token=hidden"
        server.arguments = ("webhook", books.name, url, "--position-file", tmp_path / "position")
        server.sink = lambda *options, **env: stele("sink", *server.arguments, "--once", *options, **env)
        yield server


def write_history(books):
    for amount in range(3):
        for key in "aüc":
            books.put("postings", key, {"amount": amount})
    books.with_context({"by": "eve"}).put("postings", "gone", {})
    books.delete("postings", "gone")
    books.erase("postings", "gone", "all", reason="asked")


def check_history(events):
    for key in "aüc":
        amounts = [each["data"]["document"]["amount"] for each in events if each["data"]["key"] == key]
        assert amounts == ["0.00", "1.00", "2.00"]
    gone = [each["type"] for each in events if each["data"]["key"] == "gone"]
    assert gone == ["document.put", "document.delete", "document.erased"]
    assert {"table.changed", "context.erased"} < {each["type"] for each in events}
    assert len({each["id"] for each in events}) == len(events) == 14


def test_webhooks_arrive_in_order_despite_failures_and_keep_their_ids(books, receiver, tmp_path):
    write_history(books)
    failures = {2: 500, 6: 429, 7: 404}
    receiver.status_of = lambda event: failures.pop(event["data"]["seq"], 204)
    for _ in range(2):
        assert receiver.sink().code == 0
        check_history(receiver.events)
    first, receiver.events = {each["id"] for each in receiver.events if each["data"]["seq"] >= 5}, []
    (tmp_path / "position").unlink()
    assert receiver.sink("--from", 5).code == 0
    assert {each["id"] for each in receiver.events} == first


@pytest.mark.parametrize("status", [307, 410, 413])
def test_a_lasting_refusal_stops_the_sink_and_skips_nothing(receiver, status):
    receiver.status_of = lambda _: status
    refused = receiver.sink()
    assert (refused.code, len(receiver.attempts)) == (4, 1)
    assert "hidden" not in refused.err
    receiver.status_of = lambda _: 204
    assert receiver.sink().code == 0
    assert [each["id"] for each in receiver.events] == receiver.attempts[:1]


def test_bad_settings_are_refused_before_anything_is_sent(receiver, tmp_path, monkeypatch):
    assert receiver.sink(STELE_WEBHOOK_SECRET="whsec_c2hvcnQ=").code == 1
    assert receiver.sink("--secret-file", tmp_path / "absent").code == 1
    assert receiver.sink("--metrics-listen", "nowhere").code == 2
    with (tmp_path / "position.lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert receiver.sink().code == 4
    (tmp_path / "position").write_text("{")
    assert receiver.sink().code == 4
    monkeypatch.setitem(sys.modules, "stele.sink.webhook", None)
    assert "[webhooks]" in receiver.sink().err
    assert not receiver.attempts


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "down_s", [pytest.param(1, marks=pytest.mark.system), pytest.param(60, marks=pytest.mark.slow)]
)
def test_lag_grows_while_the_destination_is_down_and_nothing_is_lost(books, receiver, down_s):
    address = f"127.0.0.1:{free_port()}"

    def metric(name):
        with urlopen(f"http://{address}/metrics") as response:
            families = text_string_to_metric_families(response.read().decode())
        return next(each.samples[0].value for each in families if each.name == f"stele_sink_{name}")

    with running(*receiver.arguments, "--metrics-listen", address) as process:
        eventually(lambda: receiver.events)
        receiver.status_of = lambda _: 503
        write_history(books)
        eventually(lambda: metric("lag_blocks") >= 13 and metric("lag_seconds") > down_s, within_s=2 * HANG_S)
        receiver.status_of = lambda _: 204
        eventually(lambda: metric("lag_blocks") == 0)
        process.terminate()
        assert process.wait(HANG_S) == 0
    check_history(receiver.events)


@contextmanager
def mock_brokers():
    """librdkafka's mock cluster, which lives as long as its producer."""
    owner = Producer({"test.mock.num.brokers": 3})
    yield ",".join(
        f"{each.host}:{each.port}" for each in owner.list_topics("events", HANG_S).brokers.values()
    )
    del owner


class LimitedProducer(Producer):
    """Adds a broker's size limit, which the mock cluster lacks. It ignores compression.

    As Apache Kafka does, a partition stores the messages behind a refused one unless it has acknowledged any.
    """

    size_bytes_max = 1_048_588
    _known = _with_gap = frozenset()

    def produce(self, topic, value, key, *, headers, on_delivery):
        def note(error, message):
            self._known |= {partition}
            on_delivery(error, message)

        partition = partition_of(key)
        if len(value) > self.size_bytes_max:
            self._with_gap |= {partition}
            on_delivery(KafkaError(KafkaError.MSG_SIZE_TOO_LARGE), None)
        elif partition in self._with_gap & self._known:
            on_delivery(KafkaError(KafkaError.OUT_OF_ORDER_SEQUENCE_NUMBER), None)
        else:
            super().produce(topic, value, key, headers=headers, on_delivery=note)


def partition_of(key):
    return murmur2(key, 4)  # The mock cluster's number of partitions.


@pytest.fixture
def brokers(monkeypatch):
    monkeypatch.setattr("stele.sink.kafka.Producer", LimitedProducer)
    with mock_brokers() as addresses:
        yield addresses


def consumed(brokers):
    settings = {"group.id": "test", "enable.auto.commit": False, "fetch.wait.max.ms": 10}
    consumer = Consumer({"bootstrap.servers": brokers, **settings})
    parts = [TopicPartition("events", each, 0) for each in consumer.list_topics().topics["events"].partitions]
    count = sum(consumer.get_watermark_offsets(each)[1] for each in parts)
    consumer.assign(parts)
    messages = consumer.consume(count, HANG_S)
    consumer.close()
    return messages


def to_kafka(books, brokers, folder, properties="", *options):
    write_private(folder / "properties", properties.encode())
    files = "--position-file", folder / "position", "--properties-file", folder / "properties"
    return stele("sink", "kafka", books.name, "events", "--brokers", brokers, "--once", *files, *options).code


def test_kafka_gets_every_event_in_order_after_an_outage(books, brokers, tmp_path):
    write_history(books)
    with socket.socket() as closed, patch("stele.sink.kafka.BATCH_TIMEOUT_S", 0.1):
        closed.bind(("127.0.0.1", 0))
        down = f"127.0.0.1:{closed.getsockname()[1]}"
        assert to_kafka(books, down, tmp_path, "", "--timeout-s", 2) == 5
    assert to_kafka(books, brokers, tmp_path) == 0
    messages = consumed(brokers)
    events = [json.loads(each.value()) for each in messages]
    check_history(events)
    assert [dict(each.headers())["id"].decode() for each in messages] == [each["id"] for each in events]
    assert (
        len({each.partition() for each in messages if each.key() == f"{books.name}/postings/ü".encode()}) == 1
    )


def test_a_message_that_is_too_large_stops_the_sink(books, brokers, tmp_path, monkeypatch):
    books.put("postings", "k", {"note": "x" * 1_048_500})
    books.put("postings", "k", {})
    assert to_kafka(books, brokers, tmp_path, "acks=0") == 1
    assert to_kafka(books, brokers, tmp_path, "transactional.id=x") == 1
    assert to_kafka(books, brokers, tmp_path, "no.such.property=1") == 1
    assert to_kafka(books, brokers, tmp_path, "# Small\nmessage.max.bytes = 2000") == 4
    assert to_kafka(books, brokers, tmp_path) == 4
    monkeypatch.setattr(LimitedProducer, "size_bytes_max", 2 << 20)
    assert to_kafka(books, brokers, tmp_path, "acks=-1") == 0
    found = [json.loads(each.value())["data"] for each in consumed(brokers)]
    assert [each["version"] for each in found if each["key"] == "k"] == [0, 1]


def test_no_event_overtakes_a_refused_one_on_a_partition_that_has_acknowledged_none(books, brokers, tmp_path):
    used = {partition_of(f"{books.name}/{each}".encode()) for each in ("$tables/postings", "postings/a")}
    key = next(
        each
        for each in "bcdefghijklmnopqrstuvwxyz"
        if partition_of(f"{books.name}/postings/{each}".encode()) not in used
    )
    for name, note in ("a", ""), ("a", ""), (key, "x" * 1_048_500), (key, ""):
        books.put("postings", name, {"note": note})
    assert to_kafka(books, brokers, tmp_path, "", "--interval-s", HANG_S) == 4
    assert key not in last_events(brokers)


@pytest.mark.parametrize(
    "lasting", ["MSG_SIZE_TOO_LARGE", "CLUSTER_AUTHORIZATION_FAILED", "UNSUPPORTED_FOR_MESSAGE_FORMAT"]
)
def test_a_lasting_refusal_stops_the_sink_although_another_failure_precedes_it(
    books, brokers, tmp_path, monkeypatch, lasting
):
    def refuse(_, topic, value, key, *, headers, on_delivery):
        code = getattr(KafkaError, lasting) if key.endswith(b"/k") else KafkaError._PURGE_QUEUE
        on_delivery(KafkaError(code), None)

    books.put("postings", "k", {})
    monkeypatch.setattr(LimitedProducer, "produce", refuse)
    assert to_kafka(books, brokers, tmp_path, "", "--interval-s", HANG_S, "--timeout-s", 1) == 4


def describe_as(monkeypatch, *answers):
    """Kafka gives these policies or error codes in turn, and then the last one again."""
    left = list(answers)

    def cleanup_policy(_):
        answer = left.pop(0) if len(left) > 1 else left[0]
        if isinstance(answer, int):
            raise KafkaException(KafkaError(answer))
        return answer

    monkeypatch.setattr(KafkaDestination, "_cleanup_policy", cleanup_policy)


def last_events(brokers):
    """The data of each key's last event, which compaction keeps."""
    events = [json.loads(each.value())["data"] for each in consumed(brokers)]
    return {each["key"]: each for each in events}


@pytest.mark.parametrize("policy", ["compact", "compact,delete", "delete", None])
def test_the_current_document_follows_an_erasure_on_a_compacted_topic(
    books, brokers, tmp_path, monkeypatch, policy
):
    if policy:  # The mock cluster does not describe topics.
        describe_as(monkeypatch, policy)
    for key in 2 * ["kept", "rewritten", "deleted", "erased"]:
        books.put("postings", key, {})
    books.delete("postings", "deleted")
    for key in ("kept", "rewritten", "deleted"):
        books.erase("postings", key, [0], reason="asked")
    books.erase("postings", "erased", "all", reason="asked")
    books.put("postings", "rewritten", {})
    assert to_kafka(books, brokers, tmp_path) == 0
    events = [json.loads(each.value()) for each in consumed(brokers)]
    repeated = [each for number, each in enumerate(events) if each in events[:number]]
    if policy != "delete":
        assert repeated == [each for each in events if each["data"]["key"] == "kept"][-1:]
        assert repeated[0]["data"]["version"] == 1
    else:
        assert not repeated


@pytest.mark.parametrize(
    ("answers", "kept"),
    [
        ([KafkaError._TIMED_OUT, KafkaError._TRANSPORT, "delete"], ""),
        ([KafkaError.TOPIC_AUTHORIZATION_FAILED, "delete"], "a"),
        (["delete", KafkaError.NOT_CONTROLLER], ""),
        ([KafkaError._UNSUPPORTED_FEATURE], "ab"),
        ([KafkaError._TIMED_OUT], "ab"),
    ],
    ids=["late", "allowed later", "no controller for now", "unsupported", "never answered"],
)
def test_a_failed_request_for_the_topics_settings_neither_lasts_nor_stops_the_sink(
    books, brokers, tmp_path, monkeypatch, answers, kept
):
    describe_as(monkeypatch, *answers)
    monkeypatch.setattr(KafkaDestination, "batch_size_bytes", 1)
    for _ in range(2):
        books.write([Put("postings", key, {}) for key in "ab"])
    for key in "ab":
        books.erase("postings", key, [0], reason="asked")
    assert to_kafka(books, brokers, tmp_path, "", "--timeout-s", 2) == 0
    assert {key for key in "ab" if "document" in last_events(brokers)[key]} == set(kept)


@pytest.mark.parametrize("earlier", ["compact", "delete", "delete, no erasure", "0.6.0"])
def test_the_sink_stops_at_compaction_that_follows_an_erasure(books, brokers, tmp_path, monkeypatch, earlier):
    def stops():
        return {0: False, 4: True}[to_kafka(books, brokers, tmp_path)]

    position = tmp_path / "position"
    describe_as(monkeypatch, earlier)
    for _ in range(2):
        books.put("postings", "a", {})
    if earlier != "delete, no erasure":
        books.erase("postings", "a", [0], reason="asked")
    assert not stops()
    assert not stops()
    if earlier == "0.6.0":
        saved = json.loads(position.read_text())
        del saved["has_bare_erasure"]
        position.write_text(json.dumps(saved))
    describe_as(monkeypatch, "compact")
    assert [stops(), stops()] == 2 * [earlier in ("delete", "0.6.0")]
    position.unlink()
    assert [stops(), stops()] == [False, False]
    assert last_events(brokers)["a"]["version"] == 1


@pytest.mark.parametrize("erases_later", [False, True])
def test_a_position_of_060_continues_before_the_first_erasure(
    books, brokers, tmp_path, monkeypatch, erases_later
):
    describe_as(monkeypatch, "compact")
    for _ in range(2):
        books.put("postings", "a", {})
    assert to_kafka(books, brokers, tmp_path) == 0
    position = tmp_path / "position"
    saved = json.loads(position.read_text())
    del saved["has_bare_erasure"]
    position.write_text(json.dumps(saved))
    if erases_later:
        books.erase("postings", "a", [0], reason="asked")
    for _ in range(2):
        assert to_kafka(books, brokers, tmp_path) == 0
    assert last_events(brokers)["a"]["version"] == 1


def test_an_erasure_in_an_interrupted_batch_of_060_stops_the_sink(books, brokers, tmp_path, monkeypatch):
    describe_as(monkeypatch, "compact")
    position = tmp_path / "position"
    for _ in range(2):
        books.put("postings", "a", {})
    assert to_kafka(books, brokers, tmp_path) == 0
    saved = json.loads(position.read_text())
    books.erase("postings", "a", [0], reason="asked")
    assert to_kafka(books, brokers, tmp_path) == 0
    del saved["has_bare_erasure"]
    position.write_text(json.dumps(saved | {"begun": json.loads(position.read_text())["position"]}))
    assert to_kafka(books, brokers, tmp_path) == 4


def test_erasures_read_a_block_once_and_repeat_only_their_documents(books, brokers, tmp_path, monkeypatch):
    describe_as(monkeypatch, "compact")
    books.create_table("others")
    for _ in range(3):
        seq = books.write([Put("others", "a", {}), *(Put("postings", key, {}) for key in "abc")]).seq
    assert to_kafka(books, brokers, tmp_path) == 0
    before = [each.value() for each in consumed(brokers)]
    for key, version in ("a", 0), ("b", 0), ("a", 1):
        books.erase("postings", key, [version], reason="asked")
    with patch.object(Ledger, "changes_as", autospec=True, side_effect=Ledger.changes_as) as streams:
        assert to_kafka(books, brokers, tmp_path, "", "--interval-s", HANG_S) == 0
    assert [each.kwargs.get("from_seq") for each in streams.call_args_list].count(seq) == 1
    after = [(each.key().decode(), each.value()) for each in consumed(brokers)]
    repeated = [key for key, value in after if value in before and after.count((key, value)) > 1]
    assert sorted(repeated) == [f"{books.name}/postings/{key}" for key in "aabb"]


def test_an_erasure_in_a_dropped_table_keeps_the_document_of_its_successor(
    books, brokers, tmp_path, monkeypatch
):
    describe_as(monkeypatch, "compact")
    for key in "ab":
        books.put("postings", key, {"note": "SECRET"})
    books.drop_table("postings")
    books.create_table("postings")
    books.put("postings", "a", {"note": "new"})
    books.erase_subject(books.plan_erasure(where="note = 'SECRET'", reason="asked"))
    assert to_kafka(books, brokers, tmp_path) == 0
    last = last_events(brokers)
    assert (last["a"]["document"], last["b"]["versions"]) == ({"note": "new"}, [[0, 0]])


def test_a_repeated_event_lacks_an_erased_context_that_a_follower_still_has(
    books, brokers, tmp_path, monkeypatch
):
    describe_as(monkeypatch, "compact")
    books.put("postings", "k", {})
    written = books.with_context({"by": "SECRET"}).put("postings", "k", {"note": "kept"})
    erased = books.erase("_stele_contexts", written.tx, "all", reason="asked")
    books.erase("postings", "k", [0], reason="asked")
    changes_as = Ledger.changes_as

    async def lagging(ledger, kind, **start):
        async with aclosing(changes_as(ledger, kind, **start)) as changes:
            async for each in changes:
                is_stale = start.get("from_seq") == written.seq
                yield (
                    replace(each, context=Raw(b'{"by":"SECRET"}'), context_erased=None) if is_stale else each
                )

    monkeypatch.setattr(Ledger, "changes_as", lagging)
    assert to_kafka(books, brokers, tmp_path) == 0
    last = last_events(brokers)["k"]
    assert "SECRET" not in str(last)
    assert (last["document"]["note"], last["context_erased"]) == ("kept", erased.seq)


@pytest.mark.parametrize("policy", ["compact", "delete"])
def test_no_last_event_of_a_compacted_topic_keeps_an_erased_context(
    books, brokers, tmp_path, monkeypatch, policy
):
    describe_as(monkeypatch, policy)
    books.create_table("others")
    books.put("postings", "deleted", {})
    puts = [Put("postings", key, {"n": 1}) for key in ("kept", "rewritten", "erased")]
    operations = [*puts, Delete("postings", "deleted"), Put("others", "unselected", {})]
    written = books.with_context({"by": "SECRET"}).write(operations)
    books.put("postings", "rewritten", {"n": 2})
    books.erase("postings", "erased", "all", reason="asked")
    assert to_kafka(books, brokers, tmp_path, "", "--table", "postings") == 0
    before = len(consumed(brokers))
    books.erase("_stele_contexts", written.tx, "all", reason="asked")
    assert to_kafka(books, brokers, tmp_path, "", "--table", "postings") == 0
    assert len(consumed(brokers)) - before == (3 if policy == "compact" else 1)
    last = last_events(brokers)
    assert ("SECRET" in str(last)) == (policy == "delete")
    assert [last[key]["document"] for key in ("kept", "rewritten")] == [{"n": 1}, {"n": 2}]


@pytest.mark.parametrize("while_running", [False, True])
def test_the_sink_stops_at_a_topic_that_was_created_again(
    books, brokers, tmp_path, monkeypatch, while_running
):
    ids = ["first"]  # The mock cluster neither describes nor deletes topics.
    monkeypatch.setattr(KafkaDestination, "_topic_id", lambda _: ids.pop(0) if ids[1:] else ids[0], False)
    books.put("postings", "a", {})
    assert to_kafka(books, brokers, tmp_path) == 0
    sent = len(consumed(brokers))
    ids[:] = ["first", "second"] if while_running else ["second"]
    if while_running:
        books.put("postings", "b", {})
    assert [to_kafka(books, brokers, tmp_path) for _ in range(2)] == [4, 4]
    assert len(consumed(brokers)) == sent
    (tmp_path / "position").unlink()
    assert [to_kafka(books, brokers, tmp_path) for _ in range(2)] == [0, 0]
    assert len(consumed(brokers)) == 2 * sent + while_running


def test_a_webhook_goes_through_the_proxy_and_keeps_its_password(books, receiver, tmp_path):
    write_history(books)
    proxy = f"http://ann:hidden@127.0.0.1:{receiver.server_port}"  # The receiver takes any target.
    arguments = "webhook", books.name, "http://hooks.invalid/", "--position-file", tmp_path / "position"
    done = stele("sink", *arguments, "--once", http_proxy=proxy, no_proxy="other.invalid")
    assert done.code == 0, done.err
    assert receiver.events
    assert "hidden" not in done.out + done.err


def test_a_failed_login_stops_the_sink(books, brokers, tmp_path, monkeypatch):
    monkeypatch.setattr("stele.sink.kafka.BATCH_TIMEOUT_S", 2.0)
    login = "security.protocol=sasl_plaintext\nsasl.mechanism=PLAIN\nsasl.username=a\nsasl.password=b"
    books.put("postings", "k", {})
    assert to_kafka(books, brokers, tmp_path, login) == 4


@pytest.mark.parametrize(
    ("header", "wait_s"),
    [
        ("7", 7),
        ("Thu, 01 Jan 1970 00:02:00 GMT", 20),
        ("Thu, 01 Jan 1970 00:00:00 GMT", 0),
        ("soon", 0),
        ("", 0),
    ],
)
def test_retry_after_is_a_number_or_a_date(header, wait_s):
    assert retry_after_s(header, now_s=100) == wait_s
