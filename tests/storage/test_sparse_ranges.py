"""Scans do not step over the same tombstones again, and still show exactly their snapshot's rows."""

from __future__ import annotations

import re
from contextlib import closing
from itertools import islice
from random import Random

import pytest

from stele.format.index_keys import Range, encode
from storage import keys
from storage.database import engine as engine_module
from storage.database import sparse_ranges
from storage.database.engine import Engine
from storage.erasure.erased_ranges import under
from tests.storage.index.replica import Replica, read

INDEX = keys.index_entries(1, 2, 3)
PENDING, SETTLED = INDEX + b"pending", INDEX + b"settled"


def write(engine, *changes):
    batch = engine.batch()
    for key, value in changes:
        batch.delete(key) if value is None else batch.put(key, value)
    engine.write(batch)


def settle(engine, key):
    write(engine, (PENDING + key, None), (SETTLED + key, b""))


@pytest.fixture
def skipped(monkeypatch):
    """Gives the number of keys that an engine's closed iterators have skipped, by RocksDB's statistics."""
    plain = engine_module._options

    def counting(*arguments, **named):
        options = plain(*arguments, **named)
        options.enable_statistics()
        return options

    monkeypatch.setattr(engine_module, "_options", counting)
    return lambda engine: int(re.search(r"iter\.skip COUNT : (\d+)", engine._options.get_statistics())[1])


@pytest.mark.parametrize("direction", ["scan", "scan_backwards"])
@pytest.mark.parametrize("is_random", [False, True])
@pytest.mark.parametrize("waiting", [0, 3])
@pytest.mark.parametrize("jobs", [600, 6_000])
def test_only_the_first_poll_steps_over_settled_jobs(tmp_path, skipped, direction, is_random, waiting, jobs):
    dice, pending = Random(1), []
    names = (dice.randbytes(8) if is_random else each.to_bytes(8) for each in range(2 * jobs))

    def work():
        pending.append(next(names))
        write(engine, (PENDING + pending[-1], b""))
        if len(pending) > waiting:
            settle(engine, pending.pop(0))

    def poll():
        rows, expected = engine.frozen(), {PENDING + each for each in pending}
        work()
        assert {key for key, _ in getattr(rows, direction)(*under(PENDING))} == expected

    for is_restarted in (False, True):
        with closing(Engine(tmp_path)) as engine:
            for _ in range(0 if is_restarted else jobs):
                work()
            poll()
            first = skipped(engine)
            for _ in range(20):
                poll()
            assert first > jobs / 2
            assert skipped(engine) - first <= 20 * sparse_ranges.SKIPPED_KEYS_MAX


def test_other_sparse_ranges_do_not_evict_a_polled_range(tmp_path, skipped):
    others = [INDEX + b"%02d" % each for each in range(sparse_ranges.RANGES_MAX + 1)]
    with closing(Engine(tmp_path)) as engine:
        for prefix in (PENDING, *others):
            write(engine, *[(prefix + b"%d" % each, None) for each in range(200)], (prefix + b"z", b""))
        next(engine.frozen().scan(*under(PENDING)))
        for prefix in others:
            next(engine.frozen().scan(*under(prefix)))
            before = skipped(engine)
            next(engine.frozen().scan(*under(PENDING)))
            assert skipped(engine) == before


def test_a_scan_ends_before_the_tombstones_of_the_next_range(tmp_path, skipped):
    with closing(Engine(tmp_path)) as engine:
        write(engine, (INDEX + b"failed", b""), *[(PENDING + b"%d" % each, None) for each in range(500)])
        write(engine, (SETTLED, b""))
        scan, cursor = engine.scan(INDEX, INDEX + b"g"), engine.cursor(INDEX + b"g")
        _reusing_freed_bounds = [bytes(len(INDEX) + 1) for _ in range(1_000)]
        assert [*scan] == [cursor.seek(INDEX)] == [(INDEX + b"failed", b"")]
        assert cursor.next() is None
        del cursor
        assert skipped(engine) < 5


@pytest.mark.parametrize("jobs", [100, 1_000])
def test_views_and_unique_checks_avoid_settled_jobs(tmp_path, skipped, monkeypatch, jobs):
    with closing(Engine(tmp_path)) as engine:
        monkeypatch.setattr("tests.storage.index.replica.SimulatedDisk", lambda *_: engine)
        replica = Replica()
        replica.apply(replica.create_index("n", "n", unique=True), replica.create_index("status", "status"))
        replica.apply(replica.build("n"), replica.build("status"))
        for status in ("pending", "settled"):
            replica.apply(
                replica.write(*[(f"j{each}", {"status": status, "n": -each}) for each in range(jobs)])
            )
        pending = Range(*under(encode(["pending"])))
        for descending in (False, True):
            assert read(replica.view(), "status", pending, descending=descending) == []
        before = skipped(engine)
        replica.apply(replica.write(("new", {"status": "pending", "n": 1})))
        for descending in (False, True):
            assert read(replica.view(), "status", pending, descending=descending) == ["new"]
        assert skipped(engine) - before < 10


@pytest.mark.parametrize("seed", range(4))
def test_each_snapshot_shows_its_own_rows(tmp_path, monkeypatch, seed):
    small = {"SKIPPED_KEYS_MAX": 2 + 4 * seed, "RANGES_MAX": 3, "RANGE_ROWS_MAX": 6, "RECENT_CHANGES_MAX": 12}
    for name, value in small.items():
        monkeypatch.setattr(sparse_ranges, name, value)
    dice, model, snapshots = Random(seed), {}, []
    names = [b"O", b"P", b"Q", *[b"P%02d" % each + end for each in range(20) for end in (b"", b"\0")]]
    with closing(Engine(tmp_path)) as engine:
        for step in range(1_500):
            batch = engine.batch()
            for key in dice.choices(names, k=3):
                if (kind := dice.random()) < 0.25:
                    model[key] = b"%d" % step
                    batch.put(key, model[key])
                elif kind < 0.99:
                    model.pop(key, None)
                    batch.delete(key)
                else:
                    start, end = sorted(dice.sample(names, 2))
                    model = {key: value for key, value in model.items() if not start <= key < end}
                    batch.delete_range(start, end)
            engine.write(batch)
            if step % 300 == 0:
                engine.flush()
            snapshots = [*snapshots[-6:], (engine.frozen(), sorted(model.items()))]
            for rows, expected in dice.choices(snapshots, k=3):
                (start, end), limit = sorted(dice.sample(names, 2)), dice.randint(1, 12)
                within = [row for row in expected if start <= row[0] < end]
                if dice.random() < 0.5:
                    assert [*islice(rows.scan(start, end), limit)] == within[:limit]
                else:
                    assert [*islice(rows.scan_backwards(start, end), limit)] == within[::-1][:limit]
