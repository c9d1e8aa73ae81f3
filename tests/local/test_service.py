"""A FastAPI service with three workers begins on a folder, and moves to three nodes."""

import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import httpx
import pytest

from pytest_stele import _running_cluster
from tests.commands import stele
from tests.local.processes import nodes_in, wait_for_end
from tests.waiting import HANG_S, eventually

pytestmark = pytest.mark.system

SOURCE = Path(__file__).with_name("service.py").read_text(encoding="utf-8")
AMOUNT = "12345678901234567.10"
WORKERS = 3


@pytest.fixture
def endpoints(tmp_path_factory):
    with _running_cluster(tmp_path_factory.mktemp("cluster"), 3, {}) as cluster:
        yield cluster.endpoints


@contextmanager
def serving(source, flags):
    """Run the service in the working directory. Each request of the client has a new connection."""
    Path("service.py").write_text(source, encoding="utf-8")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        command = [sys.executable, "-m", "gunicorn", "service:app", "--no-control-socket", "--timeout=0"]
        command += [f"-w{WORKERS}", "-kuvicorn_worker.UvicornWorker", f"-bfd://{listener.fileno()}", *flags]
        server = subprocess.Popen(command, pass_fds=[listener.fileno()])
    try:
        with httpx.Client(
            base_url=url, timeout=HANG_S, headers={"Connection": "close"}, trust_env=False
        ) as http:
            yield http
    finally:
        server.terminate()  # gunicorn kills a worker that does not end within 30 s.
        server.wait(HANG_S)
    assert server.returncode == 0


def write_through_each_worker(http, paths):
    """Add fees until all workers have written, and append their paths."""
    workers = set()

    def put(path):
        return http.put(path, json={"amount": AMOUNT}).raise_for_status().headers["Worker"]

    def have_all_written():
        new = [f"/fees/{UUID(int=len(paths) + n)}" for n in range(6)]
        paths.extend(new)
        with ThreadPoolExecutor(len(new)) as pool:
            workers.update(pool.map(put, new))
        return len(workers) == WORKERS

    eventually(have_all_written, "each worker has written")
    assert http.get(paths[0]).json()["data"] == {"amount": AMOUNT}
    assert http.get("/total").json() == [{"total": str(len(paths) * Decimal(AMOUNT))}]


def must(*arguments):
    done = stele(*arguments)
    assert done.code == 0, done.err


@pytest.mark.extended
@pytest.mark.parametrize(
    "flags", [["--preload"], pytest.param([], marks=pytest.mark.slow)], ids=["preload", "plain"]
)
def test_a_service_moves_from_a_folder_to_a_cluster(books, endpoints, flags):
    paths = []
    with serving(SOURCE, flags) as http:
        write_through_each_worker(http, paths)
        assert len(nodes_in(books)) == 1
        Path("earlier.json").write_bytes(http.get(f"{paths[0]}/receipt").content)
        first = http.get(paths[0]).json()

        must("policy", "make", "books", "-o", "books.policy", "--local", books)
        must("policy", "make", "$system", "-o", "cluster.policy", "--endpoints", ",".join(endpoints))
        target = "--to", ",".join(endpoints), "--target-policy", "cluster.policy"
        must("ledger", "move", "books", "--local", books, "--policy", "books.policy", *target)

    trust = f"stele.client.TrustPolicy.parse({Path('cluster.policy').read_text(encoding='utf-8')!r})"
    opening = f'stele.client.BlockingClient({endpoints}, trust={trust}).ledger("books")'
    with serving(SOURCE.replace('stele.open("books")', opening), flags) as http:
        write_through_each_worker(http, paths)
        assert http.get(paths[0]).json()["tx"] == first["tx"]
        Path("later.json").write_bytes(http.get(f"{paths[0]}/receipt").content)
    wait_for_end(books)
    must("verify", "earlier.json", "--policy", "books.policy")
    must("verify", "later.json", "--policy", "cluster.policy")
