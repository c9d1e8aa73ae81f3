"""A gateway as a process, in front of a real node.

For example:

    def test_x(database):                       # an empty ledger; the gateway is shared by the module
        psycopg.connect(database.dsn)           # also .host, .port, .name, .endpoint

    with running_gateway(endpoint, "--policy", path) as gateway:
        gateway.database("bank").dsn
"""

import os
import re
import subprocess
import tempfile
import time
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.forks import stele_command

HOST = "127.0.0.1"
START_TIMEOUT_S = 60


@dataclass(frozen=True)
class Gateway:
    """A gateway, and the ledger to which `dsn` refers."""

    endpoint: str
    port: int
    log_file: Path
    name: str = ""
    host: str = HOST
    process: subprocess.Popen | None = None

    @property
    def dsn(self):
        return f"postgresql://anybody@{self.host}:{self.port}/{self.name}"

    def database(self, name):
        return replace(self, name=name)

    def log(self):
        return self.log_file.read_text()


@contextmanager
def running_gateway(endpoint, *options):
    command = [*stele_command(), "gateway", "postgres", "--endpoints", endpoint]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("STELE_")}
    with tempfile.NamedTemporaryFile(prefix="gateway-") as log:
        log_file = Path(log.name)
        process = subprocess.Popen(
            [*command, "--listen", f"{HOST}:0", *map(str, options)], stdout=log, stderr=log, env=environment
        )
        try:
            deadline_s = time.monotonic() + START_TIMEOUT_S
            while not (found := re.search(r"listening on \S+:(\d+)\n", log_file.read_text())):
                if process.poll() is not None or time.monotonic() > deadline_s:
                    pytest.fail(f"the gateway did not start:\n{log_file.read_text()}")
                time.sleep(0.02)
            yield Gateway(endpoint, int(found[1]), log_file, process=process)
        finally:
            process.kill()
            process.wait()


@pytest.fixture(scope="module")
def gateway(stele_endpoint):
    with running_gateway(stele_endpoint) as running:
        yield running
        assert "Traceback" not in running.log()


@pytest.fixture
def database(gateway, stele_ledger_name):
    return gateway.database(stele_ledger_name)
