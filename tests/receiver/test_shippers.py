"""syslog-ng and OpenTelemetry's SDK deliver through kills of the receiver and the leader, and a rotation.

tests/outside/test_otel_collector.py runs the OpenTelemetry Collector.
"""

import json
import os
import shutil
import subprocess
import threading
from collections import Counter
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta

import pytest
from opentelemetry.exporter.otlp.proto.http import Compression
from opentelemetry.exporter.otlp.proto.http.log_exporter import OTLPLogExporter
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor

from node.cli.main import app as steled
from stele.client import BlockingClient, TrustPolicy
from stele.period.names import periods_among
from stele.period.rotation import rotate
from tests.cluster.members import Members
from tests.forks import stele_command
from tests.ports import free_port
from tests.receiver.running import key_secret_option
from tests.required import lacking
from tests.waiting import eventually

pytestmark = pytest.mark.system

SERIES = "audit"
RECORDS_PER_STEP = 50

SYSLOG_NG = """@version: 3.38
source app {{ file("{log}" flags(no-parse) follow-freq(0.1)); }};
destination stele {{
  http(url("http://127.0.0.1:{port}/") headers("Authorization: Bearer {token}")
       body("${{MESSAGE}}") batch-lines(20) batch-timeout(50) time-reopen(1));
}};
log {{ source(app); destination(stele); flags(flow-control); }};
"""


class Receiver:
    def __init__(self, endpoints, log):
        self.port, self._endpoints, self._log = free_port(), endpoints, log
        self.start()

    def start(self):
        command = [
            *stele_command(),
            "gateway",
            "logs",
            SERIES,
            "--series",
            key_secret_option(self._log.parent),
        ]
        command += ["--id-field", "id", "--listen", f"127.0.0.1:{self.port}", "--endpoints", self._endpoints]
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(command, stderr=log)
        eventually(lambda: b"listening on" in self._log.read_bytes(), "the receiver listens")

    def kill(self):
        self._process.kill()
        self._process.wait()


class SyslogNg:
    """Follows a file of JSON lines. Every second line has an id."""

    def __init__(self, folder, port, token):
        program = shutil.which("syslog-ng", path=f"{os.environ['PATH']}:/usr/sbin")
        if program is None:
            lacking("needs Debian's packages syslog-ng-core and syslog-ng-mod-http")
        self._log, configuration = folder / "app.log", folder / "syslog-ng.conf"
        self._log.touch()
        configuration.write_text(SYSLOG_NG.format(log=self._log, port=port, token=token))
        options = ["--foreground", "--no-caps", f"--cfgfile={configuration}"]
        options += [f"--{name}={folder / name}" for name in ("control", "persist-file", "pidfile")]
        self._process = subprocess.Popen([program, *options], cwd=folder)
        self.sent = set()

    def send(self, number):
        record = {"time": datetime.now(UTC).isoformat(), "body": f"line {number}"}
        if number % 2:
            record["id"] = number
        with self._log.open("a") as log:
            log.write(json.dumps(record) + "\n")
        self.sent.add(record["body"])

    def kill(self):
        self._process.kill()
        self._process.wait()


class OpenTelemetry(OTLPLogExporter):
    """Notes the records whose export has succeeded."""

    def __init__(self, port, token):
        super().__init__(
            endpoint=f"http://127.0.0.1:{port}/v1/logs",
            headers={"Authorization": f"Bearer {token}"},
            compression=Compression.Gzip,
            timeout=120,
        )
        self.sent, self.acknowledged = set(), set()
        self.provider = LoggerProvider(shutdown_on_exit=False)
        processor = BatchLogRecordProcessor(self, schedule_delay_millis=50, max_queue_size=100_000)
        self.provider.add_log_record_processor(processor)

    def send(self, number):
        self.provider.get_logger("shop").emit(body=f"event {number}")
        self.sent.add(f"event {number}")

    def export(self, batch):
        result = super().export(batch)
        if result.name == "SUCCESS":
            self.acknowledged.update(record.log_record.body for record in batch)
        return result


@contextmanager
def sending(*shippers):
    stopped = threading.Event()

    def send():
        for number in range(50_000):
            if stopped.wait(0.01):
                return
            for shipper in shippers:
                shipper.send(number)

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


def test_shippers_deliver_through_kills_and_a_rotation(tmp_path):
    with ExitStack() as stack:
        members = stack.enter_context(Members(tmp_path, access_control=True).running())
        endpoints = ",".join(map(members.url, members.http))
        eventually(lambda: all(members.ask(node, "GET", "/readyz")[0] == 200 for node in members.http))
        assert steled(["token", f"--config={tmp_path / 'n1.toml'}", f"--output={tmp_path / 'admin'}"]) == 0
        admin = (tmp_path / "admin").read_text().strip()
        client = stack.enter_context(BlockingClient(endpoints, token=admin, trust=TrustPolicy.on_first_use()))
        reader = stack.enter_context(BlockingClient(endpoints, token=admin))
        today = datetime.now(UTC)
        first = rotate(client, SERIES, unit="day", now=today - timedelta(days=1))
        token = client.create_token("shop", today + timedelta(days=1))
        client.add_grant("shop", "writer", ledger=first)

        receiver = Receiver(endpoints, tmp_path / "receiver.log")
        stack.callback(receiver.kill)
        syslog_ng = SyslogNg(tmp_path, receiver.port, token)
        stack.callback(syslog_ng.kill)
        telemetry = OpenTelemetry(receiver.port, token)
        stack.callback(telemetry.provider.shutdown)

        def stored():
            periods = periods_among(SERIES, reader.ledgers())
            return [[row.data for row in reader.ledger(period.name).scan("events")] for period in periods]

        def both_deliver():
            number = len(telemetry.sent) + RECORDS_PER_STEP
            eventually(lambda: f"event {number}" in telemetry.acknowledged, "the SDK delivers")
            eventually(lambda: any(row["body"] == f"line {number}" for row in stored()[-1]), "lines arrive")

        with sending(syslog_ng, telemetry):
            both_deliver()
            receiver.kill()
            receiver.start()
            both_deliver()
            members.kill(reader.cluster().leader)
            both_deliver()
            rotate(client, SERIES, now=today)
            both_deliver()
        eventually(lambda: telemetry.acknowledged == telemetry.sent, "the SDK has delivered everything")
        eventually(lambda: syslog_ng.sent <= {row["body"] for rows in stored() for row in rows})

        periods = stored()
        assert {row["body"] for rows in periods for row in rows} == syslog_ng.sent | telemetry.sent
        assert len(periods) == 2
        for rows in periods:
            identified = Counter(row["body"] for row in rows if "id" in row or row["body"] in telemetry.sent)
            assert set(identified.values()) == {1}
