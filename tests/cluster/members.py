"""Three nodes, each a process with settings of the test's choosing; nobody starts again what dies."""

from __future__ import annotations

import json
import random
import re
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from node.trust.keys.signing_keys import create_log_key
from tests.cluster.cluster import START_TIMEOUT_S
from tests.cluster.settled import settled
from tests.commands import Finished, stele
from tests.forks import Forked, environment_of, start_steled, template_of
from tests.ports import free_port
from tests.waiting import eventually

LEDGER = "books"
STOP_TIMEOUT_S = 60.0
NODE_MODULE = "node.cli.main"
BULK_PATH = f"/v1/ledgers/{LEDGER}/bulk?table=cars"


def _start_first_release(tree: Path, arguments: list[str], log: Path) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", "node.main", *arguments]
    with log.open("ab") as file:
        return subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, cwd=tree, env=environment_of(tree)
        )


class Members:
    """n0, n1, n2 in zones of their own, over plain TCP on the loopback."""

    def __init__(self, root: Path, ids: Iterable[str] = ("n0", "n1", "n2"), **settings: object) -> None:
        self.root = root
        self.http = {each: free_port() for each in ids}
        raft = {each: free_port() for each in ids}
        self._processes: dict[str, subprocess.Popen[bytes] | Forked] = {}
        self.prefixes: dict[str, list[str]] = {}
        """By node: what it is started with, such as a command that gives it a mount of its own."""
        self.trees: dict[str, Path] = {}
        """By node: a checkout of the code that it runs instead of this one."""
        if not (root / "log-key.pem").exists():
            create_log_key(root / "log-key.pem")
        peers = [f"{each},zone-{each[1:]},127.0.0.1:{raft[each]},{self.url(each)}" for each in ids]
        for node_id, port in self.http.items():
            document = {
                "node_id": node_id,
                "data_dir": str(root / node_id),
                "log_key_file": str(root / "log-key.pem"),
                "http_port": port,
                "raft_port": raft[node_id],
                "peers": peers,
                "insecure": True,
                **settings,
            }
            text = "".join(f"{name} = {json.dumps(value)}\n" for name, value in document.items())
            (root / f"{node_id}.toml").write_text(text)

    @contextmanager
    def running(self) -> Iterator[Members]:
        """Starts all nodes, and kills them at the end."""
        try:
            self.start()
            yield self
        finally:
            self.stop_everything()

    def start(self, *node_ids: str, module: str = NODE_MODULE) -> None:
        """Starts nodes, or those that are named, as `python -m module serve`."""
        for node_id in node_ids or self.http:
            serve = ["serve", "--config", str(self.root / f"{node_id}.toml")]
            log, tree = self.root / f"{node_id}.log", self.trees.get(node_id)
            is_first_release = tree is not None and (tree / "node/main.py").exists()
            if is_first_release:
                process = _start_first_release(tree, serve, log)
            elif module == NODE_MODULE:
                process = self._start_steled(node_id, serve, log)
            else:
                process = template_of(NODE_MODULE, tree).start(module, serve, log)
            self._processes[node_id] = process

    def _start_steled(
        self, node_id: str, arguments: list[str], log: Path
    ) -> subprocess.Popen[bytes] | Forked:
        return start_steled(arguments, log, self.prefixes.get(node_id, ()), self.trees.get(node_id))

    def join(self, node_id: str, known: str, **own: object) -> dict[str, str]:
        """Starts a node beside the others that knows one of the founders; returns what to add it with."""
        http, raft = free_port(), free_port()
        founder = (self.root / f"{known}.toml").read_text().splitlines()
        settings = {name: json.loads(value) for name, _, value in (line.partition(" = ") for line in founder)}
        settings |= {
            "node_id": node_id,
            "data_dir": str(self.root / node_id),
            "http_port": http,
            "raft_port": raft,
            "join": True,
            "peers": [peer for peer in settings["peers"] if peer.startswith(f"{known},")],
            **own,
        }
        lines = [f"{name} = {json.dumps(value)}\n" for name, value in settings.items()]
        (self.root / f"{node_id}.toml").write_text("".join(lines))
        self.http[node_id] = http
        self.start(node_id)
        zone = f"zone-{node_id[1:]}"
        return {"id": node_id, "zone": zone, "raft": f"127.0.0.1:{raft}", "http": f"127.0.0.1:{http}"}

    def move(self, node_id: str, *, known_to: Iterable[str]) -> None:
        """Stops a node, and gives it other ports in its settings and those of the named ones."""
        self.stop(node_id)
        settings = (self.root / f"{node_id}.toml").read_text()
        ports = {each: free_port() for each in re.findall(r"^(?:http|raft)_port = ([0-9]+)$", settings, re.M)}
        for each in (node_id, *known_to):
            path = self.root / f"{each}.toml"
            path.write_text(re.sub("|".join(ports), lambda found: str(ports[found[0]]), path.read_text()))
        self.http[node_id] = ports[str(self.http[node_id])]

    def forget(self, node_id: str) -> None:
        """Ends a node that is no member any more."""
        self.kill(node_id)
        del self.http[node_id]

    def stele(self, *arguments: str) -> Finished:
        """A command that an operator gives, with the addresses of all nodes."""
        endpoints = ",".join(f"http://127.0.0.1:{port}" for port in self.http.values())
        return stele(*arguments, "--endpoints", endpoints)

    def until_whole(self) -> None:
        """As the documentation has an operator wait before the next node may go."""
        waited = self.stele("cluster", "status", "--wait", "--wait-s", "90")
        assert waited.code == 0, waited.err

    def kill(self, node_id: str) -> None:
        """kill -9; returns once the process is gone."""
        self._processes[node_id].send_signal(signal.SIGKILL)
        self._processes[node_id].wait()

    def stop(self, node_id: str) -> None:
        """SIGTERM; returns once the process has ended."""
        self._processes[node_id].send_signal(signal.SIGTERM)
        assert self._processes[node_id].wait(STOP_TIMEOUT_S) == 0, self.log(node_id)[-4000:]

    def ended(self, node_id: str) -> int | None:
        """The exit status of a node that ended by itself; None while it runs."""
        return self._processes[node_id].poll()

    def pid(self, node_id: str) -> int:
        return self._processes[node_id].pid

    def stop_everything(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()

    def log(self, node_id: str) -> str:
        return (self.root / f"{node_id}.log").read_text()

    # What clients do.

    def ask(
        self, node_id: str, method: str, path: str, body: bytes | None = None, headers=None
    ) -> tuple[int, Any]:
        """(status, JSON); status 0 when the node does not answer."""
        connection = HTTPConnection("127.0.0.1", self.http[node_id], timeout=30)
        try:
            connection.request(method, path, body, headers or {})
            answer = connection.getresponse()
            text = answer.read()
        except (OSError, HTTPException):
            return 0, None
        finally:
            connection.close()
        lines = text.splitlines()
        return answer.status, json.loads(lines[-1]) if lines else None

    def url(self, node_id: str) -> str:
        return f"http://127.0.0.1:{self.http[node_id]}"

    def settled(self, *among: str) -> str:
        """The leader, once the named nodes have settled; by default all."""
        return settled(map(self.url, among or self.http))

    def leader(self, *among: str) -> str:
        """The leader that the named nodes, by default all, agree on."""
        found: list[str] = []

        def agreed() -> bool:
            told = [self.ask(each, "GET", "/v1/cluster") for each in among or self.http]
            leaders = {answer["leader"] if status == 200 else None for status, answer in told}
            found[:] = [leader for leader in leaders if leader is not None]
            return len(leaders) == 1 and bool(found)

        eventually(agreed, "there is a leader", within_s=START_TIMEOUT_S)
        return found[0]

    def create(self, leader: str) -> None:
        for path in (f"/v1/ledgers/{LEDGER}", f"/v1/ledgers/{LEDGER}/tables/cars"):
            # Another node may lead by now.
            eventually(lambda: self.ask(leader, "PUT", path)[0] in (200, 201), f"{path} is there")  # noqa: B023

    def load(self, leader: str, name: str, mebibytes: float) -> int:
        """Writes documents of 4 KiB that compression does not shrink; returns how many."""
        count = int(mebibytes * 256)
        data = random.Random(name).randbytes(2048)
        lines = [
            b'{"key":"%b-%d","data":{"text":"%b"}}'
            % (name.encode(), n, (data[n % 999 :] + data).hex()[:4000].encode())
            for n in range(count)
        ]
        status, answer = self.ask(leader, "POST", BULK_PATH, b"\n".join(lines) + b"\n")
        assert status == 200, answer
        assert answer["accepted"] == count, answer
        return count

    def size(self, node_id: str) -> int:
        """Blocks of the journal as this node shows it; -1 when it shows none."""
        status, answer = self.ask(node_id, "GET", f"/v1/ledgers/{LEDGER}?consistency=snapshot")
        return int(answer["size"]) if status == 200 else -1

    def caught_up(self, node_id: str, leader: str) -> bool:
        """Whether a node shows what the leader does, and the leader knows that it has the whole log."""
        status, cluster = self.ask(leader, "GET", "/v1/cluster")
        (member,) = [each for each in cluster["members"] if each["id"] == node_id]
        known = status == 200 and member.get("match_index") == cluster["commit_index"]
        return known and self.size(node_id) == self.size(leader) > 0

    def until_caught_up(self, node_id: str, leader: str) -> None:
        eventually(
            lambda: self.caught_up(node_id, leader),
            f"{node_id} has caught up with {leader}",
            progress=lambda: (self.size(node_id), self.received_size_bytes(node_id)),
        )

    def received_size_bytes(self, node_id: str) -> int:
        """How much a node has of the snapshot that it is receiving."""
        try:
            return sum(each.stat().st_size for each in (self.root / node_id / "received/files").iterdir())
        except FileNotFoundError:
            return 0

    def export(self, node_id: str) -> list[bytes]:
        """The journal as this node has it, a line a block; without the line that heads it, whose checkpoint
        bears the cosignatures that the node has gathered so far."""
        connection = HTTPConnection("127.0.0.1", self.http[node_id], timeout=60)
        connection.request("GET", f"/v1/ledgers/{LEDGER}/export?consistency=snapshot")
        answer = connection.getresponse()
        assert answer.status == 200
        lines = answer.read().splitlines()
        connection.close()
        return lines[1:]

    def first_index(self, node_id: str) -> int:
        """Where the node's log begins, as its metrics say."""
        connection = HTTPConnection("127.0.0.1", self.http[node_id], timeout=30)
        connection.request("GET", "/metrics")
        text = connection.getresponse().read().decode()
        connection.close()
        (line,) = [each for each in text.splitlines() if each.startswith("stele_raft_first_index ")]
        return int(float(line.split()[1]))
