"""`stele gateway logs` as a process, with a ledger of its own and a writer's token."""

import secrets
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from stele.client import BlockingClient, BlockingLedger
from tests.forks import stele_command
from tests.ports import free_port
from tests.waiting import eventually


@dataclass
class RunningReceiver:
    port: int
    token: str
    ledger: BlockingLedger

    def stored(self):
        """The documents by key."""
        return {row.key: row.data for row in self.ledger.scan("events")}


@contextmanager
def running_receiver(cluster, folder, *options):
    name, port, log = f"logs{secrets.token_hex(4)}", free_port(), folder / "receiver.log"
    command = [*stele_command(), "gateway", "logs", name, *options]
    command += ["--listen", f"127.0.0.1:{port}", "--endpoints", ",".join(cluster.endpoints)]
    with BlockingClient(cluster.endpoints, token=cluster.token) as admin, log.open("wb") as output:
        admin.create_ledger(name)
        admin.ledger(name).create_table("events", write_once=True)
        token = admin.create_token(name, datetime.now(UTC) + timedelta(days=1))
        admin.add_grant(name, "writer", ledger=name)
        with subprocess.Popen(command, stderr=output) as process:
            try:
                eventually(lambda: process.poll() is not None or "listening on" in log.read_text())
                assert process.returncode is None, log.read_text()
                yield RunningReceiver(port, token, admin.ledger(name))
            finally:
                process.kill()
