"""A load fails if its file changes."""

import os

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from stele.common.errors import InputError
from stele.load.options import LoadOptions
from stele.load.records import Records
from stele.load.sources import opened


@pytest.mark.parametrize("later", ["id\na\nb\nc\n", "id\na\n", "id\nx\ny\n"])
def test_a_file_that_changes_between_two_records_is_refused(tmp_path, later):
    path = tmp_path / "a.csv"
    path.write_text("id\na\nb\n")
    os.utime(path, (1, 1))
    lines = iter(Records(str(path), LoadOptions(key="id")))
    next(lines)
    path.write_text(later)
    with pytest.raises(InputError, match="has changed"):
        list(lines)


def test_a_rewritten_parquet_file_is_refused(tmp_path):
    path = tmp_path / "a.parquet"
    pq.write_table(pa.table({"id": ["a"]}), path)
    lines = iter(Records(str(path), LoadOptions(key="id")))
    next(lines)
    pq.write_table(pa.table({"id": ["a", "b"]}), path)
    with pytest.raises(InputError, match="has changed"):
        list(lines)


def test_a_growing_file_on_standard_input_is_refused(tmp_path, monkeypatch):
    path = tmp_path / "a"
    path.write_text("one")
    with path.open() as file:
        monkeypatch.setattr("sys.stdin", file)
        with opened("-") as source:
            path.write_text("one, two")
            with pytest.raises(InputError, match="has changed"):
                source.begin().read()
