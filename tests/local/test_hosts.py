"""From the wheels, an application uses a folder under real web servers. A frozen program is refused."""

import os
import shutil
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import httpx
import pytest

import stele
from tests.deploy.test_installed import install
from tests.local.test_drill import check_whole_drill
from tests.ports import free_port
from tests.required import lacking
from tests.waiting import HANG_S, eventually

pytestmark = [pytest.mark.extended, pytest.mark.timeout(600)]

APPLICATION = """
import os
import stele

ledger = stele.open("books")
ledger.query("CREATE TABLE IF NOT EXISTS fees")

def application(environ, start_response):
    data = {"n": int(environ["QUERY_STRING"])}
    assert ledger.get("fees", ledger.add("fees", data).key).data == data
    start_response("200 OK", [("Worker", str(os.getpid())), ("Content-Length", "0")])
    return [b""]
"""
SETTINGS = "DEBUG = True\nSECRET_KEY = 'test'\nWSGI_APPLICATION = 'fees.application'\n"
FROZEN = """
import os
import stele

with open("starts", "a") as starts:
    starts.write("x")
if os.path.getsize("starts") == 1:
    try:
        stele.open("books")
    except stele.client.FolderUnusable as error:
        print(error)
"""


@pytest.fixture(scope="module")
def commands(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("PYTHONPATH", raising=False)
        patch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
        found = install(tmp_path_factory.mktemp("installed"))
        pip = sys.executable, "-m", "pip", "--quiet", "--python", found / "python", "install", "--no-compile"
        subprocess.run([*pip, "--require-hashes", "-r", Path(__file__).with_name("hosts.lock")], check=True)
        yield found


class Visitor:
    """Sends numbers to the application, and keeps those that were acknowledged."""

    def __init__(self):
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.numbers, self.workers = [], set()

    def is_served(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def write_until(self, *, workers):
        def post(number):
            return http.post(f"http://{self.address}/?{number}").raise_for_status().headers["Worker"]

        def have_all_written():
            new = range(len(self.numbers), len(self.numbers) + 8)
            self.workers.update(pool.map(post, new))
            self.numbers.extend(new)
            return len(self.workers) == workers

        eventually(self.is_served, "the server listens")
        http = httpx.Client(timeout=HANG_S, headers={"Connection": "close"}, trust_env=False)
        with http, ThreadPoolExecutor(8) as pool:
            eventually(have_all_written, "each worker has written")

    def check(self, books):
        with stele.open(books) as ledger:
            found = sorted((each.data["n"], each.version) for each in ledger.scan("fees"))
        assert found == [(number, 0) for number in self.numbers]


@contextmanager
def serving(*command):
    Path("fees.py").write_text(APPLICATION, encoding="utf-8")
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True) as server:
        try:
            yield
            server.terminate()
            server.wait(HANG_S)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)


def replace_a_worker(visitor):
    """The master forks again, long after it has loaded the application."""
    pid = int(min(visitor.workers))
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not Path(f"/proc/{pid}").exists(), "the worker ends")
    visitor.write_until(workers=len(visitor.workers) + 1)


@pytest.mark.parametrize("flags", [[], ["--lazy-apps"]], ids=["preload", "plain"])
def test_uwsgi(commands, books, flags):
    program = shutil.which(f"uwsgi_python3{sys.version_info.minor}")
    if program is None:
        lacking("needs uwsgi-plugin-python3 for this version of Python")
    visitor = Visitor()
    options = "--master", "--processes=2", "--threads=2", "--die-on-term", "--need-app", "--module=fees"
    with serving(program, *options, *flags, "--http-socket", visitor.address, "--venv", commands.parent):
        visitor.write_until(workers=2)
        replace_a_worker(visitor)
    visitor.check(books)


@pytest.mark.parametrize("flags", [["--preload"], []], ids=["preload", "plain"])
def test_gunicorn(commands, books, flags):
    visitor = Visitor()
    options = "--no-control-socket", "--timeout=0", "--workers=2", f"--bind={visitor.address}"
    with serving(commands / "gunicorn", "fees", *options, *flags):
        visitor.write_until(workers=2)
        replace_a_worker(visitor)
    visitor.check(books)


def test_django_with_its_reloader(commands, books):
    visitor = Visitor()
    Path("settings.py").write_text(SETTINGS, encoding="utf-8")

    def has_ended():
        Path("fees.py").touch()  # The reloader misses a change before its first look at the file.
        return not Path("/proc", *visitor.workers).exists()

    with serving(commands / "python", "-m", "django", "runserver", "--settings=settings", visitor.address):
        visitor.write_until(workers=1)
        eventually(has_ended, "the reloader ends the server")
        visitor.write_until(workers=2)
    visitor.check(books)


def test_a_frozen_program_starts_once_and_gets_one_error(commands, books, monkeypatch):
    monkeypatch.setenv("PYINSTALLER_CONFIG_DIR", str(books.with_name("cache")))
    Path("frozen.py").write_text(FROZEN, encoding="utf-8")
    subprocess.run([commands / "pyinstaller", "--log-level=ERROR", "frozen.py"], check=True)
    done = subprocess.run(["dist/frozen/frozen"], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr, Path("starts").read_bytes()) == (0, "", b"x")
    (line,) = done.stdout.splitlines()
    assert "is frozen" in line


def test_the_rewrite_drill(commands):
    check_whole_drill(commands / "stele")
