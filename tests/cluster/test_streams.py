"""Consumers of change streams, killed at random under load, see everything exactly once and in order."""

from __future__ import annotations

import random
import re
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from stele.client import BlockingClient, Written
from tests.client.conftest import url_of
from tests.cluster.cluster import Cluster
from tests.waiting import eventually

DOCUMENT = Path(__file__).parents[2] / "docs" / "develop" / "streams.md"
PROGRAM = re.search("```python\n(.*?)```", DOCUMENT.read_text(encoding="utf-8"), re.DOTALL)

EVERY_BLOCK = """
import os, sys
from stele.client import BlockingClient

seen = os.open("seen", os.O_RDWR | os.O_CREAT | os.O_APPEND)
positions = open("seen").read().split()
with BlockingClient("http://127.0.0.1:7400") as client:
    for change in client.ledger("library").changes(from_seq=0, after=positions[-1] if positions else None):
        os.write(seen, f"{change.position}\\n".encode())
"""

PROGRESS_MAX = 20
"""Blocks that a consumer sees at most before it is killed."""


class Consumer:
    """A program that is killed and started again; `progress` says how far it is."""

    def __init__(self, program: str, cluster: Cluster, folder: Path, progress: Callable[[], int]) -> None:
        self._command = [sys.executable, "-c", program.replace("http://127.0.0.1:7400", url_of(cluster))]
        self._folder = folder
        self.progress = progress
        self.start()

    def start(self) -> None:
        self._process = subprocess.Popen(self._command, cwd=self._folder)

    def kill(self) -> None:
        assert self._process.poll() is None, "it ended by itself"
        self._process.kill()
        self._process.wait()

    def until(self, progress: int) -> None:
        def there() -> bool:
            assert self._process.poll() is None, "it ended by itself"
            return self.progress() >= progress

        eventually(there, f"a consumer gets to {progress}", progress=self.progress)


class Load:
    """Writes one document after the other until it is stopped."""

    def __init__(self, cluster: Cluster) -> None:
        self.written: list[Written] = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._write, args=(cluster,))
        self._thread.start()

    def _write(self, cluster: Cluster) -> None:
        with BlockingClient(url_of(cluster)) as client:
            while not self._stopped.is_set():
                key = f"book{len(self.written) % 50}"
                self.written.append(client.ledger("library").put("books", key, {"n": len(self.written)}))

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()


@pytest.mark.extended
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("kills", "node_kills"),
    [(3, 0), pytest.param(50, 10, marks=pytest.mark.slow)],
)
def test_killed_consumers_see_everything_once(
    sound: Cluster, tmp_path: Path, kills: int, node_kills: int
) -> None:
    with BlockingClient(url_of(sound)) as client:
        if "library" in [ledger.name for ledger in client.ledgers()]:
            client.create_ledger("library", deletion_protection=False)
            client.delete_ledger("library")
        client.create_ledger("library")
        client.ledger("library").create_table("books")

    def revisions() -> list[tuple[int, str, int]]:
        try:
            with closing(sqlite3.connect(tmp_path / "books.sqlite")) as database:
                return database.execute("SELECT seq, key, version FROM revisions ORDER BY id").fetchall()
        except sqlite3.OperationalError:
            return []  # It has not got so far as to make the table.

    def blocks() -> list[int]:
        seen = tmp_path / "seen"
        return [int(line.partition("-")[0]) for line in seen.read_text().split()] if seen.exists() else []

    assert PROGRAM is not None
    chosen = random.Random(kills)
    consumers = [
        Consumer(PROGRAM[1], sound, tmp_path, lambda: len(revisions())),
        Consumer(EVERY_BLOCK, sound, tmp_path, lambda: len(blocks())),
    ]
    load = Load(sound)
    try:
        for kill in range(kills):
            for consumer in consumers:
                consumer.until(consumer.progress() + chosen.randrange(PROGRESS_MAX))
            for consumer in consumers:
                consumer.kill()
                consumer.start()
            if node_kills and kill % (kills // node_kills) == 0:
                sound.kill(chosen.choice(sound.nodes()))
        load.stop()
        consumers[0].until(len(load.written))
        consumers[1].until(load.written[-1].seq + 1)
    finally:
        load.stop()
        for consumer in consumers:
            consumer.kill()
    assert revisions() == [(each.seq, each.key, each.version) for each in load.written]
    assert blocks() == list(range(len(blocks())))
