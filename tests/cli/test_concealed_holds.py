"""Receipts show nothing of a hold, and released clients still verify its ledger."""

import json

import pytest

from stele.client import BlockingClient, Conflict, TrustPolicy
from stele.verify import VerificationError
from stele.verify.erasure_list import verify_erasure_list
from tests.client.conftest import url_of
from tests.releases import ROLLING, V0_2, python, tree_of

pytestmark = pytest.mark.system

TERMS = ("held-key", "held-prefix", "fraud inquiry", '"anonymous"')


@pytest.fixture
def books(ledger, policy, single):
    with BlockingClient(url_of(single), trust=TrustPolicy.parse(policy.read_text())) as client:
        found = client.ledger(ledger)
        for key in ("other", "held-key"):
            found.with_context({"user": "u-4"}).put("t", key, {"n": 1})
        yield found


def receipts(books):
    now = books.put("t", "other", {"n": 2}).seq
    forms = {}, {"version": 0}, {"history": True}, {"data": False}, {"as_of_seq": now}
    return [*(books.receipt("t", "other", **each) for each in forms), books.receipt("t", "absent")]


def shown(receipt):
    return [each for each in TERMS if each.encode() in receipt]


def test_no_receipt_shows_the_terms_of_a_hold(books, caplog):
    books.query("CREATE TABLE sums (n INT)")
    books.query("CREATE PROVABLE INDEX by_n ON sums (n)")
    for table in ("t", "sums"):
        books.place_hold(table, key="held-key", reason="fraud inquiry", future=True)
        placed = books.place_hold(table, prefix="held-prefix", reason="fraud inquiry", future=True)
    for each in (*receipts(books), books.query_receipt("SELECT COUNT(*) FROM sums WHERE n = 1")):
        assert shown(each) == []
        assert placed.salt.encode() not in each
    assert caplog.records == []
    assert books.hold("sums", placed.id) == placed
    assert [each.key or each.prefix for each in books.proved_table("t").holds] == list(TERMS[:2])


def test_a_hold_keeps_the_context_until_its_release(books):
    hold = books.place_hold("t", key="held-key", reason="fraud inquiry")
    (held,), (other,) = (books.history("t", key) for key in ("held-key", "other"))
    books.erase("_stele_contexts", other.tx, versions="all", reason="asked")
    with pytest.raises(Conflict) as refusal:
        books.erase("_stele_contexts", held.tx, versions="all", reason="asked")
    assert (refusal.value.slug, shown(str(refusal.value).encode())) == ("held", [])
    books.release_hold("t", hold.id)
    books.erase("_stele_contexts", held.tx, versions="all", reason="asked")


@pytest.mark.extended
@pytest.mark.timeout(300)
def test_a_released_client_places_a_plain_hold_and_verifies_it_when_concealed(
    stele, books, policy, tmp_path, caplog
):
    def older(release, *arguments):
        return python(tree_of(release), "-m", "stele.cli", *arguments, "--policy", policy)

    ledger, receipt, export = books.name, tmp_path / "receipt", tmp_path / "export"
    counsel = "--key-file", tmp_path / "counsel.pem"
    key = stele("approval", "key", "--sign-as", "counsel", *counsel, "-o", "json").json["key"]
    terms = "--key", "held-key", "--reason", "fraud inquiry", "--release-key", key
    plain = json.loads(older(V0_2, "hold", "create", ledger, "t", *terms, "-o", "json"))
    disclosing = receipts(books)
    assert all(map(shown, disclosing))
    assert len(caplog.records) == len(disclosing)
    receipt.write_bytes(disclosing[0])
    assert "stele hold conceal" in stele("verify", receipt, "--policy", policy).err

    for _ in range(2):
        (hold,) = stele("hold", "conceal", ledger, "t", "--policy", policy, "-o", "json").json
        assert all(hold[each] == plain[each] for each in ("key", "reason", "by", "release_keys"))
    caplog.clear()
    assert (any(map(shown, receipts(books))), caplog.records) == (False, [])
    with pytest.raises(Conflict):
        books.erase("t", "held-key", versions="all", reason="asked")
    books.erase("t", "other", versions=[0], reason="asked")
    receipt.write_bytes(books.receipt("t", "other"))
    for release in ROLLING:
        older(release, "document", "get", ledger, "t", "held-key")
        older(release, "verify", receipt)

    note = tmp_path / "note"
    stele("hold", "sign", ledger, "t", hold["id"], *counsel, "--yes", "--name", "counsel", "-o", note)
    assert stele("hold", "release", ledger, "t", hold["id"], "--signed", note, "-o", "json").json == []
    assert stele("export", ledger, "-o", export, "--policy", policy).code == 0
    assert stele("verify", "--file", export, "--policy", policy, "-o", "json").json["unsigned_releases"] == 0
    for release in ROLLING:
        older(release, "verify", "--file", export)


def test_a_list_shows_only_the_hold_that_kept_its_document(books, policy, tmp_path):
    for key, reason in (("other", "own case"), ("held-key", "fraud inquiry")):
        placing = "hold", "create", books.name, "t", "--key", key, "--reason", reason
        python(tree_of(V0_2), "-m", "stele.cli", *placing)
    books.conceal_holds("t")
    listed = books.erase_subject(books.plan_erasure(prefix="other", reason="asked")).proof
    assert not {"held-key", "fraud inquiry"} & {*shown(listed)}
    trust = TrustPolicy.parse(policy.read_text())
    assert "own case" in verify_erasure_list(listed, trust).rules[0]
    with pytest.raises(VerificationError):
        verify_erasure_list(listed.replace(b"own case", b"new case"), trust)
    (tmp_path / "list").write_bytes(listed)
    with pytest.raises(AssertionError, match="upgrade the client"):
        python(tree_of(V0_2), "-m", "stele.cli", "verify", tmp_path / "list", "--policy", policy)
