"""A node whose disk is nearly full refuses writes and names the reason; everything else goes on."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from node.upkeep import disk_space
from tests.node.qldb.driver import Driver
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system


LEDGER = "/v1/ledgers/books"
DOCUMENT = f"{LEDGER}/tables/cars/documents/k"
LITTLE_MIB, PLENTY_MIB = 300, 10_000


class Disk:
    free_mib = PLENTY_MIB


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> Disk:
    found = Disk()
    monkeypatch.setattr(disk_space, "free_size_bytes", lambda path: found.free_mib << 20)
    monkeypatch.setattr(disk_space, "DISK_CHECK_INTERVAL_S", 0.02)
    return found


@pytest.fixture
def node(tmp_path: Path, disk: Disk) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path, {"seal_interval_s": 0.05}).start()
    served.ledger("books")
    assert served.ask("PUT", DOCUMENT, {"n": 1}).status == 201
    disk.free_mib = LITTLE_MIB
    eventually(lambda: served.ask("PUT", DOCUMENT, {"n": 1}).status == 503, "refused")
    yield served
    served.stop()


def test_a_refused_write_names_the_disk_and_the_way_out(node: ServedNode, disk: Disk) -> None:
    refused = node.ask("PUT", DOCUMENT, {"n": 2})
    assert (refused.status, refused.slug, refused.json["retryable"]) == (503, "disk-space-short", True)
    for words in ("disk of n0 has 300 MiB free", "512 MiB", "Nothing was written", "enlarge the disk"):
        assert words in refused.json["detail"]
    assert "300 MiB" in node.alarms()["disk-low"]
    assert node.ask("GET", "/v1/cluster").json["warnings"][-1]["kind"] == "disk-low"

    loaded = node.ask("POST", f"{LEDGER}/bulk?table=cars", b'{"key":"b","data":{}}\n')
    last = json.loads(loaded.body.splitlines()[-1])
    assert (last["accepted"], last["error"]["type"]) == (0, "urn:stele:problem:disk-space-short")
    assert node.ask("PUT", f"{LEDGER}/tables/more").slug == "disk-space-short"

    driver = Driver(node.url, "books")
    with pytest.raises(ClientError) as raised:
        driver.run("INSERT INTO cars VALUE {'n': 3}")
    assert raised.value.response["Error"]["Code"] == "CapacityExceededException"  # Drivers retry it.

    command = [sys.executable, "-m", "stele.cli", "document", "put", "books", "cars", "k", "{}"]
    put = subprocess.run(
        [*command, "--endpoints", node.url, "--timeout-s", "5"], capture_output=True, text=True, check=False
    )
    assert put.returncode == 5
    assert "disk of n0 has 300 MiB free" in put.stderr

    disk.free_mib = PLENTY_MIB
    eventually(lambda: node.ask("PUT", DOCUMENT, {"n": 2}).status == 200, "room again")


def test_reads_proofs_and_what_frees_space_go_on(node: ServedNode) -> None:
    assert node.ask("GET", f"{DOCUMENT}?proof=true").status == 200
    assert node.ask("GET", f"{LEDGER}/export").status == 200
    erased = {"table": "cars", "key": "k", "versions": "all", "reason": "no room"}
    assert node.ask("POST", f"{LEDGER}/erasures", erased).status == 202
    assert node.ask("PUT", LEDGER, {"deletion_protection": False}).status == 200
    assert node.ask("DELETE", LEDGER).status == 204
