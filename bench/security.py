"""Measures puts in a cluster with access control and TLS for clients, beside one without."""

import asyncio
import json
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from bench import limits, processes, throughput
from bench.connection import Address, BenchmarkError, Measurement, ask, measure, request
from bench.stele import LEDGER, NODES, TABLE, Stele
from stele.client import Client

HEAD = "| cluster | puts a second | p99 ms | leader, ms a put |\n|:--|--:|--:|--:|"
_STELED = str(Path(sys.executable).with_name("steled"))


class Secured:
    """Nodes with the settings of `steled init`, each on a loopback address of its own."""

    def __init__(self, folder: Path, python_path: str | None = None) -> None:
        """`python_path` has the packages of another build."""
        self._python_path = python_path
        self._folder = folder.resolve()
        self._port = processes.free_ports(0, 100)
        self._hosts = {f"n{number}": f"127.0.0.{number + 1}" for number in range(NODES)}
        self._nodes: dict[str, subprocess.Popen[bytes]] = {}
        self._tls: ssl.SSLContext | None = None

    async def start(self) -> tuple[Address, int]:
        """Start the nodes and create the table; returns the leader's address and process id."""
        nodes = [f"{name},zone-{name},{host}" for name, host in self._hosts.items()]
        ports = "--http-port", str(self._port), "--raft-port", str(self._port + 100)
        command = [_STELED, "init", "--out", str(self._folder), *ports, *nodes]
        await asyncio.to_thread(subprocess.run, command, check=True, capture_output=True)
        for name in self._hosts:
            settings = self._folder / f"{name}.toml"
            text = settings.read_text().replace("/etc/stele", str(self._folder))
            settings.write_text(text.replace("/var/lib/stele", str(self._folder / name)))
            self._launch(name)
        self._tls = ssl.create_default_context(cafile=self._folder / "ca.pem")
        await self._until_done("n0", request("PUT", LEDGER, b"{}"))
        await self._until_done("n0", request("PUT", TABLE, b"{}"))
        leader = await self._leader()
        return self._address(leader), self._nodes[leader].pid

    def _launch(self, name: str) -> None:
        command = [_STELED, "serve", "--config", str(self._folder / f"{name}.toml")]
        self._nodes[name] = processes.start(command, self._folder / f"{name}.log", self._python_path)

    def _address(self, name: str) -> Address:
        return Address(self._hosts[name], self._port, self._tls)

    async def _leader(self) -> str:
        return str(json.loads(await self._until_done("n0", request("GET", "/v1/cluster")))["leader"])

    async def follower(self) -> str:
        return max(self._hosts.keys() - {await self._leader()})

    async def kill_and_start(self, name: str) -> float:
        """Kill a node, start it, and return the seconds until it is ready."""
        self._nodes[name].kill()
        self._nodes[name].wait()
        began_s = time.monotonic()
        self._launch(name)
        await self._until_done(name, request("GET", "/readyz"))
        return time.monotonic() - began_s

    def stop(self) -> None:
        processes.stop(list(self._nodes.values()))

    def pids(self) -> Sequence[int]:
        return [each.pid for each in self._nodes.values()]

    def admin_token(self) -> str:
        return (self._folder / "admin.token").read_text().strip()

    def client(self, token: str) -> Client:
        endpoints = [f"https://{host}:{self._port}" for host in self._hosts.values()]
        return Client(endpoints, token=token, tls=self._tls)

    def with_token(self, requests: Sequence[bytes]) -> list[bytes]:
        header = f"\r\nAuthorization: Bearer {self.admin_token()}\r\n".encode()
        return [each.replace(b"\r\n", header, 1) for each in requests]

    async def _until_done(self, name: str, asked: bytes) -> bytes:
        deadline_s, failure = time.monotonic() + limits.START_TIMEOUT_S, ""
        while time.monotonic() < deadline_s:
            try:
                status, body = await ask(self._address(name), *self.with_token([asked]))
            except ConnectionError as error:
                failure = str(error)
            else:
                if status in (200, 201):
                    return body
                failure = f"{status} {body[:300]!r}"
            await asyncio.sleep(0.1)
        raise BenchmarkError(f"the cluster in {self._folder} did not start: {failure}")


async def run(plain: Stele, seconds: float, report: Callable[[str], None]) -> None:
    """The clusters take turns. Both replicate over TLS, and share the machine with the generator."""
    secured = Secured(plain.folder / "secured")
    try:
        cases = {
            "open, HTTP": (await plain.leader(), await plain.leader_pid(), plain.puts()),
            "token, HTTPS": (*await secured.start(), secured.with_token(plain.puts())),
        }
        results = {name: Measurement() for name in cases}
        for number in range(-1, limits.SECURITY_ROUNDS):  # The first round warms up.
            for name in cases if number % 2 else reversed(cases):
                address, pid, puts = cases[name]
                await asyncio.sleep(limits.REST_S)
                await throughput.rest([plain])
                before_s = processes.processor_s(pid)
                part = await measure(address, puts, connections=limits.SECURITY_CONNECTIONS, seconds=seconds)
                part.peer_cpu_s = processes.processor_s(pid) - before_s
                if part.refused:
                    raise BenchmarkError(part.first_refusal)
                if number >= 0:
                    results[name].add(part)
    finally:
        secured.stop()
    report(HEAD)
    for name, result in results.items():
        leader_ms = 1e3 * result.peer_cpu_s / len(result.latencies_s)
        report(
            f"| {name} | {result.answered_per_s:,.0f} | {result.percentile_ms(99):.1f} | {leader_ms:.3f} |"
        )
