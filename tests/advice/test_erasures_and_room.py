"""Advice about holds, erasures, quotas and full disks."""

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import Conflict, Invalid, SteleError
from stele.format.note import SigningKey
from stele.format.signed_write import ApprovalRule
from stele.period.deletion import obstacle_of
from stele.rules.system import ATTACHMENTS_TABLE, CONTEXTS_TABLE
from tests.advice.following import advised, succeeds, written
from tests.node.test_disk_reserve import LITTLE_MIB, PLENTY_MIB, disk
from tests.waiting import eventually

__all__ = ["disk"]

ADA = SigningKey("ada", Ed25519PrivateKey.generate())


def readable(ledger, table="t"):
    return [each for each in written(ledger, table) if each is not None]


def test_a_full_disk_allows_what_makes_room(disk, site):
    def put():
        return site.node.ask("PUT", "/v1/ledgers/books/tables/t/documents/c", {"key": "c"})

    site.put("a", "b")
    site.node.ledger("spare", "t")
    disk.free_mib = LITTLE_MIB
    eventually(lambda: site.node.ask("PUT", "/v1/ledgers/spare/tables/t/documents/a", {}).status == 503)
    advised("erase contents, or delete a ledger", put().json["detail"])
    site.client.create_ledger("spare", deletion_protection=False)
    site.client.delete_ledger("spare")
    site.books.erase("t", "a", "all", reason="room")
    disk.free_mib = PLENTY_MIB
    eventually(lambda: put().status == 201)
    assert readable(site.books) == [{"key": "b"}, {"key": "c"}]


@pytest.mark.parametrize("way", ["delete by key", "raise the quota", "erase contents"])
def test_a_ledger_far_over_its_quota_deletes(client, books, monkeypatch, way):
    monkeypatch.setattr("node.upkeep.quotas.QUOTA_MARGIN_SIZE_BYTES_MIN", 0)
    for key, data in {"a": {"n": 1}, "b": {"n": 2}, "large": {"text": "x" * 50_000}}.items():
        books.put("t", key, data)
    client.create_ledger(books.name, quota_size_bytes=10_000)
    statement = "DELETE FROM t WHERE n = 1"
    with pytest.raises(SteleError, match=f"more than its quota.*{way}"):
        books.query(statement)
    if way == "delete by key":
        books.delete("t", "a")
    elif way == "raise the quota":
        client.create_ledger(books.name, quota_size_bytes=100_000)
        books.query(statement)
    else:
        books.erase("t", "large", "all", reason="room")
        books.query(statement)
    assert [each.data for each in books.history("t", "a")].count(None) == 1
    assert readable(books)[:2] == [{"n": 1}, {"n": 2}]
    assert books.get("t", "b").data == {"n": 2}


def test_later_versions_are_erased_by_another_request(books):
    books.set_approval_rules("t", [ApprovalRule("erase", 1, (ADA.verifier_key(),))])
    books.put("t", "other", {"n": 0})
    books.put("t", "a", {"n": 1})
    request, warnings = books.request_erasure("t", "a", reason="asked"), []
    books.put("t", "a", {"n": 2})
    books.approve(request, ADA, warn=warnings.append)
    versions = [int(*advised(r"(\d+)\. To erase them, make another request", warnings))]
    books.approve(books.request_erasure("t", "a", versions, reason="asked"), ADA)
    assert readable(books) == [{"n": 0}]


def test_a_write_is_signed_again_under_the_name_in_the_rules(client, books):
    def put_as(name):
        client.ledger(books.name, signer=SigningKey(name, ADA.private_key)).put("t", "a", {"by": name})

    books.set_approval_rules("t", [ApprovalRule("put", 1, (ADA.verifier_key(),))])
    with pytest.raises(Conflict) as refused:
        put_as("ben")
    put_as(*advised(r"sign again as (\w+)", refused.value))
    assert written(books) == [{"by": "ada"}]


def test_a_large_selection_is_erased_in_steps(site, monkeypatch):
    monkeypatch.setattr("stele.client.erasure.search.PLAN_DOCUMENTS_MAX", 2)
    site.put("a1x", "a1y", "a2x", "b")
    with pytest.raises(Invalid, match="by longer prefixes"):
        site.books.plan_erasure(prefix="a", reason="asked")
    for prefix in ("a1", "a2"):
        site.books.erase_subject(site.books.plan_erasure(prefix=prefix, reason="asked"))
    assert readable(site.books) == [{"key": "b"}]


@pytest.mark.parametrize("other", ["p2", "p10"])
def test_an_unfinished_upload_is_erased_without_the_documents_of_others(books, other):
    books.declare_table("t", ["fee INT"])
    books.put("t", other, {"patient": "Max"})
    with pytest.raises(Invalid):
        books.attach("t", "p1", b"scan", name="scan", data={"patient": "Erika", "fee": "x"})
    warning = " ".join(books.plan_erasure(where="patient = 'Erika'", tables=["t"], reason="asked").warnings)
    (prefix,) = advised(r"by prefix.*: ('\w+')", warning)
    plan = books.plan_erasure(prefix=prefix, reason="asked")
    if not ("unless" in warning and other in [each.key for each in plan.documents]):
        books.erase_subject(plan)
    assert readable(books) == [{"patient": "Max"}]
    assert bool(list(books.scan(ATTACHMENTS_TABLE))) == other.startswith(prefix)


def test_a_context_is_erased_after_its_hold(books):
    tx = books.with_context({"who": "ada"}).put("t", "a", {"n": 1}).tx
    hold = books.place_hold("t", key="a", reason="court")
    with pytest.raises(Conflict, match="erase it after the hold has ended"):
        books.erase(CONTEXTS_TABLE, tx, "all", reason="asked")
    books.release_hold("t", hold.id)
    books.erase(CONTEXTS_TABLE, tx, "all", reason="asked")
    assert [(each.data, each.context) for each in books.history("t", "a")] == [({"n": 1}, None)]


def test_a_hold_that_is_placed_again_keeps_a_restored_period(site):
    def obstacle():
        return obstacle_of(site.books.info(), site.books)

    site.client.create_ledger("books", deletion_protection=False)
    site.put("a")
    site.back_up()
    site.books.place_hold("t", reason="court")
    site.restore()
    command = advised("place the holds again.* run stele (.*)", obstacle())
    hold = site.books.place_hold("t", reason="court")
    succeeds(site.stele(*command))
    assert "has a hold" in obstacle()
    site.books.release_hold("t", hold.id)
    assert (obstacle(), written(site.books)) == (None, [{"key": "a"}])
