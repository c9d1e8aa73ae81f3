"""A load fails if its file changes."""

import os

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from stele.common.errors import InputError
from stele.common.user_files import UserFile, check_unchanged, open_unchanged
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


@pytest.mark.parametrize("offsets", [(0, 100, 9000), (900_000, 0, 905_000)])
def test_a_touched_file_is_read_until_it_is_rewritten(tmp_path, offsets):
    path, content = tmp_path / "a", bytes(range(251)) * 5000
    path.write_bytes(content)
    with open_unchanged(str(path), "a") as file:
        for offset in offsets:
            file.seek(offset)
            assert file.read(10_000) == content[offset : offset + 10_000]
            os.utime(path, (offset, offset))
        assert file.read() == content[offsets[-1] + 10_000 :]
        path.write_bytes(b"x" + content[1:])
        with pytest.raises(InputError, match="has changed"):
            check_unchanged(file)


def test_an_exhausted_stream_logs_a_warning(caplog):
    reading, writing = os.pipe()
    os.write(writing, b"abc")
    os.close(writing)
    with os.fdopen(reading, "rb") as pipe:
        for expected in ((3, False), (0, True)):
            with UserFile(pipe, "a") as file:
                file.measure(10)
            assert (file.size_bytes, "read as empty" in caplog.text) == expected
