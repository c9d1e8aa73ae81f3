"""The engine keeps the state maps in a column family of their own, and treats both families as one store."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from storage import keys, limits
from storage.database.engine import Engine
from storage.errors import StorageFailed

NODE, DEEP_NODE = keys.state_node(1, 1), keys.state_node(1, 1 << 200)
ROWS = {b"B1": b"before", NODE: b"node", DEEP_NODE: b"deep node", b"t1": b"after"}


def put(engine: Engine, rows: dict[bytes, bytes]) -> None:
    batch = engine.batch()
    for key, row in rows.items():
        batch.put(key, row)
    engine.write(batch)


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[Engine]:
    with closing(Engine(tmp_path / "db")) as made:
        put(made, ROWS)
        yield made


def test_reads_cross_the_families_in_key_order(engine: Engine) -> None:
    assert list(engine._map.keys()) == [NODE, DEEP_NODE]
    rows = list(ROWS.items())
    for read in (engine.scan, engine.walk):
        assert list(read(*keys.EVERYTHING)) == rows
        assert list(read(b"A", DEEP_NODE)) == rows[:2]
        assert list(read(DEEP_NODE, b"u")) == rows[2:]
    assert {key: engine.get(key) for key in ROWS} == ROWS
    assert engine.get_many([NODE, keys.state_node(2, 1)]) == [b"node", None]
    assert engine.last(keys.STATE_NODES, keys.end_of(keys.STATE_NODES)) == rows[2]


def test_a_batch_deletes_across_the_families_in_its_order(engine: Engine) -> None:
    batch = engine.batch()
    batch.delete_range(b"B", b"u")
    batch.put(NODE, b"new")
    engine.write(batch)
    assert list(engine.scan(*keys.EVERYTHING)) == [(NODE, b"new")]


def test_a_flush_ends_the_write_ahead_log_of_the_map(engine: Engine) -> None:
    engine.flush()
    assert engine.map_size_bytes > 0
    assert not any(b"deep node" in file.read_bytes() for file in engine.path.glob("*.log"))


def test_a_checkpoint_has_the_unflushed_rows_of_the_map(engine: Engine, tmp_path: Path) -> None:
    engine.checkpoint(tmp_path / "copy")
    put(engine, {NODE: b"later"})
    with closing(Engine(tmp_path / "copy", read_only=True)) as copy:
        assert dict(copy.scan(*keys.EVERYTHING)) == ROWS


def test_pacing_counts_the_level_zero_files_of_the_map(engine: Engine) -> None:
    for count in range(1, 4):
        put(engine, {NODE: bytes(count)})
        engine.flush()
        assert engine.level_zero_files == count


def test_pacing_sees_full_memtables_of_the_map(engine: Engine, monkeypatch: pytest.MonkeyPatch) -> None:
    assert not engine.are_memtables_full
    full = {
        "rocksdb.num-immutable-mem-table": limits.WRITE_BUFFERS_MAX - 1,
        "rocksdb.cur-size-active-mem-table": limits.WRITE_BUFFER_SIZE_BYTES // 2,
    }
    with monkeypatch.context() as patch:
        patch.setattr(engine, "_map", Mock(property_int_value=full.get))
        assert engine.are_memtables_full


def test_a_rewrite_of_the_map_ignores_a_file_of_other_rows_that_spans_its_keys(engine: Engine) -> None:
    engine.flush()
    batch, bounds = engine.batch(), (keys.STATE_NODES, keys.end_of(keys.STATE_NODES))
    batch.delete_range(*bounds)
    engine.write(batch)
    engine.rewrite([bounds])
    assert not any(b"deep node" in file.read_bytes() for file in engine.path.iterdir())


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_failed_close_does_not_hide_an_earlier_failure(tmp_path: Path, has_failed: bool) -> None:
    engine = Engine(tmp_path / "db")
    engine._map = Mock(
        flush=Mock(side_effect=Exception("first")), close=Mock(side_effect=Exception("second"))
    )
    work = engine.flush if has_failed else engine.batch
    with pytest.raises(StorageFailed, match="first" if has_failed else "second"), closing(engine):
        work()
