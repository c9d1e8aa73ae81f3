"""One broker of Apache Kafka on loopback, in KRaft mode."""

import itertools
import subprocess
from contextlib import contextmanager

from confluent_kafka.admin import AdminClient, NewTopic

from tests.outside.programs import LIGHT_JVM, program
from tests.ports import free_port
from tests.waiting import HANG_S, eventually

USER, PASSWORD = "sink", "hidden-password"

_START_TIMEOUT_S = 300
_JAVA = "java", *LIGHT_JVM, "-Xmx512m", "-Dlog4j2.level=INFO"


class Broker:
    """Everything is allowed at `address`. At `sasl_address`, USER may do only what ACLs allow."""

    def __init__(self, folder):
        self.address, self.sasl_address, controller = (f"127.0.0.1:{free_port()}" for _ in range(3))
        self.data, self._log, self._settings = folder / "data", folder / "log", folder / "server.properties"
        self._java = *_JAVA, "-cp", program("kafka") / "*"
        self._process, self._markers = None, itertools.count()
        security = "org.apache.kafka.common.security"
        settings = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "log.dirs": self.data,
            "controller.quorum.bootstrap.servers": controller,
            "controller.listener.names": "CONTROLLER",
            "listeners": (
                f"PLAINTEXT://{self.address},SASL_PLAINTEXT://{self.sasl_address},CONTROLLER://{controller}"
            ),
            "listener.security.protocol.map": (
                "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"
            ),
            "offsets.topic.replication.factor": 1,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": (
                f'{security}.plain.PlainLoginModule required user_{USER}="{PASSWORD}";'
            ),
            "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config": (
                f"{security}.scram.ScramLoginModule required;"
            ),
        }
        self._settings.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))

    def format(self):
        options = "--standalone", "--cluster-id", "c3RlbGUtdGVzdC1rYWZrYQ", "--config", self._settings
        scram = "--add-scram", f"SCRAM-SHA-512=[name={USER},password={PASSWORD}]"
        command = [*self._java, "kafka.tools.StorageTool", "format", *options, *scram]
        subprocess.run(command, check=True, timeout=_START_TIMEOUT_S)

    def start(self):
        with self._log.open("wb") as log:
            command = [*self._java, "kafka.Kafka", self._settings]
            self._process = process = subprocess.Popen(command, stdout=log, stderr=log)
        eventually(
            lambda: process.poll() is not None or "Kafka Server started" in self._log.read_text(),
            "Kafka is ready",
            within_s=_START_TIMEOUT_S,
        )
        assert process.poll() is None, self._log.read_text()[-4_000:]

    def kill(self):
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def administer(self, method, *items):
        """Call a method of AdminClient, and return the result for each item."""
        admin = AdminClient({"bootstrap.servers": self.address})
        return [each.result(HANG_S) for each in getattr(admin, method)(list(items)).values()]

    def create_topic(self, name, partitions=1, settings=None):
        self.administer("create_topics", NewTopic(name, partitions, config=settings or {}))
        admin = AdminClient({"bootstrap.servers": self.address})
        eventually(lambda: name in admin.list_topics(timeout=HANG_S).topics, "the broker knows the topic")

    def settle(self):
        """Wait until the broker has applied the controller's decisions, which it does in order."""
        self.create_topic(f"marker{next(self._markers)}")


@contextmanager
def kafka_broker(folder):
    broker = Broker(folder)
    broker.format()
    try:
        broker.start()
        yield broker
    finally:
        broker.kill()
