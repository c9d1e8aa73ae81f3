"""`stele drill rewrite` makes a real forgery, tells the truth about it, and leaves nothing."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

import stele
from stele.cli.drill.rewrite import play
from stele.cli.drill.sandbox import DrillFailed, open_sandbox
from stele.cli.main import run
from stele.cli.process.exits import Exit
from stele.common.child_process import module_command
from storage.check import fsck
from tests.local.processes import end_node, processes_in
from tests.waiting import HANG_S, eventually

pytestmark = pytest.mark.system

STELE = module_command("stele.cli")
PLACES = "LOCAL", "POLICY", "TOKEN_FILE", "STATE_DIR", "SOCKET_DIR", "SIGN_AS"


def settings_in(folder):
    """Variables of a user, which would break the drill or make it write into `folder`."""
    return {f"STELE_{name}": f"{folder}/{name}" for name in PLACES} | {"STELE_OUTPUT": "csv"}


@contextmanager
def drilling(*program):
    """Yield the drill's process and its home. Then check that nothing is left there."""
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        try:
            with subprocess.Popen(
                [*program, "drill", "rewrite"],
                cwd=home,
                env=os.environ | settings_in(home) | {"HOME": home, "TMPDIR": home, "XDG_STATE_HOME": ""},
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
                start_new_session=True,
            ) as drill:
                yield drill, home
            assert (processes_in(home), os.listdir(home)) == ([], [])
        finally:
            end_node(home)


def check_whole_drill(*program):
    with drilling(*program) as (drill, _):
        output, errors = drill.communicate(timeout=4 * HANG_S)
    assert (drill.returncode, errors) == (0, "")
    return output


def test_only_the_saved_checkpoint_exposes_the_forgery(books, monkeypatch, capfd):
    with monkeypatch.context() as patch:
        for name, value in settings_in(books.parent).items():
            patch.setenv(name, value)
        before = dict(os.environ)
        with open_sandbox() as sandbox:
            folder = Path.cwd()
            play(sandbox)
            sandbox.stop_nodes()
            assert not os.listdir(books.parent)
            shutil.copytree(folder, books.parent, dirs_exist_ok=True)
        assert (dict(os.environ), folder.exists(), processes_in(folder)) == (before, False, [])
    lines = capfd.readouterr().out.splitlines()
    assert len(lines) <= 30
    assert max(map(len, lines)) <= 100

    assert not fsck.check(Path("forged")).findings
    reports = []
    for name, amount, code in (("books", 900, Exit.OK), ("forged", 100, Exit.VERIFICATION_FAILED)):
        monkeypatch.setenv("STELE_STATE_DIR", f"new-to-{name}")
        verify = ["verify", "books", "--local", name, "--policy", "public.keys", "-o", "json"]
        with stele.open(name) as ledger:
            payments = {each.key: each.data["amount"] for each in ledger.scan("payments")}
            assert payments == {"al": 40, "bob": amount, "jo": 75}
            capfd.readouterr()
            assert run(verify) == Exit.OK
            reports.append(json.loads(capfd.readouterr().out))
            assert run([*verify, "--checkpoints", "vault"]) == code
    original, forged = reports
    assert {name for name in original if original[name] != forged[name]} == {"root", "state_root", "last_at"}


@pytest.mark.parametrize(
    ("command", "expected"), [("stele verify", Exit.OK), ("stele --version", Exit.VERIFICATION_FAILED)]
)
def test_another_exit_code_fails_the_drill(command, expected):
    with pytest.raises(DrillFailed), open_sandbox() as sandbox:
        sandbox.run(command, expected=expected)


@pytest.mark.parametrize("number", [signal.SIGTERM, pytest.param(signal.SIGINT, marks=pytest.mark.extended)])
def test_a_signal_during_the_start_of_a_node_leaves_nothing(number):
    with drilling("env", "--default-signal=INT", *STELE) as (drill, home):
        eventually(lambda: processes_in(home, b"stele.local.launcher"), "a node starts")
        os.killpg(drill.pid, number)
        assert drill.wait(HANG_S) == -number


def test_a_closed_pipe_leaves_nothing():
    with drilling(*STELE) as (drill, _):
        assert any("ledger create" in line for line in drill.stdout)
        drill.stdout.close()
        assert (drill.wait(HANG_S), drill.stderr.read()) == (0, "")


def test_without_the_server_it_says_what_to_install(tmp_path, monkeypatch, capfd):
    (tmp_path / "sitecustomize.py").write_text("import sys\nsys.modules['node'] = None\n", encoding="utf-8")
    monkeypatch.syspath_prepend(tmp_path)
    assert run(["drill", "rewrite"]) == Exit.ERROR
    assert "pip install" in capfd.readouterr().err


@pytest.mark.extended
def test_a_long_tmpdir_leaves_room_for_the_socket(tmp_path, monkeypatch):
    (long := tmp_path / ("x" * 100)).mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(long))
    with open_sandbox() as sandbox:
        sandbox.run("stele ledger create books --local books")


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_the_printed_commands_work_in_a_shell(books, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    commands = [line.partition("$ ")[2] for line in check_whole_drill(*STELE).splitlines() if "$ " in line]
    script = ""
    for command in commands:
        if command.startswith(("cp", "steled")):
            script += "flock $STELE_LOCAL true\n"
        script += f"{command}\necho $? >> codes\n"
    subprocess.run(["sh", "-c", script], check=True)
    codes = Path("codes").read_text(encoding="utf-8").split()
    assert codes == ["6" if "--checkpoints" in command else "0" for command in commands]
