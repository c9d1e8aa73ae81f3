"""HAProxy with all retries on, and links to its servers that lose responses."""

import asyncio
import random
import shutil
import socket
import subprocess
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from tests.required import lacking

HOST = "127.0.0.1"
CONFIGURATION = """
global
    maxconn 200
    nbthread 1
    log stdout format raw local0
listen stele
    bind fd@{descriptor}
    mode http
    log global
    log-format "%HM %HP %rc"
    timeout connect 1s
    timeout client 60s
    timeout server 60s
    balance roundrobin
    retries 3
    retry-on all-retryable-errors
    option redispatch 1
    option http-buffer-request
"""


class Logged(NamedTuple):
    method: str
    path: str
    retries: int


@dataclass(frozen=True)
class HAProxy:
    url: str
    log_file: Path

    def requests(self) -> list[Logged]:
        lines = [line.split() for line in self.log_file.read_text().split("\n")[:-1]]
        return [Logged(words[0], words[1], int(words[2])) for words in lines if words[1].startswith("/")]


@contextmanager
def running_haproxy(folder: Path, ports: Sequence[int]) -> Iterator[HAProxy]:
    program = shutil.which("haproxy") or shutil.which("haproxy", path="/usr/sbin:/usr/local/sbin")
    if program is None:
        lacking("needs Debian's package haproxy")
    configuration, log_file = folder / "haproxy.cfg", folder / "haproxy.log"
    servers = "".join(f"    server node{port} {HOST}:{port}\n" for port in ports)
    with socket.create_server((HOST, 0)) as listener, log_file.open("wb") as log:
        url, descriptor = f"http://{HOST}:{listener.getsockname()[1]}", listener.fileno()
        configuration.write_text(CONFIGURATION.format(descriptor=descriptor) + servers)
        process = subprocess.Popen([program, "-db", "-f", configuration], stdout=log, pass_fds=[descriptor])
    try:
        yield HAProxy(url, log_file)
    finally:
        process.kill()
        process.wait()


@dataclass
class LossyLinks:
    """TCP relays that close the connection in place of a `share` of the successful responses."""

    share: float = 0.0
    lost: int = 0

    @asynccontextmanager
    async def to(self, port: int) -> AsyncIterator[int]:
        """Yields the port of a relay."""

        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(OSError):
                from_node, to_node = await asyncio.open_connection(HOST, port)
                await asyncio.gather(self._copy(reader, to_node), self._copy(from_node, writer))

        with closing(await asyncio.start_server(relay, HOST, 0)) as server:
            yield server.sockets[0].getsockname()[1]

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                if data.startswith(b"HTTP/1.1 2") and random.random() < self.share:
                    self.lost += 1
                    return
                writer.write(data)
                await writer.drain()
