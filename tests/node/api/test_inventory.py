"""The routes that list what is stored, and ranges of keys in history()."""

from __future__ import annotations

from urllib.parse import urlencode

import pytest

from stele.client import BlockingClient, Put
from tests.node.served import ServedNode

KEYS = ("a", "a b", "ab", "b", "é")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("inventory")) as served, BlockingClient(served.url) as client:
        client.create_ledger("l")
        served.books = books = client.ledger("l")
        books.create_table("t")
        for number in range(3):
            books.write([Put("t", key, {"n": number}) for key in KEYS])
        books.delete("t", "ab")
        served.erasures = [books.erase("t", key, [1], reason="r").seq for key in ("a", "b")]
        yield served


def pages(node, path, member, cursor, **query):
    found = []
    for _ in range(40):
        page = node.ask("GET", f"/v1/ledgers/l/{path}?{urlencode(query)}").json
        found += page[member]
        if "next" not in page:
            return found
        query[cursor] = page["next"]
    raise AssertionError("the pages do not end")


@pytest.mark.parametrize("limit", [1, 2, 1000])
@pytest.mark.parametrize("prefix", ["", "a", "ab", "aa", "é", "z"])
def test_pages_have_each_revision_with_the_prefix_once(node, prefix, limit):
    found = pages(node, "inventory/t", "revisions", "after", prefix=prefix, limit=limit)
    assert [(each["key"], each["version"], "erased" in each, "is_delete" in each) for each in found] == [
        (key, version, key in ("a", "b") and version == 1, version == 3)
        for key in KEYS
        if key.startswith(prefix)
        for version in range(4 if key == "ab" else 3)
    ]


def test_erasures_are_listed_in_pages(node):
    found = pages(node, "erasures", "erasures", "from", limit=1)
    assert [(each["seq"], each["key"]) for each in found] == list(zip(node.erasures, "ab", strict=True))


@pytest.mark.parametrize(
    ("query", "status"),
    [("key=a&prefix=a", 400), ("prefix=b&after=1/0/a", 400), ("after=x", 400), ("table_id=u@1", 404)],
)
def test_wrong_parameters_are_refused(node, query, status):
    assert node.ask("GET", f"/v1/ledgers/l/inventory/t?{query}").status == status


@pytest.mark.parametrize("moments", ["", ", 3, 3"])
@pytest.mark.parametrize(
    "condition",
    [
        "# >= 'a b'",
        "# > 'a' AND # <= 'b'",
        "# LIKE 'a%'",
        "# < 'b'",
        "# IN ('b', 'a')",
        "# BETWEEN 'aa' AND 'c'",
    ],
)
def test_a_range_of_keys_in_a_history_equals_a_scan(node, condition, moments):
    statement = f"SELECT id, h.metadata.version FROM history(t{moments}) AS h BY id WHERE {condition}"  # noqa: S608
    found, scanned = (node.books.query(statement.replace("#", each)) for each in ("id", "(id || '')"))
    assert found
    assert found == scanned
