"""The OpenTelemetry Collector ships a file to the receiver, with the configuration in the manual."""

import itertools
import re
import shutil
import signal
import subprocess
import threading
from collections import Counter
from contextlib import contextmanager
from urllib.request import urlopen

import pytest
import yaml

from pytest_stele import Cluster
from tests.cluster.members import Members
from tests.commands import steled
from tests.house.tree import ROOT
from tests.outside.programs import program
from tests.ports import free_port
from tests.receiver.running import running_receiver
from tests.waiting import HANG_S, eventually

pytestmark = [pytest.mark.extended, pytest.mark.timeout(600)]

SECTION = (ROOT / "docs/develop/logs.md").read_text().partition("### OpenTelemetry Collector")[2]
RECIPE = re.search(r"```yaml\n(.*?)```", SECTION, re.DOTALL)[1]
GATE = re.search(r"--feature-gates=[\w.]+", SECTION)[0]
EXPORTER = "otlp_http/stele"
RETRY_S = 180
"""The Collector pauses for up to 45 seconds between attempts, and an attempt may take 30."""


class Collector:
    def __init__(self, folder, receiver):
        self._folder, self._program, self._process = folder, program("otelcol") / "otelcol", None
        self.queue, self._file, self._log = folder / "queue", folder / "audit.log", folder / "collector.log"
        self._file.touch()
        self.written, self._numbers = [], itertools.count()
        recipe = RECIPE.replace("/var/lib/otelcol", str(folder)).replace("/var/log/app", str(folder))
        recipe = recipe.replace("4318", str(receiver.port)).replace("TOKEN", receiver.token)
        self.settings = yaml.safe_load(recipe)
        self.settings["service"]["telemetry"] = {"metrics": {"level": "none"}}
        self.exporter = self.settings["exporters"][EXPORTER]

    def start(self):
        (configuration := self._folder / "collector.yaml").write_text(yaml.safe_dump(self.settings))
        with self._log.open("wb") as log:
            command = [self._program, f"--config={configuration}", GATE]
            self._process = subprocess.Popen(command, stderr=log)
        self.until_logged("Everything is ready")

    def stop(self, how=signal.SIGTERM):
        if self._process is not None:
            self._process.send_signal(how)
            self._process.wait(HANG_S)

    def logged(self):
        return self._log.read_text()

    def until_logged(self, pattern, times=1):
        def has_logged():
            assert self._process.poll() is None, self.logged()
            return len(re.findall(pattern, self.logged())) >= times

        eventually(has_logged, f"the Collector logs {pattern}", within_s=RETRY_S)

    def write(self, count, text=""):
        self.write_lines([f"line {next(self._numbers)}{text}" for _ in range(count)])

    def write_lines(self, lines):
        with self._file.open("a", encoding="utf-8") as file:
            file.write("".join(f"{line}\n" for line in lines))
        self.written.extend(lines)

    @contextmanager
    def under_load(self):
        ended = threading.Event()

        def write():
            while not ended.wait(0.05):
                self.write(3)

        (thread := threading.Thread(target=write)).start()
        try:
            yield
        finally:
            ended.set()
            thread.join()


@pytest.fixture(scope="module")
def members(tmp_path_factory):
    with Members(tmp_path_factory.mktemp("node"), ["n0"], access_control=True).running() as running:
        eventually(lambda: running.ask("n0", "GET", "/readyz")[0] == 200)
        steled("token", f"--config={running.root / 'n0.toml'}", f"--output={running.root / 'admin'}")
        yield running


@pytest.fixture
def metrics_address():
    return f"127.0.0.1:{free_port()}"


@pytest.fixture
def receiver(members, metrics_address, tmp_path):
    cluster = Cluster([members.url("n0")], [], (members.root / "admin").read_text().strip())
    with running_receiver(cluster, tmp_path, f"--metrics-listen={metrics_address}") as running:
        yield running


@pytest.fixture
def collector(receiver, tmp_path):
    made = Collector(tmp_path, receiver)
    yield made
    made.stop(signal.SIGKILL)


def count(receiver):
    return receiver.ledger.query("SELECT COUNT(*) AS n FROM events")[0]["n"]


def until_stored(receiver, least):
    eventually(lambda: count(receiver) >= least, within_s=RETRY_S, progress=lambda: count(receiver))


def bodies(receiver):
    return Counter(record["body"] for record in receiver.stored().values())


def until_all_stored(collector, receiver):
    """Wait for all lines. A line may be stored twice only if the Collector has read it twice."""
    until_stored(receiver, len(collector.written))
    eventually(lambda: not Counter(collector.written) - bodies(receiver), "all arrive", within_s=RETRY_S)
    collector.stop()
    assert bodies(receiver).keys() == set(collector.written)
    readings = Counter((record["body"], record["observed_time"]) for record in receiver.stored().values())
    assert set(readings.values()) == {1}


def assert_stored_once(collector, receiver):
    until_stored(receiver, len(collector.written))
    collector.stop()
    assert bodies(receiver) == Counter(collector.written)


def test_each_line_is_stored_once_through_kills_of_the_receiver_and_the_node(members, receiver, collector):
    collector.write_lines(["twice", "twice", 'Zoë 😀 {"a":1} \\ \x00\t.'])
    collector.start()
    assert "deprecated" not in collector.logged()
    with collector.under_load():
        until_stored(receiver, 50)
        receiver.kill()
        collector.until_logged("Will retry.*connection refused")
        receiver.start()
        until_stored(receiver, len(collector.written))

        members.kill("n0")
        try:
            collector.until_logged("Will retry.*Status Code 503")
        finally:
            members.start()
            eventually(lambda: members.ask("n0", "GET", "/readyz")[0] == 200)
    assert_stored_once(collector, receiver)
    for key, record in receiver.stored().items():
        assert record.keys() == {"observed_time", "body", "attributes", "scope"}
        assert record["attributes"] == {"log.file.name": "audit.log"}
        assert key.startswith(record["observed_time"][:26])


def test_no_line_is_lost_through_restarts_of_the_collector(receiver, collector):
    with collector.under_load():
        for how in (signal.SIGTERM, signal.SIGKILL) * 4:
            collector.start()
            until_stored(receiver, len(collector.written))
            collector.stop(how)
            collector.write(5)
    collector.start()
    until_all_stored(collector, receiver)


def test_a_queue_that_is_sent_again_adds_nothing(receiver, collector, metrics_address, tmp_path):
    def duplicates():
        with urlopen(f"http://{metrics_address}/metrics") as response:
            found = re.search(r'records_total{outcome="duplicate"} ([\d.]+)', response.read().decode())
        return found and float(found[1])

    receiver.kill()
    # Without the recipe's `batch`, these would be one request above the receiver's limit.
    collector.write(100, " " + "x" * 170_000)
    collector.start()
    collector.until_logged("Will retry", 2)
    collector.stop()
    shutil.copytree(collector.queue, tmp_path / "unanswered")
    receiver.start()
    collector.start()
    assert_stored_once(collector, receiver)

    # As if the Collector had been killed before it got the responses.
    shutil.copytree(tmp_path / "unanswered", collector.queue, dirs_exist_ok=True)
    before = duplicates() or 0
    collector.start()
    eventually(lambda: (duplicates() or 0) >= before + 100, "all are repeated", progress=duplicates)
    assert_stored_once(collector, receiver)


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL], ids=["stop", "kill"])
def test_a_full_queue_loses_no_line_through_a_restart(receiver, collector, how):
    collector.exporter["sending_queue"]["queue_size"] = 2
    receiver.kill()
    collector.start()
    with collector.under_load():
        collector.until_logged("Will retry", 2)
        full_at = len(collector.written)
        eventually(lambda: len(collector.written) > full_at + 60)
        collector.stop(how)
        collector.start()
    receiver.start()
    until_all_stored(collector, receiver)


def test_the_collector_drops_records_after_a_refusal(receiver, collector):
    del collector.exporter["sending_queue"]["batch"]
    wrong = {
        401: {"headers": {"Authorization": "Bearer wrong"}},
        403: {"headers": collector.exporter["headers"] | {"Origin": "http://127.0.0.1"}},
        404: {"endpoint": collector.exporter["endpoint"] + "/v1/logs"},
        413: {},
        415: {"compression": "zstd"},
    }
    exporters = {f"otlp_http/{status}": collector.exporter | change for status, change in wrong.items()}
    collector.settings["exporters"] = exporters
    collector.settings["service"]["pipelines"]["logs"]["exporters"] = list(exporters)
    collector.write(100, " " + "x" * 170_000)
    collector.start()
    for status in wrong:
        # The message shows that the Collector can decode the body of the response.
        collector.until_logged(f"Dropping data.*otlp_http/{status}.*Status Code {status}, Message=\\w")
    assert not receiver.stored()
