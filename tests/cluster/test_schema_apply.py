"""A fill changes each row once, while its command and the leader are killed."""

import random
import subprocess
import sys
from functools import partial

import pytest

from stele.client import BlockingClient, BulkLine
from tests.waiting import eventually

SCRIPT = "ALTER TABLE big ADD m INT; UPDATE big SET n = n + 1, m = 7; ALTER TABLE big ALTER m SET NOT NULL;"


@pytest.mark.extended
@pytest.mark.timeout(300)
@pytest.mark.parametrize(("rows", "kills"), [(10_500, 2), pytest.param(100_000, 12, marks=pytest.mark.slow)])
def test_each_row_changes_once(sound, tmp_path, rows, kills):
    (tmp_path / "1.sql").write_text(SCRIPT)
    name, urls, dice = f"fill-{rows}", ",".join(each.http for each in sound.nodes()), random.Random(rows)
    command = [sys.executable, "-m", "stele.cli", "schema", "apply", name, tmp_path, "--endpoints", urls]
    with BlockingClient(urls) as client:
        client.create_ledger(name)
        ledger = client.ledger(name)
        ledger.create_table("big", ["n INT"])
        ledger.bulk((BulkLine(str(each), {"n": 0}) for each in range(rows)), table="big")

        def has_reached(size, run):
            return ledger.info().size >= size or run.poll() is not None

        for kill in range(kills):
            sound.settled()
            size = ledger.info().size + dice.randint(4, 8)
            with subprocess.Popen(command) as run:
                try:
                    eventually(partial(has_reached, size, run))
                    if kill % 2:
                        leader = client.cluster(consistency="strong").leader
                        sound.kill(next(each for each in sound.nodes() if each.id == leader))
                        eventually(partial(has_reached, size + 3, run))
                finally:
                    run.kill()
        subprocess.run(command, check=True)
        assert ledger.query("SELECT VALUE [n, m, COUNT(*)] FROM big GROUP BY n, m") == [[1, 7, rows]]
