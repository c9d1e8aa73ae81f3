"""The command as a process: pipes, signals, and standard input."""

from __future__ import annotations

import errno
import json
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

from stele.common.files import write_private
from tests.cli.conftest import Stele, start
from tests.procfs import sleeps
from tests.waiting import eventually

pytestmark = pytest.mark.system


TIMEOUT_S = 60


def test_a_document_from_standard_input(stele: Stele, ledger: str) -> None:
    for arguments in ([], ["-"]):
        putting = start("document", "put", ledger, "t", "k", *arguments, "-o", "json")
        out, err = putting.communicate(b'{"n":1}', timeout=TIMEOUT_S)
        assert (putting.returncode, err) == (0, b"")
        assert json.loads(out)["key"] == "k"


def test_a_load_from_a_pipe(stele: Stele, ledger: str) -> None:
    loading = start("bulk", ledger, "t", "-", "--format", "csv", "--key", "id", "-o", "json")
    out, err = loading.communicate(
        b"id,n\n" + b"".join(b"k%d,%d\n" % (n, n) for n in range(20_000)), TIMEOUT_S
    )
    assert (loading.returncode, err, json.loads(out)["accepted"]) == (0, b"", 20_000)


@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_ends_it_at_once(ledger: str, ending: signal.Signals) -> None:
    """The source is a pipe that stays silent, so something is blocked in a read when the signal comes."""
    loading = start("bulk", ledger, "t", "-")
    assert loading.stdin is not None
    loading.stdin.write(b'{"data":{}}\n' * 200_000)  # More than a pipe holds, so the command is reading.
    loading.stdin.flush()
    eventually(lambda: sleeps(loading.pid), "the command waits for more input")
    loading.send_signal(ending)
    # The pipe is still open: communicate() would close it.
    code = loading.wait(TIMEOUT_S)
    assert loading.stderr is not None
    err = loading.stderr.read().decode()
    loading.stdin.close()
    assert code == -ending
    assert "interrupted" in err
    assert "Traceback" not in err


def test_a_watch_shows_each_change_until_ctrl_c(stele: Stele, ledger: str) -> None:
    watching = start("watch", ledger, "--table", "t", "--from", "0")
    assert watching.stdout is not None
    change: dict[str, Any] = {}
    for number in range(3):
        written = stele("document", "put", ledger, "t", "k", json.dumps({"n": number}), "-o", "json").json
        change = json.loads(watching.stdout.readline())
        assert (change["seq"], change["revisions"][0]["data"]) == (written["seq"], {"n": number})
    watching.send_signal(signal.SIGINT)
    _, err = watching.communicate(timeout=TIMEOUT_S)
    assert watching.returncode == -signal.SIGINT, err.decode()
    assert "Traceback" not in err.decode()
    assert f"--after {change['position']}" in err.decode()
    stele("document", "put", ledger, "t", "k", '{"n":3}')
    following = stele("watch", ledger, "--after", change["position"], "--limit", "1")
    assert following.json["revisions"][0]["version"] == 3


def test_a_reader_that_stops_reading_is_no_error(stele: Stele, ledger: str, tmp_path: Path) -> None:
    file = tmp_path / "x.ndjson"
    file.write_text("".join(f'{{"key":"k{n}","data":{{"text":"{"x" * 200}"}}}}\n' for n in range(3000)))
    assert stele("bulk", ledger, "t", file).code == 0
    for command in (["document", "list", ledger, "t"], ["export", ledger]):
        listing = start(*command)
        assert listing.stdout is not None
        assert listing.stderr is not None
        listing.stdout.readline()
        listing.stdout.close()
        assert listing.wait(TIMEOUT_S) == 0
        assert listing.stderr.read() == b""
        listing.stderr.close()


def shell(command: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """Runs `stele` as "$@" of a shell command, with these variables alone beside those it needs."""
    needed = {
        name: os.environ[name] for name in ("PATH", "PYTHONPATH", "STELE_ENDPOINTS") if name in os.environ
    }
    stele = [sys.executable, "-m", "stele.cli"]
    return subprocess.run(
        ["/bin/sh", "-c", command, "sh", *stele],
        env=needed | environment,
        capture_output=True,
        encoding="utf-8",
        timeout=TIMEOUT_S,
        check=False,
    )


def test_pipes_and_devices_are_written_to_and_not_replaced(stele: Stele, ledger: str, tmp_path: Path) -> None:
    """As root, `--file /dev/null` would otherwise make a file of /dev/null, for all programs."""
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    assert stele("document", "put", ledger, "t", "k", "{}").code == 0
    running = start("export", ledger, "-o", str(pipe))
    with pipe.open("rb") as reader:
        assert reader.read().startswith(b'{"')
    assert running.wait(TIMEOUT_S) == 0, running.communicate()
    writer = threading.Thread(target=write_private, args=(pipe, b"secret"))
    writer.start()
    with pipe.open("rb") as reader:
        assert reader.read() == b"secret"
    writer.join(TIMEOUT_S)
    assert pipe.is_fifo()


@pytest.mark.parametrize("name", ["/dev/stdout", "/dev/fd/1"])
@pytest.mark.parametrize("redirection", [">>", "| cat >>"])
def test_an_export_to_standard_output_by_name_is_appended(
    stele: Stele, ledger: str, tmp_path: Path, name: str, redirection: str
) -> None:
    file = tmp_path / "exports"
    file.write_text("earlier\n")
    ended = shell(f'"$@" export {ledger} --to 2 -o {name} {redirection} {file}')
    assert (ended.returncode, ended.stderr) == (0, "")
    earlier, _, *blocks = file.read_text().splitlines()
    assert earlier == "earlier"
    assert [json.loads(each)["header"]["seq"] for each in blocks] == [0, 1]


def test_a_private_file_on_standard_output_is_appended(tmp_path: Path) -> None:
    """Tokens are written like this. The name is not /dev/stdout, which a failure would replace."""
    file = tmp_path / "tokens"
    file.write_bytes(b"earlier\n")
    with file.open("ab") as redirected:
        write_private(Path(f"/dev/fd/{redirected.fileno()}"), b"secret\n")
    assert file.read_bytes() == b"earlier\nsecret\n"


@pytest.mark.extended
def test_output_is_utf_8_in_any_locale(stele: Stele, ledger: str) -> None:
    assert stele("document", "put", ledger, "t", "Zürich", '{"a":"✓"}').code == 0
    for environment in ({"LC_ALL": "C"}, {"PYTHONIOENCODING": "ascii"}, {"LC_ALL": "C", "PYTHONUTF8": "0"}):
        listed = shell(f'"$@" document list {ledger} t -o json', COLUMNS="0", **environment)
        assert (listed.returncode, listed.stderr) == (0, "")
        assert [(each["key"], each["data"]) for each in json.loads(listed.stdout)] == [("Zürich", {"a": "✓"})]


@pytest.mark.extended
@pytest.mark.parametrize("columns", ["0", "1", "many"])
def test_help_on_a_terminal_without_a_width(columns: str) -> None:
    shown = shell('"$@" --help', COLUMNS=columns)
    assert (shown.returncode, shown.stderr) == (0, "")
    assert "checkpoint" in shown.stdout


@pytest.mark.parametrize(
    ("command", "code", "said"),
    [
        ('"$@" ledger list >&-', 0, ""),
        ('"$@" ledger list <&- >/dev/full', 1, "stele: [Errno 28] No space left on device\n"),
        ('"$@" ledger show nothing 2>&-', 3, ""),
        ('"$@" --help >/dev/full', 1, "stele: [Errno 28] No space left on device\n"),
    ],
)
def test_streams_that_are_closed_or_full(stele: Stele, command: str, code: int, said: str) -> None:
    ended = shell(command)
    assert (ended.returncode, ended.stderr) == (code, said)


@pytest.mark.extended
@pytest.mark.parametrize("home", [None, "/proc/nowhere", "/dev/null"])
def test_a_user_without_a_home_is_warned_once(
    stele: Stele, ledger: str, tmp_path: Path, home: str | None
) -> None:
    """As in a container: a uid that nobody knows, on a file system that cannot be written."""
    assert stele("document", "put", ledger, "t", "k", "{}").code == 0
    command = f'"$@" document get {ledger} t k --proof'
    if home is None:
        if os.geteuid() != 0:
            pytest.skip("only root can run a command as nobody in particular")
        command = f"setpriv --reuid 54321 --regid 54321 --clear-groups {command}"
    read = shell(command, **({} if home is None else {"HOME": home}))
    assert read.returncode == 0, read.stderr
    assert read.stderr.count("warning: ") == 1
    assert "Set STELE_STATE_DIR" in read.stderr
    kept = shell(f'"$@" document get {ledger} t k --proof', STELE_STATE_DIR=str(tmp_path / "own"))
    assert (kept.returncode, "warning" in kept.stderr) == (0, False)
    assert (tmp_path / "own" / "checkpoints.json").exists()


@pytest.mark.parametrize("arguments", [["ledger", "list"], ["verify", "l"]])
def test_an_error_is_one_line_without_a_traceback(stele: Stele, arguments: list[str]) -> None:
    failing = start(*arguments, "--endpoints", "127.0.0.1:9", "--timeout-s", "0.2", stdin=subprocess.DEVNULL)
    out, err = failing.communicate(timeout=TIMEOUT_S)
    assert (failing.returncode, out, err.count(b"\n")) == (5, b"", 1)


def test_watch_does_not_resume_after_a_change_that_it_could_not_print(
    stele: Stele, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = json.loads(stele("watch", ledger, "--from", "0", "--limit", "1").out)
    printed: list[object] = []

    def until_full(change: object) -> object:
        if printed:
            raise OSError(errno.ENOSPC, "No space left on device")
        printed.append(change)
        return {}

    assert stele("document", "put", ledger, "t", "k", "{}").code == 0
    monkeypatch.setattr("stele.cli.journal.watch.item_of", until_full)
    assert f"--after {first['position']}" in stele("watch", ledger, "--from", "0").err
