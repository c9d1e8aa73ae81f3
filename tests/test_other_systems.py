"""Stele on Windows and macOS. Linux imitates both; the workflows also run this file on each, alone."""

import errno
import os
import socket
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from stele.common import piped_child, system
from tests.platforms import imitating
from tests.waiting import HANG_S, eventually

pytestmark = pytest.mark.system
as_windows = pytest.mark.skipif(sys.platform == "darwin", reason="needs Windows, or Linux to imitate it")
with_nodes = pytest.mark.skipif(sys.platform == "win32", reason="no node runs on Windows")
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs the tools of `make setup`")

TESTS = Path(__file__).parent

COMMANDS = """
import sys
from stele.cli.main import main

for line in sys.argv[1:]:
    sys.argv[1:] = line.split("|" if "|" in line else " ")
    try:
        main()
    except SystemExit as end:
        assert not end.code, line
"""
"""Runs each argument as a command of `stele`, in one process."""

IMPORTS = """
from importlib import import_module
from stele.cli.main import COMMANDS, UNIX_COMMANDS

for name in COMMANDS.keys() - UNIX_COMMANDS:
    import_module("stele.cli." + COMMANDS[name][0].partition(":")[0])
"""

PROJECT = """
def test_without_stele():
    pass

def test_with_stele(stele_blocking_ledger):
    stele_blocking_ledger.create_table("fees")
    stele_blocking_ledger.put("fees", "a", {"amount": 1})
    assert stele_blocking_ledger.get("fees", "a").data == {"amount": 1}
"""


class Laptop:
    """Runs Python in a folder, as on one of the systems."""

    def __init__(self, name, folder):
        self.folder = folder
        self.environment = os.environ | imitating(name, folder) | {"STELE_STATE_DIR": str(folder / "state")}

    def python(self, *arguments, code=0, given=b""):
        done = subprocess.run(
            [sys.executable, *arguments],
            cwd=self.folder,
            env=self.environment,
            input=given,
            capture_output=True,
            timeout=HANG_S,
        )
        assert done.returncode == code, (done.stdout + done.stderr).decode(errors="replace")
        assert b"EncodingWarning" not in done.stderr, done.stderr
        return (done.stdout + done.stderr).decode()

    def run_pytest(self, code):
        (self.folder / "test_project.py").write_text(PROJECT)
        self.environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
        return self.python("-m", "pytest", "-q", "-p", "pytest_stele", "test_project.py", code=code)

    @contextmanager
    def started(self, *arguments):
        command = [sys.executable, *arguments]
        with subprocess.Popen(command, cwd=self.folder, env=self.environment, stdout=subprocess.PIPE) as each:
            try:
                yield each
            finally:
                each.kill()


@pytest.fixture
def windows(tmp_path):
    return Laptop("windows", tmp_path)


def is_free(lock):
    try:
        system.lock_file(lock).close()
    except BlockingIOError:
        return False
    return True


@contextmanager
def running_demo(folder, *options):
    """A demo as on macOS. Its nodes must end when it is killed."""
    port, ready = 7400, folder / "ready"
    if sys.platform == "linux":
        from tests.ports import free_demo_port

        port = free_demo_port()
    command = ("-m", "node.cli.main", "demo", f"--port={port}", f"--ready-file={ready}", *options)
    with Laptop("macos", folder).started(*command) as demo:
        eventually(lambda: ready.exists() or demo.poll() is not None, "the demo is ready")
        assert demo.poll() is None
        locks = list(folder.glob("stele-demo/**/lock"))
        assert locks
        assert not any(map(is_free, locks))
        yield f"http://127.0.0.1:{port}"
    eventually(lambda: all(map(is_free, locks)), "the nodes have ended")


@with_nodes
def test_everyday_commands_of_windows_against_a_demo_of_macos(windows, tmp_path_factory):
    content = b"a\r\nb\n\x1a\xff"
    (windows.folder / "scan.bin").write_bytes(content)
    (windows.folder / "script.sql").write_bytes(b"SELECT *\r\nFROM fees;\r\n")
    with running_demo(tmp_path_factory.mktemp("demo"), "--nodes=1", "--no-sample") as endpoint:
        windows.environment["STELE_ENDPOINTS"] = endpoint
        printed = windows.python(
            "-c",
            COMMANDS,
            "ledger create books",
            "query|books|CREATE TABLE fees (city STRING)",
            "query|books|CREATE PROVABLE INDEX by_city ON fees (city)",
            'document put books fees a {"city":"Łódź"}',
            "bulk books fees -",
            "attachment put books fees a scan.bin",
            "attachment get books fees a scan.bin -o copy.bin",
            "document get books fees a --proof",
            "query|books|SELECT UPPER(a.city) AS city FROM fees a, fees b ORDER BY 1",
            "shell books --file script.sql",
            "schema show books",
            "watch books --from 0 --limit 1",
            "policy make books -o trust.policy",
            "receipt|query|books|SELECT city FROM fees WHERE city = 'Bern'|-o|rows.json",
            "export books -o books.ndjson.gz",
            "verify --file books.ndjson.gz --policy trust.policy",
            *["audit books --copy copy"] * 2,
            *["report create books --begin 2020-01-01 --signing-key-file auditor.pem"] * 2,
            "cluster status",
            given=b'{"key":"b","data":{"city":"Bern"}}\r\n',
        )
    assert "ŁÓDŹ" in printed
    assert "\r\n" not in printed
    assert (windows.folder / "copy.bin").read_bytes() == content
    assert "Bern" in windows.python("-m", "stele.verify", "rows.json", "--policy", "trust.policy")


@with_nodes
@pytest.mark.slow
def test_three_nodes_of_macos_serve_the_sample_and_the_catalogue(tmp_path):
    import psycopg

    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with (
        running_demo(tmp_path, f"--postgres-port={port}"),
        psycopg.connect(host="127.0.0.1", port=port, dbname="sample", autocommit=True) as connection,
    ):
        assert connection.execute("SELECT count(*) FROM sales").fetchone()[0] > 0
        assert ("sales",) in connection.execute("SELECT relname FROM pg_class").fetchall()


@pytest.mark.extended
@with_nodes
def test_the_fixtures_run_on_macos(tmp_path):
    assert "2 passed" in Laptop("macos", tmp_path).run_pytest(code=0)


@pytest.mark.extended
@on_linux
def test_snapshots_work_on_macos(tmp_path):
    test = f"{TESTS}/storage/snapshot/test_snapshot.py::test_a_snapshot_is_the_store_as_it_was"
    Laptop("macos", tmp_path).python("-m", "pytest", "--noconftest", f"--basetemp={tmp_path}/t", test)


@as_windows
@pytest.mark.parametrize(
    ("name", "code"), [("valid/current-unusual-json", 0), ("invalid/as-of-hidden-past", 6)]
)
def test_receipts_are_judged_on_windows(windows, name, code):
    vectors = TESTS / "vectors/receipts"
    policy = vectors / "policies/majority.policy"
    windows.python("-m", "stele.verify", vectors / f"{name}.json", "--policy", policy, code=code)


@pytest.mark.extended
@as_windows
def test_only_the_tests_that_need_a_node_fail_on_windows(windows):
    printed = windows.run_pytest(code=1)
    assert "1 passed" in printed
    assert "does not run on Windows" in printed


@as_windows
def test_the_portable_commands_load_on_windows(windows):
    windows.python("-c", IMPORTS)


@as_windows
@pytest.mark.parametrize("command", ["node.cli.main serve", "stele.cli backup list x", "stele.cli -h sink"])
def test_other_commands_refuse_in_one_sentence(windows, command):
    (line,) = windows.python("-m", *command.split(), code=1).splitlines()
    assert "Windows" in line


@as_windows
def test_a_lock_of_windows_excludes_others_until_its_process_ends(windows, monkeypatch):
    monkeypatch.setattr(system, "IS_UNIX", False)
    lock = windows.folder / "lock"
    with system.lock_file(lock):
        assert not is_free(lock)
    holding = (
        "from stele.common.system import *; held = lock_file(Path('lock')); print(flush=True); "
        f"time.sleep({HANG_S})"
    )
    with windows.started("-c", holding) as holder:
        assert holder.stdout.readline()
        assert not is_free(lock)
    eventually(lambda: is_free(lock))


@with_nodes
def test_a_lock_excludes_the_flock_of_earlier_releases(tmp_path):
    import fcntl

    with (tmp_path / "lock").open("ab") as earlier:
        with system.lock_file(tmp_path / "lock"), pytest.raises(BlockingIOError):
            fcntl.flock(earlier, fcntl.LOCK_EX | fcntl.LOCK_NB)
        fcntl.flock(earlier, fcntl.LOCK_EX | fcntl.LOCK_NB)
        assert not is_free(tmp_path / "lock")


def test_windows_waits_a_while_for_a_file_in_use(monkeypatch):
    monkeypatch.setattr(system, "IS_UNIX", False)
    monkeypatch.setattr(system, "_IN_USE_PAUSE_S", 0)
    assert system.retry_in_use(Mock(side_effect=[PermissionError, PermissionError, "done"])) == "done"
    with pytest.raises(PermissionError):
        system.retry_in_use(Mock(side_effect=PermissionError))


def test_a_child_is_ended_although_windows_refuses_its_unsent_input():
    child = piped_child.start("json.tool")
    with child.stdin:
        child.stdin = Mock(close=Mock(side_effect=OSError(errno.EINVAL, "Invalid argument")))
        piped_child.end(child)
    assert child.returncode is not None
