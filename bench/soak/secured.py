"""Nodes with the settings of `steled init`: TLS for clients and between the nodes, and access control."""

import asyncio
import os
import ssl
import subprocess
import sys
import tomllib
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from time import perf_counter

from bench import limits
from bench.bulk import Loaded
from bench.connection import Address, BenchmarkError, ask, request
from bench.documents import key
from bench.large_ledger.nodes import Code, CommandFailed, Node
from bench.maintenance.cluster import Cluster, loaded_document
from bench.soak.record import Plan
from bench.stele import NODES
from stele.client import BulkLine, Client, TrustPolicy


class _Https(Address):
    @property
    def url(self) -> str:
        return f"https://{self.host}:{self.port}"


async def init(
    code: Code, files: Path, numbers: Iterable[int], *options: object, clock: Mapping[str, str] | None = None
) -> None:
    """Run `steled init` for these nodes. Each needs a host of its own. Raises CommandFailed."""
    nodes = (f"n{each},zone-n{each},{_host(each)}" for each in numbers)
    arguments = map(str, ("init", "--out", files, "--config-dir", files, *options, *nodes))
    kept = {name: value for name, value in os.environ.items() if not name.startswith("STELE")}
    done = await asyncio.to_thread(
        subprocess.run,
        [sys.executable, "-P", "-m", "node.cli.main", *arguments],
        env=kept | {"PYTHONPATH": code.python_path, **(clock or {})},
        capture_output=True,
    )
    if done.returncode:
        raise CommandFailed(f"steled init: {done.stderr.decode()}")


def _host(number: int) -> str:
    return f"127.0.0.{number + 1}"


class SecuredNode(Node):
    """A node for which `init` has written into `files`. Its commands and clients use `token`."""

    def __init__(self, code: Code, files: Path, number: int, token: str, port: int | None = None) -> None:
        """`port` is the first of the cluster's ports. By default, the node takes free ones."""
        name, ports = f"n{number}", (port + 2 * number, port + 2 * number + 1) if port else (0, 0)
        super().__init__(code, files.parent / name, files / "log-key.pem", name, ports, host=_host(number))
        self.files, self.token = files, token
        tls = ssl.create_default_context(cafile=files / "ca.pem")
        self.http = _Https(self.http.host, self.http.port, tls)

    def settings(self) -> dict[str, object]:
        written = tomllib.loads((self.files / f"{self.id}.toml").read_text())
        return written | super().settings() | {"insecure": False}

    def environment(self, code: Code) -> dict[str, str]:
        return super().environment(code) | {
            "STELE_CA_FILE": str(self.files / "ca.pem"),
            "STELE_TOKEN": self.token,
        }

    async def get(self, path: str) -> tuple[int, bytes]:
        header = f"\r\nAuthorization: Bearer {self.token}\r\n".encode()
        return await ask(self.http, request("GET", path).replace(b"\r\n", header, 1))

    def client(self, trust: TrustPolicy | None = None) -> Client:
        return Client(
            self.http.url,
            token=self.token,
            tls=self.http.tls,
            trust=trust,
            timeout_s=limits.LARGE_LEDGER_WAIT_S,
        )


class SecuredCluster(Cluster):
    async def load(self, table: str, documents: int) -> Loaded:
        """Load through the client, because bench.bulk has neither TLS nor tokens."""
        first, began_s = await self.documents(table), perf_counter()
        keys = map(key, range(first, first + documents))
        report = await self.ledger.bulk(
            (BulkLine(key=each, data=loaded_document(each)) for each in keys), table=table
        )
        if report.accepted != documents:
            raise BenchmarkError(f"{report.accepted:,} of {documents:,} documents were loaded")
        return Loaded(documents, perf_counter() - began_s)


@asynccontextmanager
async def created(code: Code, folder: Path, plan: Plan, clock: Mapping[str, str]) -> AsyncIterator[Cluster]:
    """A new cluster, whose nodes do not run yet. Its certificates are valid from the time of `clock` on."""
    files = folder / "init"
    await init(code, files, range(NODES), clock=clock)
    token = (files / "admin.token").read_text().strip()
    with ExitStack() as stack:
        nodes: list[Node] = [
            stack.enter_context(SecuredNode(code, files, each, token, plan.port)) for each in range(NODES)
        ]
        async with Client([each.http.url for each in nodes], token=token, tls=nodes[0].http.tls) as client:
            yield SecuredCluster(folder, nodes, client, plan.wait_s)
