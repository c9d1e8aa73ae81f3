"""`stele gateway logs` as a process, with a ledger of its own and a writer's token."""

import secrets
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from stele.client import BlockingClient, BlockingLedger
from stele.common.files import write_private
from tests.forks import STELE, Forked, template_of
from tests.ports import free_port
from tests.waiting import eventually


@dataclass
class RunningReceiver:
    port: int
    token: str
    ledger: BlockingLedger
    command: list[str]
    log: Path
    process: Forked | None = None

    def start(self):
        self.log.write_bytes(b"")
        self.process = template_of(STELE, None).start(STELE, self.command, self.log)
        eventually(lambda: self.process.poll() is not None or "listening on" in self.log.read_text())
        assert self.process.returncode is None, self.log.read_text()

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stored(self):
        """The documents by key."""
        return {row.key: row.data for row in self.ledger.scan("events")}


def key_secret_option(folder):
    """The option that every receiver needs, with a new file in `folder`."""
    write_private(folder / "key-secret", b"the secret of all tests")
    return f"--key-secret-file={folder / 'key-secret'}"


@contextmanager
def running_receiver(cluster, folder, *options):
    name, port, log = f"logs{secrets.token_hex(4)}", free_port(), folder / "receiver.log"
    command = ["gateway", "logs", name, key_secret_option(folder), *options]
    command += ["--listen", f"127.0.0.1:{port}", "--endpoints", ",".join(cluster.endpoints)]
    with BlockingClient(cluster.endpoints, token=cluster.token) as admin:
        admin.create_ledger(name)
        admin.ledger(name).create_table("events", write_once=True)
        token = admin.create_token(name, datetime.now(UTC) + timedelta(days=1))
        admin.add_grant(name, "writer", ledger=name)
        receiver = RunningReceiver(port, token, admin.ledger(name), command, log)
        try:
            receiver.start()
            yield receiver
        finally:
            receiver.kill()
