"""Hosts whose `sys.executable` is not Python, or that fork without Python's hooks."""

import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

import stele
from pytest_stele import _running_cluster
from stele.client import BlockingClient, FolderUnusable
from stele.common import child_process
from tests.waiting import HANG_S

pytestmark = pytest.mark.system

PYTHON = f"bin/python3.{sys.version_info.minor}"
FORKING = """
import asyncio, ctypes, os, signal, sys, threading
import stele.sql
from stele.client import BlockingClient, Client
from tests.waiting import HANG_S, eventually

ledger = BlockingClient(sys.argv[1]).ledger("books")
client = Client(sys.argv[1])
connection = stele.sql.connect(sys.argv[1], "books")

def write(name, loop):
    ledger.put("fees", f"blocking-{name}", {})
    loop.run_until_complete(client.ledger("books").put("fees", f"async-{name}", {}))
    connection.cursor().execute("INSERT INTO names VALUE {'name': ?}", [name])
    connection.commit()

def is_idle(thread):
    frame = sys._current_frames()[thread.ident]
    return thread is threading.current_thread() or frame.f_code.co_name in ("select", "_worker")

loop = asyncio.new_event_loop()
write("before", loop)
loop.run_until_complete(loop.shutdown_default_executor())
connection.cursor().execute("SELECT 1")
# Python itself does not survive such a fork while another thread asks for the GIL.
sys.setswitchinterval(HANG_S)
eventually(lambda: all(map(is_idle, threading.enumerate())), "the other threads are idle")
for name in ("first", "second", "unused"):
    if (pid := ctypes.PyDLL(None).fork()) == 0:
        signal.alarm(int(HANG_S))
        if name != "unused":
            write(name, own := asyncio.new_event_loop())
            own.run_until_complete(client.close())
        sys.exit()
    assert os.waitpid(pid, 0)[1] == 0, name
write("after", loop)
loop.run_until_complete(client.close())
"""
HANDING_OVER = """
import os, sys
import stele.sql

connection = stele.sql.connect(sys.argv[1], "books")
connection.cursor().execute("INSERT INTO names VALUE {'name': 'parent'}")
for is_used in (False, True):
    if os.fork() == 0:
        if is_used:
            connection.cursor().execute("INSERT INTO names VALUE {'name': 'child'}")
            connection.commit()
        os._exit(0)
    assert os.wait()[1] == 0
"""


@pytest.mark.parametrize(
    ("executable", "is_embedded", "prefix", "expected"),
    [
        ("other/python3", False, "venv", "other/python3"),
        ("other/python3", True, "venv", f"venv/{PYTHON}"),
        ("other/python3", True, "base", "other/python3"),
        ("other/uwsgi_python3", True, "venv", f"venv/{PYTHON}"),
        ("other/uwsgi_python3", True, "empty", f"base/{PYTHON}"),
        ("deleted/python", False, "venv", f"venv/{PYTHON}"),
        ("", True, "windows", "windows/Scripts/python.exe"),
        (None, True, "base", f"base/{PYTHON}"),
    ],
)
def test_the_interpreter_is_found(tmp_path, monkeypatch, executable, is_embedded, prefix, expected):
    monkeypatch.chdir(tmp_path)
    others = "other/python3", "other/uwsgi_python3", "venv/pyvenv.cfg", "windows/Scripts/python.exe"
    for path in map(Path, (f"venv/{PYTHON}", f"base/{PYTHON}", *others)):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o700)
    host = SimpleNamespace(
        executable=executable,
        orig_argv=[] if is_embedded else ["python"],
        prefix=prefix,
        base_exec_prefix="base",
        version_info=sys.version_info,
    )
    monkeypatch.setattr(child_process, "sys", host)
    assert child_process.find_interpreter() == expected


@pytest.mark.parametrize(
    "mark",
    [(sys, "frozen", True), (child_process, "__compiled__", SimpleNamespace(standalone=True))],
    ids=["PyInstaller", "Nuitka"],
)
def test_a_frozen_program_starts_nothing(books, monkeypatch, mark):
    monkeypatch.setattr(*mark, raising=False)
    monkeypatch.setattr(subprocess, "Popen", lambda *_, **__: pytest.fail("a process was started"))
    with pytest.raises(FolderUnusable, match="is frozen"):
        stele.open(books)


def check_forks(ledger, endpoint):
    ledger.create_table("fees")
    ledger.create_table("names")
    command = sys.executable, "-c", FORKING, endpoint
    done = subprocess.run(
        command, cwd=Path(__file__).parents[2], capture_output=True, text=True, timeout=HANG_S, check=False
    )
    assert done.returncode == 0, done.stderr
    assert ["earlier reads" in line for line in done.stderr.splitlines()] == [True, True]
    names = ["after", "before", "first", "second"]
    assert sorted(each.data["name"] for each in ledger.scan("names")) == names
    assert {each.key: each.version for each in ledger.scan("fees")} == {
        f"{kind}-{name}": 0 for kind in ("async", "blocking") for name in names
    }


def test_a_host_starts_the_node_of_a_folder_and_forks_in_c(books, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(sys, "executable", "/bin/false")
        ledger = stele.open(books)
    with ledger:
        check_forks(ledger, books.as_uri())


@pytest.mark.extended
def test_a_child_that_continues_uncommitted_writes_is_warned_once(books):
    with stele.open(books) as ledger:
        ledger.create_table("names")
        command = sys.executable, "-c", HANDING_OVER, books.as_uri()
        done = subprocess.run(command, capture_output=True, text=True, timeout=HANG_S, check=True)
        assert done.stderr.count("writes of the others") == 1
        assert sorted(ledger.query("SELECT VALUE name FROM names")) == ["child", "parent"]


@pytest.mark.extended
def test_the_clients_of_a_cluster_notice_a_fork_in_c(tmp_path):
    with _running_cluster(tmp_path, 1, {}) as cluster, BlockingClient(cluster.endpoints) as client:
        client.create_ledger("books")
        # The lookup of a name leaves a thread, which a child must not wait for at its exit.
        check_forks(client.ledger("books"), cluster.endpoints[0].replace("127.0.0.1", "localhost"))
