"""A cluster whose wall clocks a test can set."""

from __future__ import annotations

import os
from pathlib import Path

from chaos.lab.access import FIRST_TOKEN
from chaos.lab.clock import Clock
from node.trust.keys.signing_keys import create_log_key
from tests.cluster.cluster import STOP_TIMEOUT_S
from tests.forks import Forked, Template
from tests.ports import free_demo_port


class Timed:
    """Three nodes without a supervisor, each with a wall clock of its own."""

    def __init__(self, root: Path, library: Path, template: Template) -> None:
        self._template = template
        self.root, base = root, free_demo_port()
        create_log_key(root / "log-key.pem")
        self.urls = {f"n{number}": f"http://127.0.0.1:{base + number}" for number in range(3)}
        peers = [
            f"n{number},zone-{number},127.0.0.1:{base + 100 + number},{url}"
            for number, url in enumerate(self.urls.values())
        ]
        self._commands = {
            f"n{number}": [
                *("serve", "--insecure", "--node-id", f"n{number}"),
                *("--data-dir", str(root / f"n{number}"), "--log-key-file", str(root / "log-key.pem")),
                *("--http-port", str(base + number), "--raft-port", str(base + 100 + number)),
                *("--access-control", "--first-token", FIRST_TOKEN),
                *(argument for peer in peers for argument in ("--peers", peer)),
            ]
            for number in range(3)
        }
        self.processes: dict[str, Forked] = {}
        self.clocks = {node_id: Clock(library, root / f"{node_id}.clock") for node_id in self.urls}
        for node_id in self.urls:
            self.start(node_id)

    def start(self, node_id: str, *options: str) -> None:
        environment = os.environ | dict(self.clocks[node_id].environment)
        arguments, log = [*self._commands[node_id], *options], self.root / f"{node_id}.log"
        self.processes[node_id] = self._template.start(
            "tests.cluster.timed_node", arguments, log, environment=environment
        )

    def stop(self, node_id: str) -> None:
        self.processes[node_id].terminate()
        self.processes[node_id].wait(STOP_TIMEOUT_S)

    def log(self, node_id: str) -> str:
        return (self.root / f"{node_id}.log").read_text()

    def end(self) -> None:
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait(STOP_TIMEOUT_S)
