"""Range tombstones are found in the files that RocksDB writes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from storage import keys
from storage.database.engine import Engine
from storage.erasure.erased_ranges import under
from storage.index.tombstones import Tombstones

DELETED = {keys.index_entries(1, 2, 3), keys.index_tree(1, 2, 3)}
PREFIXES = {*DELETED, keys.index_entries(1, 2, 4)}


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[Engine]:
    with closing(Engine(tmp_path)) as engine:
        batch = engine.batch()
        for prefix in DELETED:
            batch.delete_range(*under(prefix))
        for prefix in PREFIXES:
            batch.put(prefix + b"value", b"")
        engine.write(batch)
        yield engine


def cleared_table(engine: Engine, path: Path) -> bytes:
    """A file with the tombstones, which the database no longer has."""
    engine.flush()
    table = next(path.glob("*.sst")).read_bytes()
    engine.rewrite([*map(under, DELETED)])
    return table


def test_tombstones_are_found_from_their_write_until_their_compaction(engine):
    tombstones = Tombstones(engine)
    assert tombstones.among(PREFIXES) == DELETED
    engine.rewrite([*map(under, DELETED)])
    assert tombstones.among(PREFIXES) == set()


def test_an_unfinished_file_is_read_again(engine, tmp_path):
    table, tombstones = cleared_table(engine, tmp_path), Tombstones(engine)
    for written, expected in ((b"", set()), (table[:-1], set()), (table, DELETED)):
        (tmp_path / "other.sst").write_bytes(written)
        assert tombstones.among(PREFIXES) == expected


@pytest.mark.parametrize("at", [-12, -51, -58, -59], ids=["version", "handle", "compression", "restarts"])
def test_a_file_in_an_unknown_format_may_have_any_tombstone(engine, tmp_path, at):
    table = bytearray(cleared_table(engine, tmp_path))
    table[at] = 0x7F
    (tmp_path / "other.sst").write_bytes(table)
    assert Tombstones(engine).among(PREFIXES) == PREFIXES
