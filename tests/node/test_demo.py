"""`steled demo`: real processes that are kept alive, and none left behind."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest

from node import limits
from node.demo import sample, supervisor
from node.trust.keys.signing_keys import load_log_keys
from stele.client import BlockingClient, WriteOnceViolation
from tests.forks import Forked, start_steled
from tests.node.served import STARTED_WITHIN_S
from tests.node.test_config import steled
from tests.ports import free_demo_port
from tests.procfs import alive
from tests.waiting import eventually

pytestmark = pytest.mark.system


class Demo:
    """A demo cluster of one node, in a process of its own."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.ready_file = directory / "ready.json"
        self.port = free_demo_port()
        self.process: subprocess.Popen[bytes] | Forked | None = None

    def command(self, port: int) -> list[str]:
        options = ["--nodes", "1", "--data", str(self.directory / "data"), "--port", str(port)]
        return [sys.executable, "-m", "node.cli.main", "demo", *options, "--ready-file", str(self.ready_file)]

    def start(self) -> dict[str, Any]:
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)}
        with (self.directory / "demo.log").open("ab") as log:
            self.process = subprocess.Popen(self.command(self.port), stdout=log, stderr=log, env=environment)
        return dict(eventually(self.ready, "the demo did not come up"))

    def fork(self) -> dict[str, Any]:
        """A cheaper `start`, for tests that do not look at the demo's processes."""
        self.process = start_steled(self.command(self.port)[3:], self.directory / "demo.log")
        return dict(eventually(self.ready, "the demo did not come up"))

    def ready(self) -> dict[str, Any]:
        """What the ready file says; empty while there is none, or one that is not ours."""
        try:
            found: dict[str, Any] = json.loads(self.ready_file.read_text())
        except (FileNotFoundError, json.JSONDecodeError):
            return {}
        return found

    @property
    def node_pid(self) -> int:
        return int(self.ready()["nodes"][0]["pid"])

    def get(self, path: str) -> Any:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port}{path}", timeout=60) as answer:
            return json.loads(answer.read())

    def serves(self) -> bool:
        try:
            return bool(self.get("/readyz"))
        except OSError:
            return False

    def signal(self, number: int) -> None:
        assert self.process is not None
        self.process.send_signal(number)
        self.process.wait(STARTED_WITHIN_S)


@pytest.fixture
def demo(tmp_path: Path) -> Iterator[Demo]:
    made = Demo(tmp_path)
    yield made
    if made.process is not None and made.process.poll() is None:
        made.signal(signal.SIGKILL)


def test_a_demo_serves_a_sample_restarts_its_nodes_and_goes_on_with_its_data(demo: Demo) -> None:
    demo.ready_file.write_text("what another demo left behind")
    ready = demo.start()
    # Exactly these members: programs wait for this file and read it.
    assert ready.keys() == {"nodes", "ledger", "verifier_key"}
    assert [node.keys() for node in ready["nodes"]] == [{"id", "zone", "http", "pid", "postgres"}]
    assert [(node["id"], node["zone"]) for node in ready["nodes"]] == [("n0", "zone-a")]
    ledger = demo.get(f"/v1/ledgers/{ready['ledger']}")
    assert ledger["verifier_key"] == ready["verifier_key"]
    path = f"/v1/ledgers/{sample.LEDGER}/tables/{sample.TABLE}/documents/{sample.FIRST_VIN}"
    revisions = demo.get(f"{path}/history")["revisions"]
    assert len({each["seq"] for each in revisions}) == len(revisions) > 1
    principals = {each["principal"] for each in revisions}
    assert len(principals) > 2
    assert "anonymous" not in principals

    first_pid = demo.node_pid
    os.kill(first_pid, signal.SIGKILL)
    eventually(lambda: demo.node_pid != first_pid, "the node was not started again")
    eventually(demo.serves, "the node that was started again does not serve")
    assert demo.get(f"/v1/ledgers/{sample.LEDGER}") == ledger

    node_pid = demo.node_pid
    demo.signal(signal.SIGTERM)
    assert demo.process is not None
    assert demo.process.returncode == 0
    assert not alive(node_pid)
    assert not demo.ready_file.exists()

    demo.start()
    assert demo.get(f"/v1/ledgers/{sample.LEDGER}") == ledger
    node_pid = demo.node_pid
    demo.signal(signal.SIGKILL)
    eventually(lambda: not alive(node_pid), "the node outlived its supervisor")


def test_the_sample_has_exact_amounts_and_keeps_what_a_user_did_to_its_tables(demo: Demo) -> None:
    with BlockingClient(demo.fork()["nodes"][0]["http"]) as client:
        ledger = client.ledger(sample.LEDGER)
        prices = [each.data["price"] for each in ledger.scan("sales")]
        assert len(prices) == 150
        totals = ledger.query("SELECT SUM(spent) AS spent, SUM(earned) AS earned FROM owners")
        assert totals == [{"spent": sum(prices), "earned": sum(prices)}]
        with pytest.raises(WriteOnceViolation):
            ledger.delete("sales", "0001")
        ledger.drop_table("sales")
        demo.signal(signal.SIGTERM)
        demo.fork()
        active = ledger.query("SELECT VALUE name FROM information_schema.user_tables WHERE status = 'ACTIVE'")
        assert sorted(active) == ["owners", "vehicles"]


def gateway_pids(demo):
    children = Path(f"/proc/{demo.process.pid}/task/{demo.process.pid}/children").read_text().split()
    return [pid for pid in map(int, children) if pid != demo.node_pid]


@pytest.mark.parametrize("ending", [pytest.param(signal.SIGTERM, marks=pytest.mark.extended), signal.SIGKILL])
def test_the_gateway_starts_at_a_connection_and_ends_with_the_demo(demo, ending):
    address = demo.start()["nodes"][0]["postgres"]
    line = f"psql -h {address.replace(':', ' -p ')} sample"
    eventually(lambda: line in (demo.directory / "demo.log").read_text(), "the demo prints a psql line")
    assert gateway_pids(demo) == []

    def serving_pid():
        with psycopg.connect(f"postgresql://anybody@{address}/sample", autocommit=True) as connection:
            assert connection.execute("SELECT count(*) FROM sales").fetchone() == (150,)
        (pid,) = gateway_pids(demo)
        return pid

    pid = serving_pid()
    if ending == signal.SIGTERM:
        os.kill(pid, signal.SIGKILL)
        eventually(lambda: not alive(pid), "the gateway ends")
        pid = serving_pid()
    demo.signal(ending)
    eventually(lambda: not alive(pid), "the gateway outlived the demo")


@pytest.mark.extended
def test_a_demo_runs_without_the_gateways_extra(demo, monkeypatch):
    (demo.directory / "pygwire.py").write_text("raise ModuleNotFoundError('pygwire')")
    monkeypatch.syspath_prepend(demo.directory)
    assert "postgres" not in demo.start()["nodes"][0]
    assert demo.serves()
    assert "psql" not in (demo.directory / "demo.log").read_text()


def test_a_demo_goes_on_if_its_gateway_fails(demo, monkeypatch):
    monkeypatch.setenv("STELE_GATEWAY_CONNECTIONS_MAX", "0")
    host, port = demo.start()["nodes"][0]["postgres"].split(":")
    with socket.create_connection((host, int(port)), timeout=60) as waiting, pytest.raises(ConnectionError):
        waiting.recv(1)
    eventually(lambda: "postgres" not in demo.ready()["nodes"][0], "the address is withdrawn")
    assert demo.serves()


def test_a_port_in_use_and_a_directory_in_use_are_said_clearly(
    demo: Demo, capsys: pytest.CaptureFixture[str]
) -> None:
    demo.fork()

    def refuses(data: str, port: int, nodes: int = 1) -> str:
        options = ("--nodes", str(nodes), "--data", str(demo.directory / data), "--port", str(port))
        assert steled("demo", *options) == 1
        return capsys.readouterr().err

    assert "another demo is using" in refuses("data", free_demo_port())
    assert f"{demo.port} is in use" in refuses("other", demo.port)
    assert not (demo.directory / "other").exists()
    demo.signal(signal.SIGINT)
    assert "holds a cluster of 1 nodes, not 2" in refuses("data", free_demo_port(), nodes=2)


def test_nodes_take_settings_from_the_environment_except_the_demos_own(
    demo: Demo, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STELED_READ_LOG_TABLES", "sample/*")
    monkeypatch.setenv("STELED_READ_LOG_FILE", str(demo.directory / "reads"))
    monkeypatch.setenv("STELED_ALLOW_ERASURE", "false")
    monkeypatch.setenv("STELED_HTTP_PORT", "0")
    demo.start()
    demo.get(f"/v1/ledgers/{sample.LEDGER}/tables/{sample.TABLE}/documents/{sample.FIRST_VIN}")
    eventually(lambda: sample.TABLE in (demo.directory / "reads").read_text(), "the read was not logged")
    assert "allow_erasure = false" in (demo.directory / "data/n0/steled.toml").read_text()
    assert "ignoring STELED_HTTP_PORT:" in (demo.directory / "demo.log").read_text()


def test_a_node_that_cannot_start_ends_the_demo_with_its_error(
    demo: Demo, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("STELED_COMMIT_TIMEOUT_S", "0")
    monkeypatch.setattr(supervisor, "DEMO_QUICK_DEATH_S", STARTED_WITHIN_S)
    monkeypatch.setattr(supervisor, "DEMO_QUICK_DEATHS_MAX", 1)
    assert steled(*demo.command(demo.port)[3:]) == 1
    assert "n0: steled: commit_timeout_s: must be" in capsys.readouterr().err


def test_a_node_that_runs_and_never_answers_ends_the_demo_with_its_error(
    demo: Demo, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    entries = [
        {"level": "error", "event": "a connection failed", "exception": "Traceback\nOSError: no such option"},
        {"level": "info", "event": "became leader"},
    ]
    script = ["sh", "-c", 'printf "%s\\n" "$0" "$1"; exec sleep 600', *map(json.dumps, entries)]
    monkeypatch.setattr(supervisor, "tied_command", lambda *_: (script, None))
    monkeypatch.setattr(limits, "DEMO_READY_TIMEOUT_S", 3.0)
    assert steled(*demo.command(demo.port)[3:]) == 1
    assert "n0: a connection failed: OSError: no such option" in capsys.readouterr().err


def test_keys_are_for_their_owner_only(demo: Demo) -> None:
    demo.fork()
    key_file = demo.directory / "data" / "log-key.pem"
    keys = [key_file, *(demo.directory / "data" / "certificates").glob("*-key.pem")]
    assert [key.stat().st_mode & 0o777 for key in keys] == [0o600] * 3
    load_log_keys(key_file)


def test_the_sample_is_always_the_same() -> None:
    lines = list(sample.lines())
    assert lines == list(sample.lines())
    keys = {json.loads(line)["key"] for line in lines}
    assert sample.FIRST_VIN in keys
    assert len(keys) >= 200
    assert len(lines) > len(keys)
