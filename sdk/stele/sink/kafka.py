"""A sink destination that publishes changes to a Kafka topic. Requires the package extra `kafka`."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from functools import partial
from time import monotonic
from typing import Any

from confluent_kafka import KafkaError, KafkaException, Message, Producer, TopicCollection
from confluent_kafka.admin import (  # type: ignore[attr-defined]
    AdminClient,
    ClusterMetadata,
    ConfigResource,
    ResourceType,
)
from msgspec.structs import replace

from stele.client import Gone, Invalid, Ledger, NotFound, SteleError
from stele.format.names import table_name
from stele.rules.system import CONTEXTS_TABLE, SYSTEM_TABLES
from stele.sink.changes import ABSENT, RawChange, selected
from stele.sink.destination import Progress
from stele.sink.errors import DestinationDown, DestinationRefused
from stele.sink.events import Event, events_of
from stele.sink.position_file import PositionFile

_MESSAGE_SIZE_BYTES_MAX = 2 << 20
_DEFAULTS = {
    "client.id": "stele-sink",
    "compression.type": "lz4",
    "message.max.bytes": str(_MESSAGE_SIZE_BYTES_MAX),
    "partitioner": "murmur2_random",  # As Java's producer.
}
_REQUIRED = {
    "enable.idempotence": "true",
    "enable.gapless.guarantee": "true",
    "acks": "all",
    "message.timeout.ms": "0",
    "delivery.timeout.ms": "0",
}
"""Producer settings that store no message after a failed one. A timed-out message would leave a gap."""

BATCH_TIMEOUT_S = 30.0

_LASTING = {
    KafkaError.MSG_SIZE_TOO_LARGE: (
        f"Allow {_MESSAGE_SIZE_BYTES_MAX} bytes in the topic's max.message.bytes "
        "and in the producer's message.max.bytes"
    ),
    KafkaError.RECORD_LIST_TOO_LARGE: "Change Kafka's settings",
    KafkaError.INVALID_RECORD: "Change Kafka's settings",
    KafkaError.TOPIC_AUTHORIZATION_FAILED: "Create the topic if it is missing, allow the sink to write",
    KafkaError.CLUSTER_AUTHORIZATION_FAILED: "Allow the sink IdempotentWrite on the cluster",
    KafkaError.UNSUPPORTED_FOR_MESSAGE_FORMAT: "Set compression.type=none, or upgrade the topic's format",
    KafkaError._AUTHENTICATION: "Change Kafka's settings",
}
"""The errors that stop the sink, with their remedies."""

_FLUSH_S = 0.2
_REQUEST_TIMEOUT_S = 10.0
_DESCRIBE_ATTEMPTS_MAX = 3
_logger = logging.getLogger("stele.sink")
_is_topic = re.compile(r"(?!\.\.?$)[A-Za-z0-9._-]{1,249}").fullmatch


def parse_properties(text: str) -> dict[str, str]:
    """Read lines of name=value. Raises Invalid."""
    properties = {}
    for number, line in enumerate(map(str.strip, text.splitlines()), 1):
        if line and not line.startswith("#"):
            name, equals, value = line.partition("=")
            if not equals:
                raise Invalid(f"line {number} of Kafka's properties is not name=value")
            properties[name.strip()] = value.strip()
    return properties


class KafkaDestination:
    """Produces a message for each event. `properties` are librdkafka's, with `bootstrap.servers`."""

    batch_size_bytes = 4 << 20
    _producer: Producer

    def __init__(self, topic: str, properties: Mapping[str, str], position: PositionFile) -> None:
        """Configure the producer for `topic`. Raises Invalid."""
        if not _is_topic(topic):
            raise Invalid("a topic's name has 1 to 249 letters, digits, dots, underscores and hyphens")
        if not properties.get("bootstrap.servers"):
            raise Invalid("name at least one Kafka broker, as HOST:PORT")
        for name, value in _REQUIRED.items():
            if properties.get(name, value) != value and (name, properties[name]) != ("acks", "-1"):
                raise Invalid(f"the sink needs {name}={value} to keep events complete and in order")
        if properties.get("transactional.id"):
            raise Invalid("the sink uses no transactions of Kafka: remove transactional.id")
        self._connection_error: KafkaError | None = None
        self._admin: AdminClient | None = None
        self._was_compacted: bool | None = None
        self._is_first_open = True
        self._tables: tuple[str, ...] = ()
        self._topic = topic
        self._properties = {**_DEFAULTS, **properties, **_REQUIRED}
        self._position = position

    @asynccontextmanager
    async def open(self, ledger: Ledger, tables: tuple[str, ...]) -> AsyncIterator[Progress]:
        self._tables = tables
        brokers = sorted(each.strip() for each in self._properties["bootstrap.servers"].split(","))
        async with self._position.open(ledger, tables, f"{','.join(brokers)}/{self._topic}") as progress:
            await self._position.rule_out_bare_erasure(ledger)
            try:
                self._producer = Producer(
                    {**self._properties, "logger": _logger, "error_cb": self._note_error}
                )
            except KafkaException as error:
                raise Invalid(f"Kafka's properties are invalid: {error.args[0].str()}") from error
            try:
                if self._position.has_bare_erasure and self._is_first_open:
                    self._is_first_open = False
                    # A broker that does not answer is reported by the next write.
                    with suppress(KafkaException, DestinationDown):
                        self._note_policy(await asyncio.to_thread(self._cleanup_policy))
                if self._position.topic_id is not None:
                    await self._check_topic()
                yield progress
            finally:
                self._discard_producer()

    def _note_error(self, error: KafkaError) -> None:
        if error.code() != KafkaError._ALL_BROKERS_DOWN:
            self._connection_error = error

    def _discard_producer(self) -> None:
        try:
            self._producer.purge(blocking=False)
            self._producer.flush(_FLUSH_S)  # Unread delivery reports would keep their events in memory.
        except KafkaException as error:
            _logger.warning("closing the producer: %s", error)
        del self._producer
        self._admin = None

    async def write(self, ledger: Ledger, changes: Sequence[RawChange]) -> None:
        with self._position.advancing(changes[-1].position):
            is_checked = self._position.topic_id is not None and await self._check_topic()
            await self._send(events_of(ledger.name, changes))
            if not is_checked:  # The first message may have created the topic.
                await self._check_topic()
            erased = {
                (each.erasure.table, each.erasure.key): each.seq
                for each in changes
                if each.erasure is not None and each.erasure.table not in SYSTEM_TABLES
            }
            contexts = {
                each.erasure.key: each.seq for each in changes if each.erasure and each.erases_context
            }
            may_compact = bool(erased or contexts) and await asyncio.to_thread(self._may_compact)
            async with aclosing(_current_events(ledger, erased)) as blocks:
                async for events in blocks:
                    if not may_compact:
                        self._position.note_bare_erasure()
                        break
                    # Compaction keeps a key's last event, which must not be the erasure of an older version.
                    await self._send(events)
            if may_compact:
                for tx, erased_seq in contexts.items():
                    await self._send(await _events_without_context(ledger, self._tables, tx, erased_seq))

    async def _check_topic(self) -> bool:
        """Raise DestinationRefused if the topic was created again. Returns False if Kafka does not tell."""
        try:
            topic_id = await asyncio.to_thread(self._topic_id)
        except (KafkaException, DestinationDown):
            return False  # The saved id stays, so a later check notices a change.
        if topic_id is None:
            return False
        if self._position.topic_id not in (None, topic_id):
            raise DestinationRefused(
                f"topic {self._topic} was deleted and created again, so it lacks earlier events: "
                "delete the sink's position file, so that it sends all events again"
            )
        self._position.note_topic_id(topic_id)
        return True

    async def _send(self, events: Iterable[Event]) -> None:
        """Produce the events, and wait until all are acknowledged.

        A broker accepts any sequence number from a producer that it does not know on that partition, so it
        would store an event behind a refused one. A key's second event therefore waits until the key's
        partition has acknowledged an event. Brokers forget idle producers, so each call starts anew.
        """
        failures: list[SteleError] = []
        sent_keys: set[str] = set()
        acknowledged_keys: set[str] = set()
        acknowledged_partitions: set[int | None] = set()
        partitions: set[int] = set()

        def note(event: Event, error: KafkaError | None, message: Message | None = None) -> None:
            if error is not None:
                failures.append(self._failure(f"event {event.id} ({len(event.body)} bytes)", error))
            elif message is not None:
                acknowledged_keys.add(event.key)
                acknowledged_partitions.add(message.partition())

        for event in events:
            is_unsure = not partitions or not partitions <= acknowledged_partitions
            if event.key in sent_keys and event.key not in acknowledged_keys and is_unsure:
                await self._flush(failures)
                partitions = partitions or await asyncio.to_thread(self._partitions)
            sent_keys.add(event.key)
            try:
                self._producer.produce(
                    self._topic,
                    event.body,
                    event.key.encode(),
                    headers={"id": event.id, "type": event.type},
                    on_delivery=partial(note, event),
                )
            except KafkaException as error:
                note(event, error.args[0])
                break
            except BufferError as error:
                raise Invalid("Kafka's queue.buffering.max.* are too small for a batch") from error
        await self._flush(failures)

    async def _flush(self, failures: list[SteleError]) -> None:
        """Wait for all delivery reports, which add to `failures`. Raises lasting failures first."""
        deadline_s = monotonic() + BATCH_TIMEOUT_S
        # After a fatal error, the delivery reports that follow name its cause.
        while len(self._producer) and monotonic() < deadline_s:
            try:
                await asyncio.to_thread(self._producer.flush, _FLUSH_S)
            except KafkaException as error:
                failures[:] = failures or [self._failure("a batch", error.args[0])]
            if any(isinstance(each, DestinationRefused) for each in failures):
                break  # The reports of later events may never come.
        if failures:
            raise next((each for each in failures if isinstance(each, DestinationRefused)), failures[0])
        cause, self._connection_error = self._connection_error, None
        if len(self._producer) and cause is not None:
            raise self._failure("a batch", cause)
        if len(self._producer):
            raise DestinationDown(f"Kafka has not acknowledged a batch within {BATCH_TIMEOUT_S:g} s")

    def _metadata(self) -> ClusterMetadata:
        try:
            metadata: ClusterMetadata = self._producer.list_topics(self._topic, _REQUEST_TIMEOUT_S)
        except KafkaException as error:
            raise self._failure("a request for its partitions", error.args[0]) from error
        return metadata

    def _partitions(self) -> set[int]:
        return set(self._metadata().topics[self._topic].partitions)

    def _may_compact(self) -> bool:
        """Whether the topic may be compacted. Raises DestinationDown and DestinationRefused.

        If Kafka does not tell, its last answer holds. Without any, the result is True: consumers must expect
        a repeated event, but not a lost document.
        """
        for _ in range(_DESCRIBE_ATTEMPTS_MAX):
            try:
                self._note_policy(self._cleanup_policy())
            except KafkaException as error:
                if error.args[0].code() in (KafkaError._TIMED_OUT, KafkaError._TRANSPORT):
                    continue
            break
        return self._was_compacted is not False

    def _note_policy(self, policy: str) -> None:
        self._was_compacted = "compact" in policy
        if self._was_compacted and self._position.has_bare_erasure:
            raise DestinationRefused(
                f"topic {self._topic} is compacted, and earlier erasures of old versions may have replaced "
                "current documents there: delete the sink's position file, so that it sends all events again"
            )

    def _admin_client(self) -> AdminClient:
        """Raises KafkaException."""
        metadata = self._metadata()
        if metadata.controller_id not in metadata.brokers:  # The request would wait for a controller.
            raise KafkaException(KafkaError(KafkaError.NOT_CONTROLLER))
        properties: dict[str, Any] = {**self._properties, "logger": _logger}
        self._admin = admin = AdminClient(properties) if self._admin is None else self._admin
        admin.poll(0)  # Unread log messages would stay in memory.
        return admin

    def _topic_id(self) -> str | None:
        """None if the broker gives topics no ids. Raises KafkaException."""
        admin, topics = self._admin_client(), TopicCollection([self._topic])
        found = admin.describe_topics(topics, request_timeout=_REQUEST_TIMEOUT_S)[self._topic].result()
        return str(found.topic_id) if found.topic_id.get_most_significant_bits() else None

    def _cleanup_policy(self) -> str:
        """Raises KafkaException."""
        admin = self._admin_client()
        topic = ConfigResource(ResourceType.TOPIC, self._topic)
        settings = admin.describe_configs([topic], request_timeout=_REQUEST_TIMEOUT_S)[topic].result()
        policy = settings.get("cleanup.policy")
        return "" if policy is None else str(policy.value)

    def _failure(self, what: str, error: KafkaError) -> SteleError:
        text = f"topic {self._topic} did not accept {what}: {error.str()}"
        if remedy := _LASTING.get(error.code()):
            return DestinationRefused(f"{text.rstrip('.')}. {remedy}, and start the sink again")
        return DestinationDown(text)


async def _current_events(
    ledger: Ledger, erased: Mapping[tuple[str, str], int]
) -> AsyncGenerator[list[Event], None]:
    """The events of the current revisions that have content and precede an erasure, block by block.

    `erased` has the block of the last erasure for each table and key.
    """
    keys: dict[int, set[str]] = {}
    erased_contexts: dict[int, int] = {}
    for (table, key), erased_seq in erased.items():
        with suppress(NotFound, Gone):
            async for newest in ledger.history(table, key, limit=1, verify=False):
                if newest.data is not None and newest.seq < erased_seq:
                    keys.setdefault(newest.seq, set()).add(f"{ledger.name}/{table}/{key}")
                    if newest.context_erased is not None:
                        erased_contexts[newest.seq] = newest.context_erased
    for seq, wanted in keys.items():
        async with aclosing(ledger.changes_as(RawChange, from_seq=seq)) as changes:
            change = await anext(changes)
        if seq in erased_contexts:  # The stream may come from a follower that lacks this erasure.
            change = replace(change, context=ABSENT, context_erased=erased_contexts[seq])
        yield [each for each in events_of(ledger.name, [change]) if each.key in wanted]


async def _events_without_context(
    ledger: Ledger, tables: tuple[str, ...], tx: str, erased_seq: int
) -> list[Event]:
    """The events of a transaction that compaction would keep, without their erased context."""
    (context,) = [each async for each in ledger.history(CONTEXTS_TABLE, tx, limit=1, verify=False)]
    async with aclosing(ledger.changes_as(RawChange, from_seq=context.seq)) as changes:
        change = selected(await anext(changes), tables)
    current = []
    for each in change.revisions:
        if each.erased is None:
            with suppress(NotFound, Gone):
                async for newest in ledger.history(
                    table_name(each.table_id), each.key, limit=1, verify=False
                ):
                    if (newest.seq, newest.version, newest.erased) == (change.seq, each.version, None):
                        current.append(each)
    change = replace(change, revisions=current, context=ABSENT, context_erased=erased_seq)
    return list(events_of(ledger.name, [change]))
