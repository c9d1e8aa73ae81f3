"""A sink destination that publishes changes to a Kafka topic. Requires the package extra `kafka`."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from time import monotonic

from confluent_kafka import KafkaError, KafkaException, Producer

from stele.client import Invalid, Ledger, SteleError
from stele.sink.changes import RawChange
from stele.sink.destination import Progress
from stele.sink.errors import DestinationDown, DestinationRefused
from stele.sink.events import Event, events_of
from stele.sink.position_file import PositionFile

_DEFAULTS = {
    "client.id": "stele-sink",
    "compression.type": "lz4",
    "message.max.bytes": str(2 << 20),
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

_LASTING = (
    KafkaError.MSG_SIZE_TOO_LARGE,
    KafkaError.RECORD_LIST_TOO_LARGE,
    KafkaError.INVALID_RECORD,
    KafkaError.TOPIC_AUTHORIZATION_FAILED,
    KafkaError._AUTHENTICATION,
)
_FLUSH_S = 0.2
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
        self._topic = topic
        self._properties = {**_DEFAULTS, **properties, **_REQUIRED}
        self._position = position

    @asynccontextmanager
    async def open(self, ledger: Ledger, tables: tuple[str, ...]) -> AsyncIterator[Progress]:
        brokers = sorted(each.strip() for each in self._properties["bootstrap.servers"].split(","))
        async with self._position.open(ledger, tables, f"{','.join(brokers)}/{self._topic}") as progress:
            try:
                self._producer = Producer(
                    {**self._properties, "logger": _logger, "error_cb": self._note_error}
                )
            except KafkaException as error:
                raise Invalid(f"Kafka's properties are invalid: {error.args[0].str()}") from error
            try:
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

    async def write(self, ledger: Ledger, changes: Sequence[RawChange]) -> None:
        failures: list[SteleError] = []

        def note(event: Event, error: KafkaError | None, _: object = None) -> None:
            if error is not None and (not failures or error.code() in _LASTING):
                failures[:] = [self._failure(f"event {event.id} ({len(event.body)} bytes)", error)]

        with self._position.advancing(changes[-1].position):
            for event in events_of(ledger.name, changes):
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
            deadline_s = monotonic() + BATCH_TIMEOUT_S
            # After a fatal error, the delivery reports that follow name its cause.
            while len(self._producer) and monotonic() < deadline_s:
                try:
                    await asyncio.to_thread(self._producer.flush, _FLUSH_S)
                except KafkaException as error:
                    failures[:] = failures or [self._failure("a batch", error.args[0])]
            if failures:
                raise failures[0]
            cause, self._connection_error = self._connection_error, None
            if len(self._producer) and cause is not None:
                raise self._failure("a batch", cause)
            if len(self._producer):
                raise DestinationDown(f"Kafka has not acknowledged a batch within {BATCH_TIMEOUT_S:g} s")

    def _failure(self, what: str, error: KafkaError) -> SteleError:
        text = f"topic {self._topic} did not accept {what}: {error.str()}"
        if error.code() in _LASTING:
            return DestinationRefused(f"{text}. Change Kafka's settings, and start the sink again")
        return DestinationDown(text)
