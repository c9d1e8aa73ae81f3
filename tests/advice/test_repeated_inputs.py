"""Loads that are repeated with the same input, or with a corrected one."""

import io
from pathlib import Path

import pytest

from stele.client import Client, Invalid, Put, SteleError, Write
from stele.common.errors import InputError
from stele.load import Records
from tests.advice.following import advised, losing_responses, succeeds, written

ROWS = [{"n": n} for n in range(3)]
LINES = [b'{"data":{"n":%d}}' % n for n in range(3)]


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("kind", ["generator", "iterator", "stdin"])
async def test_a_load_is_repeated_with_the_same_input(node, books, monkeypatch, kind, is_async):
    def opened():
        file = io.BytesIO(b"\n".join(LINES))
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BufferedReader(file)))
        generator = (each for each in LINES)
        return {"generator": generator, "iterator": iter(LINES), "stdin": Records("-")}[kind]

    async def load(lines):
        if not is_async:
            return books.bulk(lines, table="t", idempotency_key="once")
        async with Client(node.url) as client:
            return await client.ledger(books.name).bulk(lines, table="t", idempotency_key="once")

    lines = opened()
    with losing_responses(), pytest.raises(SteleError):
        await load(lines)
    with pytest.raises((InputError, Invalid)) as refused:
        await load(lines)
    advised("(with a new one|with the whole input)", refused.value)
    report = await load(opened())
    assert (report.accepted, written(books)) == (len(ROWS), ROWS)


def test_a_batch_is_repeated_with_a_new_iterator(books):
    def writes(*rows):
        return (Write([Put("t", f"k{place}", row)]) for place, row in enumerate(rows))

    malformed = writes(*ROWS, {"n": object()})
    with pytest.raises(SteleError, match="with a new one"):
        books.write_many(malformed)
    with pytest.raises(Invalid) as refused:
        books.write_many(malformed)
    advised("(with a new one)", refused.value)
    books.write_many(writes(*ROWS))
    assert written(books) == ROWS


@pytest.fixture
def load(stele, books):
    def load(text, *flags, table="t"):
        Path("rows.csv").write_text(text)
        return stele("bulk", books.name, table, "rows.csv", *flags)

    return load


@pytest.mark.parametrize("key", [(), ("--idempotency-key", "mine")], ids=["printed key", "own key"])
def test_a_correction_has_changed_the_type_of_a_column(load, books, key):
    first = load("item,n\ntea,1\nink,2\njam,x,y\n", *key).err
    key = key or advised(r"(--idempotency-key \S+)", first)
    for each in list(books.scan("t")):  # Otherwise the table's documents decide the type.
        books.delete("t", each.key)
    corrected = "item,n\ntea,1\nink,2\njam,007\n"
    advised("(--inferred) that it printed", load(corrected, *key).err)
    flags = *key, *advised(r"((?: --inferred=\w+=\w+)+)", first)
    refused = load(corrected, *flags)
    advised("(correct it)", refused.out + refused.err)
    succeeds(load(corrected.replace("007", "7"), *flags))
    assert [each["n"] for each in written(books) if each] == [1, 2, 7]


def test_a_cell_is_not_an_integer(load, books):
    text, flags = "item,n\ntea,1\njam,007\n", ("--inferred=n=integer", "--idempotency-key", "once")
    refused = load(text, *flags)
    books.create_table("empty")
    succeeds(load(text, *advised(r"new load with (--text \w+)", refused.out + refused.err), table="empty"))
    assert [each["n"] for each in written(books, "empty")] == ["1", "007"]
    succeeds(load(text.replace("007", "7"), *flags))
    assert [each["n"] for each in written(books)] == [1, 7]


@pytest.mark.parametrize(
    ("text", "flag", "value", "rows"),
    [
        ("a;b,c\nx;y,z\n", "--delimiter", ";", [{"a": "x", "b,c": "y,z"}]),
        ("a\nx;y\nv;w\n", "--delimiter", ",", [{"a": "x;y"}, {"a": "v;w"}]),
    ],
)
def test_a_delimiter_is_given(load, books, text, flag, value, rows):
    refused = load(text)
    assert refused.code
    succeeds(load(text, *advised(f"({flag})", refused.err), value))
    assert written(books) == rows
