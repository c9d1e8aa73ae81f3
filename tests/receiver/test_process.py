"""The memory of a real receiver under the largest requests."""

import asyncio
import gzip
import resource
import socket
import subprocess
import sys
import time
from pathlib import Path

import aiohttp
import pytest
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from stele.client import Client
from stele.receiver import limits
from tests.receiver.running import key_secret_option

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="needs prlimit and /proc"),
]

MEMORY_BYTES_MAX = 200_000_000
SENDERS = 100


@pytest.fixture
def url(stele_endpoint, stele_ledger_name, tmp_path):
    """A receiver on an inherited socket. It must stay within its memory, and end on SIGTERM."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        options = ["--listen", f"fd://{listener.fileno()}", "--endpoints", stele_endpoint]
        options.append(key_secret_option(tmp_path))
        command = [sys.executable, "-m", "stele.cli", "gateway", "logs", stele_ledger_name, *options]
        with subprocess.Popen(command, pass_fds=[listener.fileno()]) as process:
            try:
                resource.prlimit(process.pid, resource.RLIMIT_DATA, (2 * MEMORY_BYTES_MAX,) * 2)
                yield f"http://127.0.0.1:{listener.getsockname()[1]}"
                status = Path(f"/proc/{process.pid}/status").read_text()
                memory_bytes = int(status.partition("VmHWM:")[2].split()[0]) * 1024
                print(f"highest memory: {memory_bytes / 1e6:.0f} MB")
                assert memory_bytes < MEMORY_BYTES_MAX
                process.terminate()
                assert process.wait(30) == 0
            finally:
                process.kill()


async def post(url, body, content_type="application/json", encoding="identity"):
    async def pieces():
        for start in range(0, len(body), 1 << 18):
            yield body[start : start + (1 << 18)]

    headers = {"Content-Type": content_type, "Content-Encoding": encoding}
    async with aiohttp.request("POST", url, data=pieces(), headers=headers) as response:
        assert b"internal error" not in await response.read()
        return response.status


async def test_a_body_that_expands_to_gigabytes_is_refused_quickly(url):
    bomb = gzip.compress(bytes(8 << 20)) * 1024
    assert len(bomb) < limits.BODY_SIZE_BYTES_MAX
    assert await post(url, b"{}") == 200
    began_s = time.monotonic()
    assert await post(url, bomb, encoding="gzip") == 413
    assert time.monotonic() - began_s < 10
    assert await post(url, b"{}") == 200


def otlp_with(count, **fields):
    request = LogsData()
    request.resource_logs.add().scope_logs.add(log_records=[fields] * count)
    return request.SerializeToString()


@pytest.mark.slow
async def test_many_of_the_largest_requests_fit_in_memory(url):
    size, protobuf = limits.BODY_SIZE_BYTES_MAX - 1000, "application/x-protobuf"
    cases = [
        ("/", b'{"text":"%b"}\n' % (b"x" * 800) * 20_000, "application/json"),
        ("/", b"\xef\xbb\xbf" + b'{"text":"%b"}\r\n' % (b"x" * size), "application/json"),
        ("/", b'{"n":1,"a":[%b{}]}\n' % (b"{}," * 24_000) * 20, "application/json"),
        ("/v1/logs", otlp_with(8192, body={"string_value": "x" * 2000}), protobuf),
        ("/v1/logs", otlp_with(1, body={"string_value": "x" * size}), protobuf),
        ("/v1/logs", otlp_with(20_000), protobuf),
        ("/v1/logs", b"\n\0" * 190_000 + otlp_with(1), protobuf),
        ("/v1/logs", otlp_with(1, body={"string_value": "\0" * 2_000_000}), protobuf),
        ("/v1/logs", otlp_with(4, attributes=[{}] * 49_000), protobuf),
    ]
    for path, body, content_type in cases:
        count = SENDERS if len(body) > 4 << 20 else limits.WRITING_REQUESTS_MAX
        statuses = await asyncio.gather(*(post(url + path, body, content_type) for _ in range(count)))
        assert {200} <= set(statuses) <= {200, 503}
    assert await post(url + "/v1/logs", b"\n\0" * (size // 2), protobuf) == 413


@pytest.mark.slow
async def test_millions_of_tiny_records_fit_in_memory(url, stele_endpoint, stele_ledger_name):
    assert await post(url, b"{}") == 200
    sending = [asyncio.create_task(post(url, b"%d\n" % n * (n * 4_000_000))) for n in (1, 2)]
    async with Client(stele_endpoint) as client:
        ledger = client.ledger(stele_ledger_name)
        for n in (1, 2):
            while not await ledger.query("SELECT _raw FROM events WHERE _raw = ? LIMIT 1", str(n)):
                assert not any(task.done() for task in sending)
                await asyncio.sleep(0.5)
    for task in sending:
        task.cancel()
    await asyncio.wait(sending)
