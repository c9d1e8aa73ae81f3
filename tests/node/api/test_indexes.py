"""Indexes over HTTP: created, built, used by unique constraints, listed and dropped."""

from __future__ import annotations

import msgspec
import pytest

from tests.node.served import ServedNode


@pytest.fixture
def cars(node: ServedNode, ledger: str) -> str:
    return f"/v1/ledgers/{ledger}/tables/cars"


def test_an_index_is_created_listed_and_dropped(node: ServedNode, cars: str) -> None:
    node.ask("PUT", f"{cars}/documents/a", {"owner": {"name": "Ada"}})
    wanted = {"name": "by_owner", "fields": ["owner.name", "vin"]}
    made = node.ask("POST", f"{cars}/indexes", wanted)
    assert made.status == 201
    known = {**wanted, "unique": False, "state": "ready", "documents_done": 1, "documents_total": 1}
    described = {**known, "created_seq": made.json["created_seq"]}
    assert made.json == {**described, "read_seq": described["created_seq"]}
    again = node.ask("POST", f"{cars}/indexes", wanted)
    assert (again.status, again.json["created_seq"]) == (200, described["created_seq"])
    assert node.ask("POST", f"{cars}/indexes", {**wanted, "unique": True}).slug == "index-exists"
    assert node.ask("GET", f"{cars}/indexes/by_owner").json["state"] == "ready"
    assert node.ask("GET", f"{cars}/indexes").json["indexes"] == [described]
    assert node.ask("GET", cars).json["indexes"] == [described]

    created_seq = made.json["created_seq"]
    assert (
        node.ask("DELETE", f"{cars}/indexes/by_owner?created_seq={created_seq - 1}").slug == "index-unknown"
    )
    assert node.ask("DELETE", f"{cars}/indexes/by_owner?created_seq={created_seq}").status == 204
    for method in ("GET", "DELETE"):
        assert node.ask(method, f"{cars}/indexes/by_owner").slug == "index-unknown"
    assert node.ask("GET", f"{cars}/indexes").json["indexes"] == []


def test_a_table_is_created_with_its_indexes(node: ServedNode, ledger: str) -> None:
    path = f"/v1/ledgers/{ledger}/tables/plates"
    settings = {"indexes": [{"name": "by_number", "fields": ["number"], "unique": True}]}
    for status in (201, 200):
        made = node.ask("PUT", path, settings)
        assert (made.status, made.json["id"]) == (status, f"plates@{made.json['created_seq']}")
        assert [(each["name"], each["unique"]) for each in made.json["indexes"]] == [("by_number", True)]
    assert node.ask("DELETE", path).json["indexes"] == []
    assert node.ask("GET", f"{path}/indexes").slug == "table-dropped"


def test_what_a_unique_index_forbids_is_refused_everywhere(node: ServedNode, cars: str) -> None:
    node.ask("POST", f"{cars}/indexes", {"name": "by_vin", "fields": ["vin"], "unique": True})
    node.ask("PUT", f"{cars}/documents/a", {"vin": 1})
    refused = node.ask("PUT", f"{cars}/documents/b", {"vin": 1})
    assert (refused.status, refused.slug) == (409, "unique-violation")
    assert refused.json["detail"].startswith("another document in 'cars' has the same vin as 'b'")
    ledger = cars.partition("/tables/")[0]
    operation = {"op": "put", "table": "cars", "key": "c", "data": {"vin": 1}}
    assert node.ask("POST", f"{ledger}/transactions", {"operations": [operation]}).slug == "unique-violation"
    too_large = node.ask("PUT", f"{cars}/documents/b", {"vin": "x" * 2_000})
    assert (too_large.status, too_large.slug) == (422, "index-value-too-large")
    assert node.ask("PUT", f"{cars}/documents/a", {"vin": 1, "color": "red"}).status == 200


def test_an_index_that_cannot_be_is_refused(node: ServedNode, cars: str) -> None:
    for wanted, field in (
        ({"name": "-1", "fields": ["a"]}, "name"),
        ({"name": "a", "fields": []}, "fields"),
        ({"name": "a", "fields": ["a..b"]}, "fields"),
        ({"name": "a", "fields": ["a", "a"]}, "fields"),
    ):
        refused = node.ask("POST", f"{cars}/indexes", wanted)
        assert (refused.status, refused.slug, refused.json["field"]) == (422, "invalid-field", field)


def test_a_duplicate_ends_the_building_and_is_named(node: ServedNode, cars: str) -> None:
    for key in ("a", "b"):
        node.ask("PUT", f"{cars}/documents/{key}", {"vin": 1})
    made = node.ask("POST", f"{cars}/indexes", {"name": "by_vin", "fields": ["vin"], "unique": True})
    assert (made.status, made.slug) == (409, "unique-violation")
    assert "documents 'a' and 'b' have the same vin" in made.json["detail"]


def test_a_bulk_load_says_which_lines_an_index_forbids(node: ServedNode, cars: str) -> None:
    node.ask("POST", f"{cars}/indexes", {"name": "by_vin", "fields": ["vin"], "unique": True})
    lines = b"".join(b'{"key":"k%d","data":{"vin":%d}}\n' % (number, number % 3) for number in range(5))
    answer = node.ask("POST", f"{cars.partition('/tables/')[0]}/bulk?table=cars", lines)
    answers = [msgspec.json.decode(line) for line in answer.body.splitlines()]
    assert [each["line"] for each in answers if "error" in each] == [4, 5]
    assert answers[3]["error"]["type"] == "urn:stele:problem:unique-violation"
    assert [each["key"] for each in node.ask("GET", f"{cars}/documents").json["documents"]] == [
        "k0",
        "k1",
        "k2",
    ]
