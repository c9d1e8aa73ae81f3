"""Measures the time from `steled restore` to the first read, with and without a rehearsal."""

import asyncio
import shutil
import sys
import time
from collections.abc import Callable
from pathlib import Path

from bench import bulk, limits, processes, throughput
from bench.archive import Archived
from bench.connection import BenchmarkError, Measurement, measure
from bench.growth import document
from bench.large_ledger.nodes import Code
from bench.stele import LEDGER
from stele.backup.follow import POLL_S
from stele.client import BlockingClient

_STELE, _STELED = (str(Path(sys.executable).with_name(each)) for each in ("stele", "steled"))
_NAME = LEDGER.rpartition("/")[2]


def run(folder: Path, documents: int, puts: int, codes: list[Code], report: Callable[[str], None]) -> None:
    """The first of `codes` is this checkout. An archive and a rehearsal in `folder` are used again."""
    place, policy, rehearsals = (str(folder / each) for each in ("place", "policy", "rehearsals"))
    if not Path(policy).exists():
        asyncio.run(_archive(Archived(folder, nodes=1), documents, puts, policy))
    if not Path(rehearsals).exists():
        check = [_STELED, "check-backup", place, "--policy", policy, "--temp-dir", str(folder)]
        _finish([*check, "--rehearsals", rehearsals], folder, codes[0])
    cases = [(f"{each.name}, all checks", each, list[str]()) for each in reversed(codes)]
    cases.append((f"{codes[0].name}, after a rehearsal", codes[0], ["--rehearsals", rehearsals]))
    report("| restore | until the first read | ratio |\n|:--|--:|--:|")
    times_s = []
    for name, code, options in cases:
        times_s.append(_restore(folder, code, [place, "--policy", policy, *options]))
        report(f"| {name} | {times_s[-1]:.0f} s | {times_s[-1] / times_s[0]:.2f} |")


async def _archive(peer: Archived, documents: int, puts: int, policy: str) -> None:
    """Load documents, take a base, and put further documents singly."""
    try:
        await peer.start()
        path = f"{LEDGER}/bulk?table=transfers"
        await bulk.load(peer.leader, path, streams=1, documents=documents, source=document)
        await throughput.rest([peer])
        await peer.follow()
        done, leader, requests = Measurement(), await peer.leader(), peer.puts()
        while len(done.latencies_s) < puts:
            done.add(await measure(leader, requests, connections=limits.ARCHIVE_CONNECTIONS, seconds=0.25))
        await asyncio.sleep(3 * POLL_S)
        make = [_STELE, "policy", "make", _NAME, "--required", "1", "-o", policy]
        await asyncio.to_thread(
            _finish, [*make, f"--endpoints=http://{leader.host}:{leader.port}"], peer.folder
        )
    finally:
        peer.stop()


def _finish(command: list[str], folder: Path, code: Code | None = None) -> None:
    process = processes.start(command, folder / "commands.log", code and code.python_path)
    try:
        if process.wait():
            raise BenchmarkError(f"{command[1]} has failed; see {folder / 'commands.log'}")
    finally:
        processes.stop([process])


def _restore(folder: Path, code: Code, arguments: list[str]) -> float:
    """Restore, start the node, and read a document. Returns the elapsed seconds."""
    port = processes.free_ports(0, 1)
    settings = [
        *("--cluster", "demo", "--node-id", "restored", "--insecure"),
        *("--data-dir", str(folder / "restored"), "--log-key-file", str(folder / "data" / "log-key.pem")),
        *("--http-port", str(port), "--raft-port", str(port + 1)),
        *("--peers", f"restored,zone-a,127.0.0.1:{port + 1},http://127.0.0.1:{port}"),
    ]
    began_s = time.monotonic()
    _finish([_STELED, "restore", *arguments, *settings, "--reason", "a benchmark"], folder, code)
    node = processes.start([_STELED, "serve", *settings], folder / "restored.log", code.python_path)
    try:
        with BlockingClient(f"http://127.0.0.1:{port}", timeout_s=limits.BACKUP_TIMEOUT_S) as client:
            client.ledger(_NAME).get("transfers", document(0)[0].decode())
        return time.monotonic() - began_s
    finally:
        processes.stop([node])
        shutil.rmtree(folder / "restored")
