"""How `steled serve` ends when it cannot start, and what it does about its limit of open files."""

from __future__ import annotations

import json
import resource
import socket
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from node.trust.keys.signing_keys import create_log_key
from storage import keys
from storage.conversion.format_upgrade import UNCOUNTED_FORMAT
from storage.database.engine import Batch
from storage.store import Store
from tests.node.test_config import steled
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = pytest.mark.system


STARTED_WITHIN_S = 60.0


def serve(directory: Path, port: int, *flags: str) -> list[str]:
    """Arguments of `steled` for a node of its own, with these flags in place of the usual ones."""
    key_file = directory / "log-key.pem"
    if not key_file.exists():
        create_log_key(key_file)
    settings = {"node-id": "n0", "data-dir": directory / "data", "log-key-file": key_file}
    settings |= {"http-port": port, "raft-port": free_port()}
    given = [
        f"--{name}={value}" for name, value in settings.items() if not any(f"--{name}=" in f for f in flags)
    ]
    return ["serve", "--insecure", *given, *flags]


@contextmanager
def starting(
    directory: Path, *flags: str, files: tuple[int, int] | None = None
) -> Iterator[tuple[subprocess.Popen[str], int]]:
    """`steled serve` on a free port; `files` is its limit of open files, soft and hard."""
    port = free_port()
    limit: Callable[[], None] = lambda: (  # noqa: E731
        None if files is None else resource.setrlimit(resource.RLIMIT_NOFILE, files)
    )
    command = [sys.executable, "-m", "node.cli.main", *serve(directory, port, *flags)]
    process = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, preexec_fn=limit)
    try:
        yield process, port
    finally:
        process.terminate()
        process.communicate(timeout=STARTED_WITHIN_S)


def until_ready(process: subprocess.Popen[str], port: int) -> None:
    def is_ready() -> bool:
        assert process.poll() is None
        try:
            urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz", timeout=60).close()
        except OSError:
            return False
        return True

    eventually(is_ready, "the node is ready")


@pytest.mark.parametrize(
    ("flag", "what"),
    [
        ("--log-key-file={}/missing.pem", "missing.pem"),
        ("--log-key-file={}", "log_key_file"),
        ("--data-dir={}/log-key.pem", "data_dir"),
        ("--data-dir={}/log-key.pem/below", "data_dir"),
        ("--witnesses-file={}/missing", "witnesses_file"),
        ("--raft-ca-file={}/missing", "raft_"),
        ("--cosigner-key-file={}/log-key.pem/below", "cosigner_key_file"),
    ],
)
def test_wrong_settings_end_with_2_which_no_supervisor_starts_again(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], flag: str, what: str
) -> None:
    code = steled(*serve(tmp_path, free_port(), flag.format(tmp_path)))
    said = capfd.readouterr().err
    assert code == 2, said
    assert what in said
    assert "Traceback" not in said


def test_no_cluster_is_made_beside_an_unfinished_restore(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "data" / "restoring").mkdir(parents=True)
    assert steled(*serve(tmp_path, free_port())) == 2
    assert "repeat stele backup restore" in capfd.readouterr().err
    assert not (tmp_path / "data" / "store").exists()


def test_a_port_in_use_ends_with_1_because_that_may_pass(tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        with starting(tmp_path, f"--http-port={taken.getsockname()[1]}") as (process, _):
            _, said = process.communicate(timeout=STARTED_WITHIN_S)
    assert process.returncode == 1, said


@pytest.mark.extended
def test_a_conversion_of_data_is_reported_to_systemd_and_in_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = Store.open(tmp_path / "data")
    batch = Batch()
    batch.put(keys.FORMAT, UNCOUNTED_FORMAT)
    store.engine.write(batch)
    store.close()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(STARTED_WITHIN_S)
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        with starting(tmp_path) as (process, _):
            assert b"EXTEND_TIMEOUT_USEC=60000000\nSTATUS=" in systemd.recv(1000)
            while b"READY=1" not in systemd.recv(1000):
                pass
            process.terminate()
            _, said = process.communicate(timeout=STARTED_WITHIN_S)
    assert "converting the data to the format of this version" in said


def test_a_low_soft_limit_of_open_files_is_raised(tmp_path: Path) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with starting(tmp_path, files=(256, min(hard, 4096))) as (process, port):
        until_ready(process, port)
        connections = [socket.create_connection(("127.0.0.1", port), timeout=60) for _ in range(400)]
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/livez", timeout=60) as answer:
            assert json.load(answer)
        for each in connections:
            each.close()


@pytest.mark.extended
def test_a_hard_limit_that_is_too_low_is_a_wrong_setting(tmp_path: Path) -> None:
    with starting(tmp_path, files=(256, 256)) as (process, _):
        _, said = process.communicate(timeout=STARTED_WITHIN_S)
    assert process.returncode == 2, said
    assert "LimitNOFILE" in said
