"""A load fails if its file changes. On request, it takes the whole records of a growing file."""

import io
import json
import os

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import xlsxwriter

from stele.client.bulk.lines import chunks_of
from stele.common import user_files
from stele.common.errors import InputError
from stele.common.user_files import FileChanged, UserFile, check_unchanged, open_unchanged
from stele.load.options import LoadOptions
from stele.load.records import Records
from stele.load.sources import opened

LOGS = {
    "a.ndjson": ['{"id": "a", "t": "é"}\n', '{"id": "b", "t": "ß€\\nx"}\r\n', '{"id": "c", "t": "𝄞"}\n'],
    "a.json": ['{\n"id": "a", "t": "é"}', '\n{\n"id": "b",\n"t": "ß€\\nx"}', '\n{\n"id": "c", "t": "𝄞"\n}'],
    "a.csv": ["id,t\r\na,é\r\n", 'b,"ß€\nx"\r\n', "c,𝄞\r\n"],
}
DOCUMENTS = [{"id": "a", "t": "é"}, {"id": "b", "t": "ß€\nx"}, {"id": "c", "t": "𝄞"}]
LIVE = LoadOptions(key="id", refuse_growth=False)


def append(path, content):
    with path.open("ab") as file:
        file.write(content)


def documents_of(lines):
    text = b"".join(chunk.data for chunk in chunks_of(lines))
    return [json.loads(line)["data"] for line in text.splitlines()]


def load_growing(path, added, *, given=None, refuse_growth=False, **flags):
    """Load a file that gains `added` once it is open. Returns the documents and the notices."""
    notices = []
    records = Records(
        given or path, LoadOptions(key="id", refuse_growth=refuse_growth, **flags), warn=notices.append
    )
    with records.open() as source:
        append(path, added)
        documents = documents_of(records.lines(source))
    assert records.added_bytes == len(added)
    return documents, notices


@pytest.mark.parametrize("name", LOGS)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize("is_redirected", [False, True])
def test_a_file_that_grows_from_any_size_gives_its_whole_records(
    tmp_path, monkeypatch, name, encoding, is_redirected
):
    path, content = tmp_path / name, "".join(LOGS[name]).encode(encoding)
    ends = [len("".join(LOGS[name][:count]).encode(encoding)) for count in (1, 2, 3)]
    flags = {"format": "csv"} if name == "a.csv" else {}
    for size_bytes in range(ends[0], len(content)):
        if name == "a.json" and size_bytes < len("".join(LOGS[name][:1]).encode(encoding)) + 2:
            continue  # The layout is known only after two whole lines.
        path.write_bytes(content[:size_bytes])
        added = content[size_bytes:]
        with path.open() as file:
            monkeypatch.setattr("sys.stdin", file)
            documents, notices = load_growing(path, added, given="-" if is_redirected else None, **flags)
        assert documents == DOCUMENTS[: sum(end <= size_bytes for end in ends)]
        assert [f" {len(added)} byte" in each for each in notices] == [True]


@pytest.mark.parametrize("name", LOGS)
def test_an_unchanged_file_needs_no_last_line_end(tmp_path, name, client_log):
    path = tmp_path / name
    path.write_bytes("".join(LOGS[name]).rstrip().encode())
    assert documents_of(Records(path, LoadOptions(key="id"))) == DOCUMENTS
    assert not client_log()


@pytest.mark.parametrize("name", ["a.ndjson", "a.json"])
def test_a_log_that_was_just_rotated_may_gain_its_first_record(tmp_path, name):
    (path := tmp_path / name).touch()
    documents, notices = load_growing(path, LOGS[name][0].encode())
    assert (documents, len(notices)) == ([], 1)


@pytest.mark.parametrize("name", LOGS)
def test_a_file_may_grow_after_its_check(tmp_path, name):
    path, notices = tmp_path / name, []
    path.write_bytes("".join(LOGS[name][:2]).encode())
    lines = iter(Records(path, LIVE, warn=notices.append))
    first = next(lines)
    append(path, LOGS[name][2].encode())
    assert (documents_of([first, *lines]), len(notices)) == (DOCUMENTS[:2], 1)


def test_a_table_is_proposed_for_a_growing_file_on_standard_input(tmp_path, monkeypatch):
    path, check = tmp_path / "a", user_files._Unchanged._status
    path.write_text('{"id": "a"}\n{"i')

    def grow(file):
        append(path, b"d")
        return check(file)

    monkeypatch.setattr(user_files._Unchanged, "_status", grow)
    with path.open() as file:
        monkeypatch.setattr("sys.stdin", file)
        assert [each.name for each in Records("-", LIVE).propose().fields] == ["id"]


def test_half_a_json_line_of_a_paused_writer_is_refused(tmp_path):
    path = tmp_path / "a.ndjson"
    path.write_text('{"id": "a"}\n{"id": "b", "n": 12')
    records = Records(path, LoadOptions(key="id"))
    assert (list(records)[1:], list(records.reasons)) == ([b"null"], [2])


def test_the_unfinished_last_line_of_a_live_csv_log_needs_a_flag(tmp_path):
    path = tmp_path / "a.csv"
    path.write_text("id,t\na,one\nb,t")
    with pytest.raises(InputError, match="--skip-last-lines 1"):
        next(iter(Records(path, LIVE)))
    assert load_growing(path, b"", skip_last_lines=1)[0] == [{"id": "a", "t": "one"}]


def test_a_csv_line_that_is_continued_after_it_was_taken_fails_the_load(tmp_path):
    path = tmp_path / "a.csv"
    path.write_text("id,t\na,one\nb,t")
    lines = iter(Records(path))
    next(lines)
    append(path, b"wo\n")
    with pytest.raises(InputError, match="may be incomplete"):
        list(lines)


def test_an_empty_csv_file_that_grows_is_refused_as_empty(tmp_path):
    (path := tmp_path / "a.csv").touch()
    with pytest.raises(InputError, match="is empty"):
        load_growing(path, b"id\n")


@pytest.mark.parametrize("name", LOGS)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_a_writer_that_paused_within_a_character_fails_the_load(tmp_path, name, encoding):
    path, text = tmp_path / name, "".join(LOGS[name])
    path.write_bytes(text[: text.index("𝄞") + 1].encode(encoding)[:-1])
    with pytest.raises(InputError, match=r"unexpected end of data|truncated data"):
        list(Records(path))
    path.write_bytes(text.encode(encoding))
    assert load_growing(path, b"")[0] == DOCUMENTS


def test_growth_does_not_hide_a_stray_quote(tmp_path):
    path = tmp_path / "a.csv"
    path.write_text('id,t\na,"one\nb,two\nc,three\n')
    with pytest.raises(InputError, match="--quotes"):
        load_growing(path, b"d,four\n")


def parquet():
    pq.write_table(pa.table({"id": ["a"]}), file := io.BytesIO())
    return file.getvalue()


def workbook():
    with xlsxwriter.Workbook(file := io.BytesIO()) as book:
        book.add_worksheet().write_column(0, 0, ["id", "a"])
    return file.getvalue()


@pytest.mark.parametrize(
    ("name", "make"),
    [
        ("array.json", lambda: b'[\n{"id": "a"},\n{"id": "b"}'),
        ("line.json", lambda: b'[{"id": "a"}, {"id'),
        ("first.ndjson", lambda: b'{"id": "a'),
        ("header.csv", lambda: b"id,na"),
        ("a.parquet", parquet),
        ("a.xlsx", workbook),
    ],
)
def test_a_file_without_a_usable_start_must_not_grow(tmp_path, name, make):
    path = tmp_path / name
    path.write_bytes(make())
    with pytest.raises(InputError, match="has changed"):
        load_growing(path, b"more")


@pytest.mark.parametrize(("place", "reads"), [(0, 7), (99_999, 1)], ids=["start", "last read"])
def test_a_file_that_grows_and_is_rewritten_is_refused(tmp_path, place, reads):
    path, content = tmp_path / "a", bytearray(400_000)
    path.write_bytes(content)
    with open_unchanged(str(path), "a", refuse_growth=False) as file:
        for _ in range(2):
            file.read1(50_000)
        content[place] = 1
        path.write_bytes(content + b"more")
        with pytest.raises(InputError) as raised:
            [file.read1(50_000) for _ in range(reads)]
    assert type(raised.value) is user_files.FileChanged


def test_a_file_that_grows_and_then_shrinks_is_refused(tmp_path):
    path = tmp_path / "a"
    path.write_bytes(bytes(100_000))
    with open_unchanged(str(path), "a", refuse_growth=False) as file:
        append(path, b"more")
        file.read1(50_000)
        os.truncate(path, 100_000)
        with pytest.raises(user_files.FileChanged):
            file.read1(50_000)


def test_a_busy_file_is_not_compared_on_every_read(tmp_path, monkeypatch):
    path, compared, hash_range = tmp_path / "a", [], user_files._Unchanged._hash_range
    path.write_bytes(bytes(1_000_000))
    monkeypatch.setattr(user_files._Unchanged, "_hash_range", lambda *a: compared.append(hash_range(*a)))
    with open_unchanged(str(path), "a", refuse_growth=False) as file:
        for _ in range(100):
            file.read1(10_000)
            append(path, b"more")
        with pytest.raises(user_files.FileGrown):
            file.read1(10_000)
    assert len(compared) == 1


@pytest.mark.parametrize("later", ["id\nx\ny\nz\n", "id\na\n", "id\nx\ny\n"])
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


def test_a_growing_document_or_script_is_refused(tmp_path, monkeypatch):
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


def read_growing(path, content, size_bytes, **options):
    """Read a file as an attachment is read. It has only `size_bytes` of its content at first."""
    path.write_bytes(content[:size_bytes])
    with path.open("rb") as stream, UserFile(stream, "a", **options) as file:
        file.measure(len(content))
        append(path, content[size_bytes:])
        file.check_unchanged()
        return file.size_bytes, stream.tell()


@pytest.mark.parametrize("content", [b"a line\n" * 9, b"%PDF-1.4\n\0\1" * 9], ids=["text", "binary"])
def test_an_attachment_may_grow_only_on_request(tmp_path, content):
    path = tmp_path / "a"
    for size_bytes in (0, 1, len(content) - 1):
        with pytest.raises(FileChanged):
            read_growing(path, content, size_bytes)
        assert read_growing(path, content, size_bytes, refuse_growth=False) == (size_bytes, size_bytes)
    assert read_growing(path, content, len(content))[0] == len(content)


@pytest.mark.parametrize("name", LOGS)
@pytest.mark.parametrize("is_redirected", [False, True])
def test_a_load_refuses_growth_by_default(tmp_path, monkeypatch, name, is_redirected):
    path = tmp_path / name
    path.write_bytes("".join(LOGS[name][:2]).encode())
    options = LoadOptions(key="id", format="csv" if name == "a.csv" else None)
    records = Records("-" if is_redirected else path, options)
    with path.open() as file:
        monkeypatch.setattr("sys.stdin", file)
        with pytest.raises(InputError, match="has changed"), records.open() as source:  # noqa: PT012
            append(path, LOGS[name][2].encode())
            list(records.lines(source))
    assert load_growing(path, b"", refuse_growth=True) == (DOCUMENTS, [])


def test_a_used_up_stream_or_file_is_not_stored_as_empty():
    def size_bytes_of(stream):
        with UserFile(stream, "a") as file:
            file.measure(10)
            return file.size_bytes

    reading, writing = os.pipe()
    os.write(writing, b"abc")
    os.close(writing)
    with os.fdopen(reading, "rb") as pipe:
        for stream in (pipe, seekable := io.BytesIO(b"abc")):
            assert size_bytes_of(stream) == 3
            with pytest.raises(InputError):
                size_bytes_of(stream)
    seekable.seek(0)
    assert (size_bytes_of(seekable), size_bytes_of(io.BytesIO())) == (3, 0)


def test_growth_during_the_last_comparison_is_refused(tmp_path, monkeypatch):
    (path := tmp_path / "a").write_bytes(b"PK\x03\x04\0")
    with path.open("rb") as stream, UserFile(stream, "a") as file:
        file.measure(100)
        hash_file = file._present_sha256

        def grow_and_hash():
            with path.open("ab") as end:
                end.write(b"more")
            return hash_file()

        monkeypatch.setattr(file, "_present_sha256", grow_and_hash)
        with pytest.raises(FileChanged):
            file.check_unchanged()
