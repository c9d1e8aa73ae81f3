"""A node's process under a stalled reader of stderr, and under SIGHUP."""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from node.fatal import FATAL_EXIT_CODE
from node.trust.keys.signing_keys import create_log_key
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = pytest.mark.system

TIMEOUT_S = 60
LINES = 5000
FLOOD = f"""
import logging, pathlib, sys
from node import fatal, limits, stderr_queue, telemetry
limits.STDERR_DRAIN_TIMEOUT_S = int(sys.argv[1])
telemetry.configure_logging("info", "n0")
for number in range({LINES}):
    logging.info("flood %s", "x" * 500)
print(stderr_queue.dropped_lines(), flush=True)
"""
HANGUP_DURING_IMPORTS = """
import signal, sys
def hang_up(event, arguments):
    if event == "import" and arguments[0] == "cyclopts":
        signal.raise_signal(signal.SIGHUP)
signal.signal(signal.SIGHUP, signal.SIG_DFL)
sys.addaudithook(hang_up)
from node.cli.main import main
main()
"""
ENDINGS = [
    ("fatal.exit_at_once(RuntimeError('last words'), pathlib.Path())", FATAL_EXIT_CODE),
    ("from node.cli.exits import fail; sys.exit(fail('last words', 2))", 2),
    ("raise RuntimeError('last words')", 1),
]


@pytest.fixture
def full_pipe() -> Iterator[int]:
    """The writing end of a pipe that takes no more bytes."""
    reading, writing = os.pipe()
    os.write(writing, bytes(fcntl.fcntl(writing, fcntl.F_GETPIPE_SZ)))
    yield writing
    os.close(reading)
    os.close(writing)


@contextlib.contextmanager
def python(*arguments: str, stderr: int) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(
        [sys.executable, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr
    ) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def serving(directory: Path, stderr: int) -> Iterator[tuple[subprocess.Popen[bytes], str]]:
    """A ready node, and its URL."""
    create_log_key(directory / "log-key.pem")
    port = free_port()
    arguments = [
        *("-m", "node.cli.main", "serve", "--insecure", "--node-id=n0", f"--data-dir={directory / 'n0'}"),
        *(f"--log-key-file={directory / 'log-key.pem'}", f"--http-port={port}", f"--raft-port={free_port()}"),
    ]
    with python(*arguments, stderr=stderr) as node:
        eventually(lambda: is_ready(f"http://127.0.0.1:{port}"), "the node is ready")
        yield node, f"http://127.0.0.1:{port}"


def is_ready(url: str) -> bool:
    try:
        with urlopen(f"{url}/readyz", timeout=5):  # noqa: S310
            return True
    except HTTPError as error:
        error.close()
    except OSError:
        pass
    return False


def test_a_node_serves_and_stops_while_nobody_reads_stderr(tmp_path: Path, full_pipe: int) -> None:
    with serving(tmp_path, full_pipe) as (node, url):
        with urlopen(f"{url}/metrics", timeout=TIMEOUT_S) as answer:  # noqa: S310
            assert b"\nstele_log_lines_dropped 0.0\n" in answer.read()
        node.terminate()
        assert node.wait(TIMEOUT_S) == 0


@pytest.mark.parametrize(("ending", "status"), ENDINGS)
def test_dropped_lines_are_reported_and_the_last_ones_written(ending: str, status: int) -> None:
    with python("-c", FLOOD + ending, str(TIMEOUT_S), stderr=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert int(process.stdout.readline()) > 0
        lines = process.communicate(timeout=TIMEOUT_S)[1].decode().splitlines()
    assert process.returncode == status
    assert "last words" in lines[-1]
    events = [json.loads(line)["event"] for line in lines if line.startswith("{")]
    dropped = [int(found[1]) for each in events if (found := re.match(r"dropped (\d+) log lines", each))]
    assert sum(dropped) + sum(each.startswith("flood") for each in events) == LINES


@pytest.mark.extended
@pytest.mark.parametrize(("ending", "status"), ENDINGS)
def test_an_exit_does_not_wait_for_a_stalled_reader(full_pipe: int, ending: str, status: int) -> None:
    with python("-c", FLOOD + ending, "1", stderr=full_pipe) as process:
        assert process.wait(TIMEOUT_S) == status


@pytest.mark.parametrize(
    "module",
    ["node.query.worker", pytest.param("node.api.edge.canonical_process", marks=pytest.mark.extended)],
)
def test_a_worker_that_crashes_does_not_wait_for_a_stalled_reader(full_pipe: int, module: str) -> None:
    program = f"import runpy, sys; sys.stdin = None; runpy.run_module({module!r}, None, '__main__', True)"
    with python("-c", program, str(1 << 32), stderr=full_pipe) as process:
        assert process.wait(TIMEOUT_S) == -signal.SIGALRM


def test_a_node_ignores_sighup(tmp_path: Path) -> None:
    with serving(tmp_path, subprocess.PIPE) as (node, url):
        node.send_signal(signal.SIGHUP)
        assert is_ready(url)
        node.terminate()
        log = node.communicate(timeout=TIMEOUT_S)[1]
    assert node.returncode == 0
    assert json.loads(log.splitlines()[-1])["event"] == "stopped"


@pytest.mark.extended
@pytest.mark.parametrize(("command", "status"), [("serve", 0), ("fsck", -signal.SIGHUP)])
def test_only_a_node_ignores_sighup_during_its_imports(command: str, status: int) -> None:
    with python("-c", HANGUP_DURING_IMPORTS, command, "--help", stderr=subprocess.DEVNULL) as process:
        process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == status
