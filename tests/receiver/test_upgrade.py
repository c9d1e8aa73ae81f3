"""A body that the receiver of 0.4.0 has stored is sent again to this receiver."""

import socket
import subprocess
import sys
from contextlib import contextmanager

import pytest

from stele.client import Client
from tests.forks import environment_of
from tests.receiver.running import key_secret_option
from tests.receiver.test_process import post
from tests.releases import V0_4, tree_of

pytestmark = pytest.mark.system


@contextmanager
def receiver(tree, *options):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [
            sys.executable,
            "-P",
            "-m",
            "stele.cli",
            "gateway",
            "logs",
            *options,
            "--listen",
            f"fd://{listener.fileno()}",
        ]
        with subprocess.Popen(command, pass_fds=[listener.fileno()], env=environment_of(tree)) as process:
            try:
                yield f"http://127.0.0.1:{listener.getsockname()[1]}"
            finally:
                process.kill()


async def test_a_retry_across_the_upgrade_is_stored_once(stele_endpoint, stele_ledger_name, tmp_path):
    times = [b"2026-10-01 10:00:00" + zone for zone in (b"Z", b" GMT", b"", b" CEST")]
    values = [b"1", b'1,"v":2', rb'"\ud83d"', b'"\xe9"']
    pairs = [(time, value) for time in times for value in values] + [(times[1], b'"%b"' % (b"x" * (1 << 20)))]
    body = b"\n".join(b'{"id":"old","at":"%b","v":%b}' % pair for pair in pairs)
    joined = b'{"id":"joined","n":1}{"id":"joined","n":2}'
    options = stele_ledger_name, "--endpoints", stele_endpoint, "--id-field", "id", "--time-field", "at"
    added = "--time-field", "ts", "--time-zone", "Europe/Berlin", "--records-field", "items"
    added += (key_secret_option(tmp_path),)
    async with Client(stele_endpoint) as client:
        ledger = client.ledger(stele_ledger_name)

        async def stored():
            return {document.key: document.data async for document in ledger.scan("events")}

        with receiver(tree_of(V0_4), *options) as old, receiver(None, *options, *added) as new:
            assert await post(old, body + b"\n" + joined) == 200
            await ledger.erase("events", max(await stored()), "all", reason="asked")
            before = await stored()
            for _ in range(2):
                assert await post(new, b"\n".join([body, joined, body.replace(b"old", b"new")])) == 200
        after = {key: data["id"] for key, data in (await stored()).items() if key not in before}
    # 0.4.0 kept the concatenated objects as text under a random key. They become documents once.
    assert list(after.values()) == ["new"] * len(pairs) + ["joined"] * 2
    assert {key[:13] for key in after if after[key] == "new"} == {"2026-10-01T08", "2026-10-01T10"}
