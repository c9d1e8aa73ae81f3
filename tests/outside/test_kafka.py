"""The Kafka sink with a broker of Apache Kafka. What a consumer reads is compared with the journal."""

import base64
import itertools
import json
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ResourcePatternType,
    ResourceType,
)

from stele.client import BlockingClient
from stele.common.files import write_private
from tests.commands import stele
from tests.outside.kafka_broker import PASSWORD, USER, kafka_broker
from tests.sink.lake import running
from tests.waiting import HANG_S, eventually

pytestmark = [pytest.mark.extended, pytest.mark.timeout(600)]

_numbers = itertools.count()


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with kafka_broker(tmp_path_factory.mktemp("kafka")) as started:
        yield started


@pytest.fixture(scope="module")
def cluster(start_for_module):
    return start_for_module(access_control=True)


@pytest.fixture
def site(broker, cluster, tmp_path, monkeypatch):
    """A ledger with the table `orders`. The sink has only the role `reader` on it."""
    with BlockingClient(cluster.endpoints, token=cluster.token) as admin:
        ledger = admin.ledger(admin.create_ledger(f"sales{next(_numbers)}").name)
        ledger.create_table("orders")
        admin.add_grant("sink", "reader", ledger=ledger.name)
        monkeypatch.setenv("STELE_TOKEN", admin.create_token("sink", datetime.now(UTC) + timedelta(hours=1)))
        monkeypatch.setenv("STELE_ENDPOINTS", cluster.endpoints[0])
        monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
        yield Site(broker, ledger, tmp_path)


class Site:
    """A ledger, its sink, and a topic with the ledger's name."""

    def __init__(self, broker, ledger, folder):
        self.broker, self.ledger, self.topic = broker, ledger, ledger.name
        self._position, self._properties = folder / "position", folder / "properties"
        self._options = "--brokers", broker.address

    def log_in(self, mechanism="PLAIN", password=PASSWORD, more=""):
        login = f"sasl.mechanism={mechanism}\nsasl.username={USER}\nsasl.password={password}"
        self._properties.unlink(missing_ok=True)
        write_private(self._properties, f"security.protocol=sasl_plaintext\n{login}\n{more}".encode())
        self._options = "--brokers", self.broker.sasl_address, "--properties-file", self._properties

    def allow(self, operation):
        topic = ResourceType.TOPIC, self.topic, ResourcePatternType.LITERAL
        rule = AclBinding(*topic, f"User:{USER}", "*", operation, AclPermissionType.ALLOW)
        self.broker.administer("create_acls", rule)
        self.broker.settle()

    def configure(self, name, value):
        entry = ConfigEntry(name, str(value), incremental_operation=AlterConfigOpType.SET)
        topic = ConfigResource(ResourceType.TOPIC, self.topic, incremental_configs=[entry])
        self.broker.administer("incremental_alter_configs", topic)
        self.broker.settle()

    @property
    def arguments(self):
        return "kafka", self.ledger.name, self.topic, "--position-file", self._position, *self._options

    def sink(self, *options, code=0):
        done = stele("sink", *self.arguments, "--once", *options)
        assert done.code == code, done.err
        return done.err

    def delivered_seq(self):
        position = self._position.exists() and json.loads(self._position.read_text()).get("position")
        return int(position.partition("-")[0]) if position else -1

    def wait_for(self, seq):
        what = f"block {seq} is delivered"
        eventually(
            lambda: self.delivered_seq() >= seq, what, within_s=2 * HANG_S, progress=self.delivered_seq
        )

    def events(self):
        """All events of the topic, in the order of each partition."""
        settings = {"group.id": "test", "enable.auto.commit": False, "enable.partition.eof": True}
        with closing(Consumer({"bootstrap.servers": self.broker.address, **settings})) as consumer:
            unread = set(consumer.list_topics(self.topic, HANG_S).topics[self.topic].partitions)
            consumer.assign([TopicPartition(self.topic, each, OFFSET_BEGINNING) for each in unread])
            events = []
            while unread:
                message = consumer.poll(HANG_S)
                if message.error():
                    assert message.error().code() == KafkaError._PARTITION_EOF
                    unread.discard(message.partition())
                    continue
                event = json.loads(message.value())
                assert message.key().decode() == "{ledger}/{table}/{key}".format(**event["data"])
                assert dict(message.headers()) == {name: event[name].encode() for name in ("id", "type")}
                events.append(event)
        return events

    def consumed(self):
        """Each key's revisions, as read by a consumer that ignores the ids which it has seen."""
        first = {}
        for event in self.events():
            assert first.setdefault(event["id"], event) == event
        revisions = {}
        for event in first.values():
            if event["type"] in ("document.put", "document.delete"):
                data = event["data"]
                revision = data["seq"], data["version"], event["type"], data.get("document")
                revisions.setdefault(data["key"], []).append(revision)
        return revisions

    def journal(self):
        """Each key's revisions, from the blocks and not from the change stream that the sink reads."""
        revisions = {}
        for block in self.ledger.blocks():
            for each in block["revisions"]:
                leaf = each["leaf"]
                if leaf["table"].startswith("orders@"):
                    revision = (
                        block["header"]["seq"],
                        leaf["version"],
                        f"document.{leaf['op']}",
                        each.get("data"),
                    )
                    revisions.setdefault(leaf["key"], []).append(revision)
        return revisions

    def check(self):
        journal = self.journal()
        assert journal
        assert self.consumed() == journal


def noise(size_bytes):
    """Text that the producer cannot compress."""
    return base64.b64encode(random.randbytes(size_bytes)).decode()[:size_bytes]


@contextmanager
def writing(ledger):
    """Two writers update and delete a few documents each, until the end of the block."""
    is_done = threading.Event()

    def write(writer):
        chance = random.Random(writer)
        for number in itertools.count():
            key = f"ü{writer}-{chance.randrange(20)}"
            ledger.put("orders", key, {"number": number, "note": "x" * chance.randrange(2_000)})
            if chance.random() < 0.1:
                ledger.delete("orders", key)
            if is_done.wait(0.01):
                return

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, each) for each in range(2)]
        try:
            yield
        finally:
            is_done.set()
    for each in writers:
        each.result()


def test_nothing_is_lost_or_reordered_when_the_sink_and_the_broker_are_killed(site):
    broker, ledger = site.broker, site.ledger
    broker.create_topic(site.topic, partitions=4)
    site.allow(AclOperation.WRITE)
    site.log_in("SCRAM-SHA-512")

    def wait_for_writes():
        size = ledger.info().size
        eventually(lambda: ledger.info().size > size + 50, "the ledger grows")

    with writing(ledger):
        for _ in range(3):
            with running(*site.arguments):
                site.wait_for(ledger.info().size + 50)
        with running(*site.arguments) as process:  # This sink outlives the broker.
            site.wait_for(ledger.info().size + 50)
            broker.kill()
            broker.start()
            site.wait_for(ledger.info().size + 50)
            assert process.poll() is None
            broker.kill()
            wait_for_writes()  # The sink is then killed in the middle of a batch.
        with running(*site.arguments) as process:  # This sink starts before the broker.
            broker.start()
            site.wait_for(ledger.info().size + 50)
            assert process.poll() is None
    site.sink()
    site.check()


@pytest.mark.parametrize("is_first", [True, False], ids=["first of its producer", "behind others"])
def test_no_event_overtakes_a_message_above_the_default_limit(site, is_first):
    site.broker.create_topic(site.topic)
    site.ledger.put("orders", "k", {})
    if is_first:
        site.sink()
    site.ledger.put("orders", "k", {"note": noise(2**20 - len('{"note":""}'))})
    site.ledger.put("orders", "k", {"note": "small"})
    assert "2097152 bytes in the topic's max.message.bytes" in site.sink(code=4)
    assert site.consumed() == {"k": site.journal()["k"][:1]}
    site.configure("max.message.bytes", 2097152)
    site.sink()
    site.check()


def test_the_broker_creates_a_missing_topic(site):
    for number in range(20):
        site.ledger.put("orders", f"k{number // 2}", {"number": number})
    site.sink()
    site.check()
    seqs = [each["data"]["seq"] for each in site.events()]
    assert seqs == sorted(set(seqs))


def test_a_topic_that_was_created_again_stops_the_sink(site, tmp_path):
    site.ledger.put("orders", "k", {})
    site.sink()
    site.broker.administer("delete_topics", site.topic)
    site.broker.settle()
    site.broker.create_topic(site.topic)
    site.sink(code=4)
    (tmp_path / "position").unlink()
    site.sink()
    site.check()


def test_the_sink_waits_for_a_topic_that_is_not_created_automatically(site):
    site.ledger.put("orders", "k", {})
    site.allow(AclOperation.WRITE)
    site.log_in(more="allow.auto.create.topics=false\ntopic.metadata.propagation.max.ms=100")
    assert "Unknown topic" in site.sink("--timeout-s", 2, code=5)
    site.broker.create_topic(site.topic)
    site.sink()
    site.check()


def test_a_missing_topic_or_permission_stops_the_sink(site):
    site.ledger.put("orders", "k", {})
    site.log_in()
    assert "allow the sink to write" in site.sink(code=4)
    site.allow(AclOperation.WRITE)
    assert "Create the topic" in site.sink(code=4)
    site.broker.create_topic(site.topic)
    site.sink()
    site.check()


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-512"])
def test_a_wrong_password_stops_the_sink(site, mechanism, monkeypatch, caplog):
    site.ledger.put("orders", "k", {})
    site.broker.create_topic(site.topic)
    site.allow(AclOperation.WRITE)
    site.log_in(mechanism, "hidden-but-wrong")
    with monkeypatch.context() as patch:
        patch.setattr("stele.sink.kafka.BATCH_TIMEOUT_S", 2.0)
        refusal = site.sink(code=4)
    assert "Authentication failed" in refusal
    assert not site.events()
    site.log_in(mechanism)
    assert "hidden" not in refusal + site.sink() + caplog.text
    site.check()


def test_compaction_removes_erased_contents_and_keeps_current_documents(site):
    ledger = site.ledger
    site.broker.create_topic(site.topic, settings={"cleanup.policy": "compact"})
    site.allow(AclOperation.WRITE)
    site.allow(AclOperation.DESCRIBE_CONFIGS)
    site.log_in()
    for key in ("corrected", "erased"):
        ledger.put("orders", key, {"note": "SECRET"})
    for key in ("corrected", "untouched"):
        ledger.put("orders", key, {"note": key})
    site.sink()
    ledger.erase("orders", "corrected", [0], reason="asked")
    ledger.erase("orders", "erased", "all", reason="asked")
    site.sink()
    assert str(site.events()).count("SECRET") == 2

    # The cleaner leaves the active segment alone, and only a new message rolls that segment.
    site.configure("max.compaction.lag.ms", 1)
    ledger.put("orders", "later", {})
    site.sink()
    eventually(lambda: "SECRET" not in str(site.events()), "the cleaner has run", within_s=2 * HANG_S)
    current = {key: revisions[-1:] for key, revisions in site.journal().items() if key != "erased"}
    assert site.consumed() == current
    assert [each["type"] for each in site.events() if each["data"]["key"] == "erased"] == ["document.erased"]


def test_the_current_document_follows_an_erasure_if_the_topics_settings_are_unknown(site):
    site.broker.create_topic(site.topic)
    site.allow(AclOperation.WRITE)
    site.log_in()
    for number in range(2):
        site.ledger.put("orders", "k", {"number": number})
    site.ledger.erase("orders", "k", [0], reason="asked")
    site.sink()
    assert [each["data"].get("versions") for each in site.events()] == [None, None, None, [[0, 0]], None]
    site.check()
