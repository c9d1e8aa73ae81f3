"""Writes that fail, and are repeated as their errors say."""

import io
import itertools
import random
import shlex
from pathlib import Path

import pytest

from stele.client import NotFound, OutcomeUnknown, SteleError
from tests.advice.following import advised, changes_of, losing_responses, succeeds, written

SIGNED = " --sign-as ada --key-file ada.pem"
WRITES = [
    "document put BOOKS t a '{\"n\": 2}'",
    "document add BOOKS t '{\"n\": 2}'",
    "document update BOOKS t a --add n=1",
    "document delete BOOKS t a",
    "query BOOKS 'UPDATE t SET n = n + 1'",
    "transact BOOKS update.json",
    "bulk BOOKS t rows.csv",
]


@pytest.mark.parametrize(
    "line",
    [
        *WRITES,
        "attachment put BOOKS t a rows.csv",
        "erasure create BOOKS t a --all --reason asked",
        *(pytest.param(each + SIGNED, marks=pytest.mark.extended) for each in WRITES if "--add" not in each),
    ],
)
def test_a_command_with_an_unknown_outcome_writes_once(stele, new_books, line):
    Path("update.json").write_text('{"operations": [{"op": "put", "table": "t", "key": "a", "data": {}}]}')
    Path("rows.csv").write_text("n\n2\n3\n")
    if SIGNED in line:
        succeeds(stele("approval", "key", *SIGNED.split()))
    journals = []
    for request in itertools.count():
        books = new_books()
        books.put("t", "a", {"n": 1})
        command = shlex.split(line.replace("BOOKS", books.name))
        with losing_responses(request) as failed:
            done = stele(*command)
        if done.code and "Do not repeat" in done.err:
            assert "repeat with" not in done.err
        elif done.code:
            flags = advised(r"repeat with (--[^)\n]*?)(?:\)| to )", done.err) if "repeat" in done.err else []
            succeeds(stele(*command, *flags))
        journals.append((written(books), sum(each.erasure is not None for each in changes_of(books))))
        if not failed:
            break
    succeeds(done)
    assert request > 0
    assert journals == [journals[-1]] * len(journals)


@pytest.mark.parametrize("key", [None, "once"])
def test_a_transaction_with_an_unknown_outcome_commits_once(stele, books, key):
    def count(transaction):
        transaction.query("UPDATE t SET n = n + 1")

    books.put("t", "a", {"n": 1})
    with losing_responses(path="/commit"), pytest.raises(OutcomeUnknown) as unknown:
        books.transact(count, idempotency_key=key)
    if "Repeat the transaction" in str(unknown.value):
        books.transact(count, idempotency_key=key)
    else:
        command = advised("`stele (.*?)`", unknown.value)
        shown = stele(*command, books.name, *advised(r"its id (\w+)", unknown.value), "-o", "json")
        assert succeeds(shown).json["seq"] == books.get("t", "a").seq
    assert written(books) == [{"n": 1}, {"n": 2}]


def downloaded(books, key):
    out = io.BytesIO()
    books.download("t", key, "scan", out)
    return out.getvalue()


def test_an_open_file_is_attached_again_with_data(books, tmp_path):
    content = random.randbytes(3_000_000)
    (tmp_path / "scan").write_bytes(content)
    with (tmp_path / "scan").open("rb") as file:
        with pytest.raises(NotFound) as refused:
            books.attach("t", "e", file, name="scan")
        (argument,) = advised(r"give `(\w+)`", refused.value)
        books.attach("t", "e", file, name="scan", **{argument: {"x": 1}})
    assert len(downloaded(books, "e")) == len(content)
    assert downloaded(books, "e") == content
    assert written(books) == [{"x": 1}]


@pytest.mark.parametrize("size_bytes", [1_000, 3_500_000])
def test_a_file_that_has_changed_is_attached_again(books, tmp_path, size_bytes):
    path, changes = tmp_path / "scan", [random.randbytes(size_bytes)]
    path.write_bytes(random.randbytes(3_000_000))

    def change(*_):
        if changes:
            path.write_bytes(changes.pop())

    with pytest.raises(SteleError, match="no program writes"):
        books.attach("t", "e", path, data={}, progress=change)
    books.attach("t", "e", path, data={})
    assert downloaded(books, "e") == path.read_bytes()
    assert written(books) == [{}]


def test_an_index_of_too_large_values_is_created_again(stele, books):
    books.put("t", "a", {"n": "x" * 5_000})
    command = "index", "create", books.name, "t", "n", "--wait"
    refused = stele(*command)
    advised("(correct the documents, drop it, and create it again)", refused.err)
    books.put("t", "a", {"n": "x"})
    books.drop_index("t", *advised(r"index '(\w+)'", refused.err))
    succeeds(stele(*command))


def test_a_failed_index_is_created_again(stele, books):
    for key in "ab":
        books.put("t", key, {"n": 1})
    command = "index", "create", books.name, "t", "n", "--unique"
    refused = stele(*command)
    assert (refused.code, books.indexes("t")) == (4, [])
    books.put("t", *advised(r"documents 'a' and '(\w+)'", refused.err), {"n": 2})
    succeeds(stele(*command))
    assert written(books) == [{"n": 1}, {"n": 1}, {"n": 2}]


@pytest.mark.parametrize(
    ("files", "name", "corrected", "advice"),
    [
        ({"2_b.down.sql": "DELETE FROM t;"}, "2_b.down.sql", None, "remove it"),
        (
            {"2_b.sql": "CREATE TABLE u;\n-- migrate:down\nDELETE FROM t;"},
            "2_b.sql",
            "CREATE TABLE u;\n",
            "remove that part",
        ),
    ],
)
def test_statements_that_undo_a_schema_file_are_removed(stele, books, files, name, corrected, advice):
    folder = Path("schema")
    folder.mkdir()
    for each, text in {"1_a.sql": "INSERT INTO t VALUE {'n': 1};", **files}.items():
        (folder / each).write_text(text)
    command = "schema", "apply", books.name, folder
    advised(f"{name}.*({advice})", stele(*command).err)
    (folder / name).unlink()
    if corrected:
        (folder / name).write_text(corrected)
    succeeds(stele(*command))
    assert written(books) == [{"n": 1}]


def test_a_failed_schema_file_is_given_up(stele, books):
    folder, applied = Path("schema"), "INSERT INTO t VALUE {'n': 2};\n"
    failing = "DELETE FROM nowhere;"
    folder.mkdir()
    (folder / "1_a.sql").write_text("INSERT INTO t VALUE {'n': 1};")
    (folder / "2_b.sql").write_text(applied + failing)
    command = "schema", "apply", books.name, folder
    assert "nowhere" in stele(*command).err
    (folder / "2_b.sql").unlink()
    (folder / "3_c.sql").write_text("CREATE TABLE u;")
    (name,) = advised(r"lacks: (\S+)\. Restore.*delete only its unapplied", stele(*command).err)
    (folder / name).write_text(applied)
    succeeds(stele(*command))
    assert written(books) == [{"n": 1}, {"n": 2}]


def test_the_files_of_a_reverted_document_are_attached_again(stele, books):
    books.attach("t", "e", b"content", name="scan", data={"n": 1})
    said = stele("document", "revert", books.name, "t", books.delete("t", "e").seq)
    (file_id,) = advised(r"\((\S+)\): download and attach", said.out + said.err)
    books.download("t", "e", file_id, "scan")
    books.attach("t", "e", "scan")
    assert (books.get("t", "e").data, downloaded(books, "e")) == ({"n": 1}, b"content")


class Stream(io.RawIOBase):
    """It cannot seek. A piece that is None stands for a failed read."""

    def __init__(self, *pieces):
        self._pieces = iter(pieces)

    def read(self, size=-1):
        if size == 0:
            return b""
        if (piece := next(self._pieces, b"")) is None:
            raise OSError("the stream broke off")
        return piece


def test_a_stream_that_was_partly_read_is_opened_again(books):
    stream = Stream(b"first", None, b"second")
    for said in ("broke off", "open the stream again"):
        with pytest.raises((SteleError, OSError), match=said):
            books.attach("t", "e", stream, name="scan", data={})
    books.attach("t", "e", Stream(b"first", b"second"), name="scan", data={})
    assert (written(books), downloaded(books, "e")) == ([{}], b"firstsecond")
