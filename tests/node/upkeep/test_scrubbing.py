"""The background scrub: a node finds by itself what was changed behind its back, and stops."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import cast

import pytest

from node.trust.checkpoints import Checkpoints
from node.upkeep import scrubbing as upkeep_scrubbing
from node.upkeep.scrubbing import Scrubbing
from storage import keys
from storage.database.directory import UNCHECKED
from storage.database.engine import Batch
from storage.errors import InvariantBroken
from storage.rows import PACKED_TIME_AT, decode_block
from tests.node.served import ServedNode
from tests.storage.driver import Driver
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.upkeep.scrubbing.SCRUB_ROUND_PAUSE_S", 0.001)


def filled(directory: Path) -> ServedNode:
    served = ServedNode(directory, {"scrub_rows_per_s": 10_000}).start()
    served.ledger("scrubbed")
    for n in range(5):
        path = f"/v1/ledgers/scrubbed/tables/cars/documents/k{n}"
        assert served.ask("PUT", path, {"text": "original"}).status == 201
    body = {"table": "cars", "key": "k4", "versions": "all", "reason": "asked for"}
    assert served.ask("POST", "/v1/ledgers/scrubbed/erasures", body).status == 202
    assert served.ask("GET", "/v1/ledgers/scrubbed/checkpoint").status == 200
    return served


def test_a_sound_node_is_scrubbed_round_after_round(tmp_path: Path) -> None:
    """Erased revisions and seals are sound, too."""
    served = filled(tmp_path)
    scrubbing = served.node.services.scrubbing
    eventually(lambda: scrubbing.rounds >= 3)
    assert served.fatal == []
    text = served.ask("GET", "/metrics").body.decode()
    assert "stele_scrub_rounds" in text
    assert "stele_scrub_blocks" in text
    served.stop()


def test_adopted_trees_are_checked_although_the_scrub_is_off(tmp_path: Path) -> None:
    served = ServedNode(tmp_path, {"scrub_rows_per_s": 0}).start()
    mark = served.node.config.data_dir / UNCHECKED
    served.stop()
    mark.touch()
    served = ServedNode(tmp_path, {"scrub_rows_per_s": 0}).start()
    eventually(lambda: not mark.exists())
    served.stop()


def _replaced(find: bytes, replace: bytes) -> Callable[[bytes], bytes | None]:
    return lambda value: value.replace(find, replace) if find in value else None


def _flipped(offset: int) -> Callable[[bytes], bytes | None]:
    def flip(value: bytes) -> bytes:
        changed = bytearray(value)
        changed[offset] ^= 1
        return bytes(changed)

    return flip


def _at_another_time(row: bytes) -> bytes | None:
    """A block whose header is packed, with another time."""
    head = decode_block(row).head
    return None if head.startswith(b"{") else _flipped(row.index(head) + PACKED_TIME_AT)(row)


def _root_replaced(note: bytes) -> bytes:
    lines = note.split(b"\n")
    lines[2] = lines[2].swapcase()
    return b"\n".join(lines)


def _signature_replaced(note: bytes) -> bytes:
    head, _, line = note.partition(b"\n\n")
    return head + b"\n\n" + line[:-20] + line[-20:].swapcase()


@pytest.mark.parametrize(
    ("kind", "change", "what"),
    [
        (b"D", _replaced(b"original", b"forged!!"), "block 2: the content of version 0 of document 'k0'"),
        (b"B", _at_another_time, "block 1: it is not the one in the tree"),
        (b"B", _replaced(b'"by":"anonymous"', b'"by":"somebody!"'), "block 0: its information"),
        (b"B", _replaced(b'"key":"k2"', b'"key":"k9"'), "block 4: it is not the one in the tree"),
        (b"C", _flipped(7), "block 1: the current row of document 'cars' in '$tables@0'"),
        (b"C", _flipped(15), "block 1: the current row of document 'cars' in '$tables@0'"),
        (b"C", _flipped(-1), "block 1: the current row of document 'cars' in '$tables@0'"),
        (b"s", _flipped(0), "state map node 0/0 is not the one"),
        (b"s", _flipped(-1), "state map node 0/0 is not the one"),
        (b"K", _root_replaced, "is not one of this journal"),
        (b"K", _signature_replaced, "a stored checkpoint is invalid"),
    ],
)
def test_a_changed_byte_stops_the_node(
    tmp_path: Path, kind: bytes, change: Callable[[bytes], bytes | None], what: str
) -> None:
    served = filled(tmp_path)
    store = served.node.services.store
    engine = store.engine
    ledger = store.ledger("scrubbed")
    assert ledger is not None

    async def tamper() -> None:
        prefix = keys.of_ledger(kind, ledger.number)
        rows = ((key, change(value)) for key, value in engine.scan(prefix, keys.end_of(prefix)))
        key, changed = next(row for row in rows if row[1] is not None)
        batch = Batch()
        batch.put(key, changed or b"")
        engine.write(batch)

    served.run(tamper())
    eventually(lambda: bool(served.fatal))
    (error,) = served.fatal
    assert isinstance(error, InvariantBroken)
    assert what in str(error)
    served.fatal.clear()
    served.stop()


async def test_a_large_block_is_followed_by_a_long_pause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else the scrub of a bulk load would hold up all requests."""
    driver = Driver(tmp_path / "store")
    driver.create("cars")
    driver.one(driver.transact(*(driver.put("cars", f"k{n}", {}) for n in range(200))))
    pauses_s: list[float] = []

    async def pause(seconds: float) -> None:
        pauses_s.append(seconds)
        if seconds == upkeep_scrubbing.SCRUB_ROUND_PAUSE_S:
            raise asyncio.CancelledError

    monkeypatch.setattr("node.upkeep.scrubbing.asyncio.sleep", pause)
    with pytest.raises(asyncio.CancelledError):
        await Scrubbing(driver.store, cast(Checkpoints, None), rows_per_s=100).run()
    assert max(pauses_s) >= 2.0
    driver.store.close()
