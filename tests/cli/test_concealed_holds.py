"""Receipts show nothing of a hold, and released clients still verify its ledger."""

import pytest

from stele.client import BlockingClient, Conflict, TrustPolicy
from stele.verify import VerificationError
from stele.verify.erasure_list import verify_erasure_list
from tests.node.plain_holds import place_plain_holds
from tests.node.served import ServedNode
from tests.releases import PREVIOUS, python, tree_of

pytestmark = pytest.mark.system

TERMS = ("held-key", "held-prefix", "fraud inquiry", '"anonymous"')


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


@pytest.fixture
def stele(alone, node, monkeypatch):
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    return alone


@pytest.fixture
def policy(stele, ledger, tmp_path):
    assert stele("policy", "make", ledger, "-o", tmp_path / "trust.policy").code == 0
    return tmp_path / "trust.policy"


@pytest.fixture
def books(ledger, policy, node):
    with BlockingClient(node.url, trust=TrustPolicy.parse(policy.read_text())) as client:
        found = client.ledger(ledger)
        for key in ("other", "held-key"):
            found.with_context({"user": "u-4"}).put("t", key, {"n": 1})
        yield found


def receipts(books):
    now = books.put("t", "other", {"n": 2}).seq
    forms = {}, {"version": 0}, {"history": True}, {"data": False}, {"as_of_seq": now}
    return [*(books.receipt("t", "other", **each) for each in forms), books.receipt("t", "absent")]


def client_log(caplog):
    return [each for each in caplog.records if each.name.startswith("stele")]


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
    assert client_log(caplog) == []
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
def test_a_plain_hold_is_concealed_and_a_released_client_verifies_it(
    stele, books, policy, tmp_path, caplog, monkeypatch
):
    def older(*arguments):
        return python(tree_of(PREVIOUS), "-m", "stele.cli", *arguments, "--policy", policy)

    ledger, receipt, export = books.name, tmp_path / "receipt", tmp_path / "export"
    counsel = "--key-file", tmp_path / "counsel.pem"
    key = stele("approval", "key", "--sign-as", "counsel", *counsel, "-o", "json").json["key"]
    terms = "--key", "held-key", "--reason", "fraud inquiry", "--release-key", key
    place_plain_holds(monkeypatch)
    plain = stele("hold", "create", ledger, "t", *terms, "-o", "json").json
    disclosing = receipts(books)
    assert all(map(shown, disclosing))
    assert len(client_log(caplog)) == len(disclosing)
    receipt.write_bytes(disclosing[0])
    assert "stele hold conceal" in stele("verify", receipt, "--policy", policy).err

    for _ in range(2):
        (hold,) = stele("hold", "conceal", ledger, "t", "--policy", policy, "-o", "json").json
        assert all(hold[each] == plain[each] for each in ("key", "reason", "by", "release_keys"))
    caplog.clear()
    assert (any(map(shown, receipts(books))), client_log(caplog)) == (False, [])
    with pytest.raises(Conflict):
        books.erase("t", "held-key", versions="all", reason="asked")
    books.erase("t", "other", versions=[0], reason="asked")
    receipt.write_bytes(books.receipt("t", "other"))
    older("document", "get", ledger, "t", "held-key")
    older("verify", receipt)

    note = tmp_path / "note"
    stele("hold", "sign", ledger, "t", hold["id"], *counsel, "--yes", "--name", "counsel", "-o", note)
    assert stele("hold", "release", ledger, "t", hold["id"], "--signed", note, "-o", "json").json == []
    assert stele("export", ledger, "-o", export, "--policy", policy).code == 0
    assert stele("verify", "--file", export, "--policy", policy, "-o", "json").json["unsigned_releases"] == 0
    older("verify", "--file", export)


def test_a_list_shows_only_the_hold_that_kept_its_document(books, policy, monkeypatch):
    place_plain_holds(monkeypatch)
    for key, reason in (("other", "own case"), ("held-key", "fraud inquiry")):
        books.place_hold("t", key=key, reason=reason)
    books.conceal_holds("t")
    listed = books.erase_subject(books.plan_erasure(prefix="other", reason="asked")).proof
    assert not {"held-key", "fraud inquiry"} & {*shown(listed)}
    trust = TrustPolicy.parse(policy.read_text())
    assert "own case" in verify_erasure_list(listed, trust).rules[0]
    with pytest.raises(VerificationError):
        verify_erasure_list(listed.replace(b"own case", b"new case"), trust)
