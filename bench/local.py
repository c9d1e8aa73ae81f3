"""Measures how long a local ledger takes to open, beside the start of an ordinary node."""

import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median

from bench import limits, processes
from bench.connection import BenchmarkError
from node.trust.keys.signing_keys import create_log_key
from stele.client import BlockingClient
from stele.common.child_process import module_command

_ROWS = ("a node's start", "first open", "attaching", "stele drill rewrite")
_POLL_S = 0.005
_OPEN = """
import sys, time
from stele import open
began_s = time.perf_counter()
with open(sys.argv[1]):
    print(time.perf_counter() - began_s)
"""


def run(rounds: int, folder: Path, report: Callable[[str], None]) -> None:
    """Time the whole drill, and the other work until a ledger exists, without the client's imports."""
    create_log_key(folder / "key.pem")
    times_s = []
    for number in range(rounds):
        local = folder / f"local{number}"
        opens_s = _node_start_s(folder, number), _open_s(local), _open_s(local)
        subprocess.run(["flock", local, "true"], check=True, timeout=limits.START_TIMEOUT_S)
        times_s.append((*opens_s, _drill_s()))
    medians_s = [median(each) for each in zip(*times_s, strict=True)]
    report("| work | median, ms | ratio |\n|:--|--:|--:|")
    for name, took_s in zip(_ROWS, medians_s, strict=True):
        report(f"| {name} | {took_s * 1000:,.0f} | {took_s / medians_s[0]:.2f} |")


def _open_s(folder: Path) -> float:
    return float(subprocess.check_output([sys.executable, "-c", _OPEN, folder]))


def _drill_s() -> float:
    began_s = time.perf_counter()
    subprocess.run(module_command("stele.cli", "drill", "rewrite"), stdout=subprocess.DEVNULL, check=True)
    return time.perf_counter() - began_s


def _node_start_s(folder: Path, number: int) -> float:
    port, log = processes.free_ports(0, 1), folder / "node.log"
    command = module_command("node.cli.main", "serve", "--insecure", "--node-id=n0")
    command += [f"--data-dir={folder}/node{number}", f"--log-key-file={folder}/key.pem"]
    began_s = time.perf_counter()
    node = processes.start([*command, f"--http-port={port}", f"--raft-port={port + 1}"], log)
    try:
        # The port of replication opens last. The client's own retries would wait too long.
        while not _listens(port + 1):
            if time.perf_counter() - began_s > limits.START_TIMEOUT_S:
                raise BenchmarkError(f"the node did not start; see {log}")
            time.sleep(_POLL_S)
        with BlockingClient(f"127.0.0.1:{port}") as client:
            client.create_ledger("books")
            return time.perf_counter() - began_s
    finally:
        processes.stop([node])


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
