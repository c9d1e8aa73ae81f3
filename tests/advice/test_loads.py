"""Bulk loads that are repeated as they say. Most have no keys, so a repeated record would show."""

import io
import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from stele.load import Records
from tests.advice.following import advised, succeeds, written

REPEAT = r"repeat (?:it )?with (--.*?) to load"
SIGNER = "--sign-as", "ada", "--key-file", "ada.pem"
ROWS = [{"item": "tea", "price": 2}, {"item": "jam", "price": 3}]


@pytest.mark.parametrize("signer", [(), SIGNER], ids=["plain", "signed"])
def test_a_load_is_finished_after_the_quota_was_raised(stele, client, books, signer):
    # Lines share no block across an empty line, so the quota ends the load in the middle of a chunk.
    rows = [{"n": n, "text": "x" * 1_000} for n in range(30)]
    Path("rows.ndjson").write_text("".join(json.dumps({"data": each}) + "\n\n" for each in rows))
    succeeds(stele("approval", "key", *SIGNER))
    client.create_ledger(books.name, quota_size_bytes=15_000)
    command = "bulk", books.name, "t", "rows.ndjson", *signer
    refused = stele(*command)
    assert 0 < len(written(books)) < len(rows)
    client.create_ledger(books.name, quota_size_bytes=0)
    succeeds(stele(*command, *advised(REPEAT, refused.err)))
    assert written(books) == rows


@pytest.mark.parametrize(
    ("name", "first", "later"),
    [
        ("log.csv", "item,price\ntea,2\njam,", "3\n"),
        ("log.ndjson", '{"data":{"item":"tea","price":2}}\n{"data":{"it', 'em":"jam","price":3}}\n'),
    ],
)
def test_the_rest_of_a_growing_file_is_loaded(stele, books, monkeypatch, name, first, later):
    def grow(records, target):
        monkeypatch.setattr(Records, "follow", follow)
        Path(name).write_text(first + later)
        follow(records, target)

    follow, command = Records.follow, ("bulk", books.name, "t", name, "--no-refuse-growth")
    Path(name).write_text(first)
    monkeypatch.setattr(Records, "follow", grow)
    begun = stele(*command)
    assert (begun.code, written(books)) == (0, ROWS[:1])
    succeeds(stele(*command, *advised(REPEAT, begun.err.splitlines()[-1])))
    assert written(books) == ROWS


def test_an_interrupted_load_is_finished(stele, books, monkeypatch):
    Path("rows.csv").write_text("item,price\ntea,2\njam,3\n")
    command, said = ("bulk", books.name, "t", "rows.csv"), []
    with monkeypatch.context() as patch:
        patch.setattr(Records, "_check_ending", Mock(side_effect=KeyboardInterrupt))
        patch.setattr("stele.cli.data.bulk.complain", said.append)
        with pytest.raises(KeyboardInterrupt):
            stele(*command)
    succeeds(stele(*command, *advised(REPEAT, said)))
    assert written(books) == ROWS


def test_a_row_that_was_continued_too_late_is_corrected(stele, books, monkeypatch):
    def grow(records, source):
        Path("a.csv").write_text("id,n\na,1\nb,23\nc,4\n")
        check(records, source)

    check = Records._check_ending
    Path("a.csv").write_text("id,n\na,1\nb,2")
    with monkeypatch.context() as patch:
        patch.setattr(Records, "_check_ending", grow)
        failed = stele("bulk", books.name, "t", "a.csv", "--key", "id")
    assert failed.code == 1
    assert "what was loaded stays; repeat" not in failed.err
    advised("Correct its document, and load the header and the later lines", failed.err)
    books.put("t", "b", {"id": "b", "n": 23})
    Path("rest.csv").write_text("id,n\nc,4\n")
    succeeds(stele("bulk", books.name, "t", "rest.csv", "--key", "id"))
    assert [each["n"] for each in written(books)] == [1, 2, 23, 4]


@pytest.mark.parametrize(
    "wrong", [b'{"data":{"n":1}}\n{"data":{"n"', b'{"data":{"n":1}}\n{"data":2}\n'], ids=["cut", "refused"]
)
def test_standard_input_is_loaded_again(stele, books, monkeypatch, wrong):
    def load(content, *flags):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(content))))
        return stele("bulk", books.name, "t", "-", *flags)

    failed = load(wrong)
    assert failed.code
    succeeds(load(b'{"data":{"n":1}}\n{"data":{"n":2}}\n', *advised(REPEAT, failed.err)))
    assert written(books) == [{"n": 1}, {"n": 2}]


@pytest.mark.parametrize(
    ("text", "advice", "rows"),
    [
        ("item,price\ntea,2\njam,3\nTotal,5\n", "(--keep-total)", [*ROWS, {"item": "Total", "price": 5}]),
        ("item,price\ntea,2\nTotal,9\njam,3\n", "(--drop-total)", ROWS),
        ("item,2024\ntea,2\n", "(--header)", [{"item": "tea", "2024": 2}]),
        ("a,10\n", "(--no-header)", [{"column1": "a", "column2": 10}]),
        ("n\n1.250\n980\n", "(--decimal ,)", [{"n": 1250}, {"n": 980}]),
        ("n\n3.9\n3.10\n", r"(--text n)", [{"n": "3.9"}, {"n": "3.10"}]),
        ("n\n3\nn/a\n", r"(--null \S+)", [{"n": 3}, {}]),
    ],
)
def test_the_flag_that_a_refusal_names_decides_the_doubt(stele, books, text, advice, rows):
    Path("rows.csv").write_text(text)
    command = "bulk", books.name, "t", "rows.csv"
    refused = stele(*command)
    assert (refused.code, written(books)) == (1, [])
    succeeds(stele(*command, *advised(advice, refused.err)))
    assert written(books) == rows


def test_a_load_without_doubts_prints_only_its_report(stele, books):
    Path("rows.csv").write_text("item,price\ntea,2\njam,3")
    assert (succeeds(stele("bulk", books.name, "t", "rows.csv")).err, written(books)) == ("", ROWS)


@pytest.mark.parametrize("title", ["Prices\nx,1,1\n", "Prices,,\nx,1,1\n", "Prices,2024\nx,1,1\n"])
def test_the_lines_above_the_header_are_skipped(stele, books, title):
    Path("rows.csv").write_text(title + "a,b,c\nx,y,z\n")
    command = "bulk", books.name, "t", "rows.csv"
    refused = stele(*command)
    assert refused.code
    succeeds(stele(*command, *advised("(--skip-lines)", refused.err), 2))
    assert written(books) == [{"a": "x", "b": "y", "c": "z"}]


def test_records_above_the_header_are_left_out(stele, books):
    Path("rows.csv").write_text("item,a,b\nx,1,1\n\nitem,price,n\ntea,2,1\n")
    command = "bulk", books.name, "t", "rows.csv", "--integer", "price"
    refused = stele(*command)
    succeeds(stele(*command, *advised(r"give (--skip-lines \d+)", refused.err)))
    assert written(books) == [{"item": "tea", "price": 2, "n": 1}]
