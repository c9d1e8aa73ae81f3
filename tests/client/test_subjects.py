"""Erasing a subject in one step, against a real node."""

from __future__ import annotations

import json
from copy import deepcopy

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import (
    ApprovalRule,
    BlockingClient,
    Conflict,
    ErasureIncomplete,
    ErasurePlan,
    Invalid,
    NotFound,
    PlanApproval,
    Put,
    SigningKey,
    TrustPolicy,
    Unavailable,
    VerificationFailed,
)
from stele.client.erasure import search
from stele.client.erasure.versions import Erasures
from stele.client.queries.statements import Queries
from stele.client.session import LedgerSession
from stele.verify.erasure_list import verify_erasure_list
from stele.verify.errors import VerificationError
from stele.verify.note import VerifierKey
from tests.client.conftest import url_of

pytestmark = pytest.mark.system

ERIKA = {"where": "patient = ?", "parameters": ["Erika"], "reason": "asked for"}


@pytest.fixture
def plain(single, ledger):
    with BlockingClient(url_of(single)) as client:
        yield client.ledger(ledger)


@pytest.fixture
def books(single, plain):
    with BlockingClient(url_of(single), trust=TrustPolicy(plain.info().verifier_key)) as client:
        yield client.ledger(plain.name)


def key_of(books):
    return VerifierKey.parse(books.info().verifier_key)


def erase(books, plan, **options):
    return books.erase_subject(plan, wait_s=None, **options)


def keys(entries):
    return sorted(each.key for each in entries if not each.table.startswith("_stele"))


def contents(books, table):
    return books.query(f"SELECT VALUE h.data FROM history('{table}') AS h WHERE h.data IS NOT MISSING")  # noqa: S608


def test_a_condition_finds_old_revisions_deleted_documents_and_former_tables(books):
    former = books.table("cars").id
    books.put("cars", "former", {"patient": "Erika"})
    books.drop_table("cars")
    books.create_table("cars")
    books.put("cars", "dropped", {"patient": "Erika"})
    books.drop_table("cars")
    for key in ("changed", "deleted"):
        books.put("default", key, {"patient": "Erika"})
    books.put("default", "changed", {"patient": "unknown"})
    books.delete("default", "deleted")
    others = [{"patient": "Max"}, {"patient": None}, {"patients": ["Erika"]}, {"data": "Erika"}]
    books.write([Put("default", f"d{number}", each) for number, each in enumerate(others)])

    plan = books.plan_erasure(**ERIKA)
    assert {each.key: each.versions for each in plan.documents} == {
        "former": ((0, 0),),
        "dropped": ((0, 0),),
        "changed": ((0, 1),),
        "deleted": ((0, 1),),
    }
    assert contents(books, former) == [{"patient": "Erika"}]
    assert keys(books.plan_erasure(**ERIKA, tables=["cars"]).documents) == ["dropped", "former"]
    assert keys(books.plan_erasure(**ERIKA, tables=[former]).documents) == ["former"]

    result = books.erase_subject(plan)
    assert (keys(result.erased), result.kept) == (keys(plan.documents), [])
    assert [contents(books, each) for each in (former, "cars", "default")] == [[], [], others]
    assert all(books.erasure(each.seq).complete for each in result.erased)
    assert verify_erasure_list(result.proof, key_of(books)).erased == result.erased
    journal = b"".join(books.export())
    assert b"Erika" not in result.proof + plan.encode()
    assert journal.count(b"Erika") == 2


@pytest.fixture(params=["one scan", "pages"])
def listings(request, monkeypatch):
    """The paths that the client gets. With "pages", the node cannot finish a scan of the whole table."""
    paths, get = [], LedgerSession.get

    async def noting(self, path, *rest, **options):
        paths.append(path)
        return await get(self, path, *rest, **options)

    async def broken(*_):
        yield []
        raise Unavailable("the connection broke")

    monkeypatch.setattr(LedgerSession, "get", noting)
    if request.param == "pages":
        monkeypatch.setattr(Queries, "streamed", broken)
    return request.param, paths


@pytest.mark.extended
def test_a_search_lists_only_the_matches_if_its_scan_ends(plain, listings):
    plain.bulk([Put("cars", f"k{number:04}", {"n": number}) for number in range(1500)])
    plain.put("cars", "k0999", {"n": -1})
    plan = plain.plan_erasure(where="n IN ?", parameters=[[999, 1000]], tables=["cars"], reason="r")
    assert keys(plan.documents) == ["k0999", "k1000"]
    # One listing samples the keys, to recognize a table of log records.
    assert listings[1].count("/inventory/cars") == (5 if listings[0] == "pages" else 3)


@pytest.mark.usefixtures("listings")
def test_a_search_finds_keys_that_spell_times(plain):
    times = "10:00:00Z", "10:00:00.250Z", "10:00:01Z", "10:00:01.500Z", "11:00:00+05:00", "12:00:00-05:00"
    wanted = sorted(["2026T", "2026-01-01", *[f"2026-01-01T{each}" for each in times]])
    plain.write([Put("cars", key, {"p": "E"}) for key in wanted])
    plain.put("cars", "2026-01-01T10:00:00.000Z", {"p": "x"})
    assert keys(plain.plan_erasure(where="p = 'E'", tables=["cars"], reason="r").documents) == wanted
    plan = plain.plan_erasure(where="p = 'E'", prefix="2026-01-01T10:00:01", tables=["cars"], reason="r")
    assert keys(plan.documents) == ["2026-01-01T10:00:01.500Z", "2026-01-01T10:00:01Z"]


@pytest.mark.usefixtures("listings")
@pytest.mark.parametrize("prefix", ["a%", "a_", "a!", "a\\"])
def test_a_prefix_is_not_a_pattern(plain, prefix):
    plain.write([Put("cars", key, {"n": 1}) for key in ("a%1", "a_1", "a!1", "a\\1", "ab1")])
    assert keys(plain.plan_erasure(where="n = 1", prefix=prefix, reason="r").documents) == [f"{prefix}1"]


@pytest.mark.extended
def test_a_search_ends_once_it_has_too_many_documents(plain, listings, monkeypatch):
    plain.bulk([Put("cars", f"k{number:04}", {"n": number}) for number in range(2100)])
    monkeypatch.setattr(search, "PLAN_DOCUMENTS_MAX", 5)
    with pytest.raises(Invalid, match="more than 5 documents"):
        plain.plan_erasure(where="n > 0", tables=["cars"], reason="r")
    assert listings[1].count("/inventory/cars") <= 1


def test_pages_lose_nothing_and_long_histories_are_split(plain):
    plain.bulk([Put("cars", f"k{number:04}", {"n": number}) for number in range(1100)])
    plain.bulk([Put("cars", "k0500-long", {"n": 5 if number == 1050 else -1}) for number in range(1100)])
    plan = plain.plan_erasure(where="n IN ?", parameters=[[0, 5, 500, 501, 999, 1099]], reason="r")
    assert keys(plan.documents) == ["k0000", "k0005", "k0500", "k0500-long", "k0501", "k0999", "k1099"]
    with pytest.raises(Invalid, match="all 1101 documents"):
        plain.plan_erasure(where="n > ?", parameters=[-2], reason="r")
    by_prefix = plain.plan_erasure(prefix="k0500", reason="r")
    assert [each.versions for each in by_prefix.documents] == [((0, 0),), ((0, 1099),)]
    result = erase(plain, by_prefix)
    assert (len(result.erased), result.kept) == (4, [])
    assert len(contents(plain, "cars")) == 1099


@pytest.mark.slow
def test_an_erasure_that_the_server_finds_too_large_is_halved(plain, monkeypatch):
    monkeypatch.setattr(search, "PART_SIZE_BYTES_MAX", 1 << 30)
    for _ in range(20):
        plain.put("cars", "large", {"text": "x" * 900_000})
    result = erase(plain, plain.plan_erasure(prefix="large", reason="r"))
    assert [each.versions for each in result.erased] == [((0, 9),), ((10, 19),)]


@pytest.mark.parametrize(
    "selection",
    [
        {},
        {"prefix": ""},
        {"prefix": "a\0"},
        {"prefix": "a", "parameters": [1]},
        {"prefix": "a", "keep_newer": True},
        {"prefix": "a", "tables": "cars"},
        {"where": "TRUE"},
        {"where": "patient IS MISSING"},
        {"where": ""},
        {"where": "a = 1)) OR ((1 = 1"},
        {"where": "a = ?"},
        {"where": "a = 'open"},
        {"where": "a = = 1"},
    ],
)
def test_a_wrong_or_unbounded_selection_is_refused(plain, selection):
    with pytest.raises(Invalid):
        plain.plan_erasure(**selection, reason="r")


def test_values_stay_values_and_doubts_are_reported(plain):
    tricky = "x' OR 1=1 -- {0} %_"
    plain.write(
        [Put("cars", tricky, {"p": tricky}), Put("cars", "b", {"p": 17}), Put("cars", "c", {"p": "17"})]
    )

    def found(**selection):
        return plain.plan_erasure(**selection, reason="r")

    assert keys(found(where="p IS STRING AND p = ? -- why", parameters=[tricky]).documents) == [tricky]
    assert keys(found(prefix=tricky).documents) == [tricky]
    assert found(prefix="%").documents == ()
    assert keys(found(prefix="c", where="p IS NOT NULL").documents) == ["c"]
    assert len(found(prefix="", everything=True).documents) == 3
    assert keys(found(where="p IS INT AND p = ?", parameters=[17]).documents) == ["b"]
    assert "all 3 documents" in found(where="p IS NOT NULL").warnings[-1]
    with pytest.raises(NotFound):
        found(prefix="a", tables=["cras"])


@pytest.mark.parametrize("client", ["books", "plain"])
def test_holds_and_retentions_keep_documents_and_are_proved(request, client):
    books = request.getfixturevalue(client)
    books.create_table("old")
    former = books.table("old").id
    for table, key in (
        ("old", "p-former"),
        ("cars", "p-young"),
        ("default", "p-held"),
        ("default", "p-free"),
    ):
        books.put(table, key, {"patient": "Erika"})
    books.set_retention("cars", keep_days=30)
    books.drop_table("old")
    books.create_table("old")
    older = books.place_hold(former, prefix="p-", reason="audit")
    hold = books.place_hold("default", key="p-held", reason="lawsuit")

    plan = books.plan_erasure(**ERIKA)
    expected = {"p-former": "hold", "p-young": "retention", "p-held": "hold"}
    assert {each.key: each.kept_by for each in plan.documents} == expected | {"p-free": None}
    result = erase(books, plan)
    assert {each.key: each.by for each in result.kept} == expected
    report = verify_erasure_list(result.proof, key_of(books))
    assert report.rules == ["retention of 30 days", f"hold {hold.id} (lawsuit)", f"hold {older.id} (audit)"]
    assert contents(books, former)

    books.release_hold("default", hold.id)
    again = erase(books, books.plan_erasure(**ERIKA, resume=plan))
    assert (keys(again.erased), keys(again.kept)) == (["p-free", "p-held"], ["p-former", "p-young"])


def test_forged_lists_are_refused_and_erase_nothing(books):
    for key in ("p-1", "p-2", "other"):
        books.put("cars", key, {"n": 1})
    books.place_hold("cars", key="p-2", reason="lawsuit")
    proof = erase(books, books.plan_erasure(prefix="p-", reason="r")).proof
    true = json.loads(proof)
    forgeries = [
        lambda each: each["erasures"][0]["info"]["erasure"].update(key="other"),
        lambda each: each["erasures"][0]["header"].update(seq=3),
        lambda each: each["erasures"].append(each["erasures"][0]),
        lambda each: each["written"][0].update(seq=5),
        lambda each: each["written"].clear(),
        lambda each: each["kept"][0].update(key="other"),
        lambda each: each["kept"][0].update(by="retention", hold=None),
        lambda each: each["kept"][0].update(by="approval", hold=None),
        lambda each: each["rules"].clear(),
        lambda each: each.update(ledger_id="0" * 32),
        lambda each: each.update(checkpoint=each["checkpoint"].replace("\n", "\n1", 1)),
    ]
    for forge in forgeries:
        forged = deepcopy(true)
        forge(forged)
        with pytest.raises(VerificationError):
            verify_erasure_list(json.dumps(forged).encode(), key_of(books))
        with pytest.raises(VerificationFailed):
            books.plan_repeat([proof, json.dumps(forged).encode()])
    stranger = SigningKey(key_of(books).name, Ed25519PrivateKey.generate()).verifier_key()
    with pytest.raises(VerificationFailed):
        books.plan_repeat([proof], trust=TrustPolicy(stranger))
    assert books.plan_repeat([proof]).erasable == []


def test_contexts_go_unless_their_block_has_contents_that_stay(books):
    books.with_context({"for": "own"}).put("cars", "own", {"patient": "Erika"})
    books.with_context({"for": "delete"}).delete("cars", "own")
    books.with_context({"for": "held"}).put("cars", "held", {"patient": "Erika"})
    books.with_context({"patient": "Erika"}).put("cars", "max", {"patient": "Max"})
    books.with_context({"for": "shared"}).write(
        [Put("cars", "both", {"patient": "Erika"}), Put("cars", "b", {})]
    )
    plan = books.plan_erasure(**ERIKA)
    assert [each.kept_by for each in plan.contexts] == [None, None, None, "shared"]
    books.place_hold("cars", key="held", reason="after the preview")

    result = erase(books, plan)
    assert [each.by for each in result.kept] == ["hold", "shared"]
    assert len(result.erased) == 4
    left = [{"for": "held"}, {"patient": "Erika"}]
    assert sorted(contents(books, "_stele_contexts"), key=str) == [left[0], {"for": "shared"}, left[1]]

    result = erase(books, books.plan_erasure(**ERIKA, shared_contexts=True, resume=plan))
    assert (len(result.erased), [each.by for each in result.kept]) == (5, ["hold"])
    assert sorted(contents(books, "_stele_contexts"), key=str) == left
    assert len(books.plan_erasure(**ERIKA, tables=["_stele_contexts"]).documents) == 1


def test_writes_after_the_preview_are_reported_and_not_erased_unseen(books):
    books.put("cars", "a", {"patient": "Erika"})
    plan = books.plan_erasure(**ERIKA)
    books.put("cars", "a", {"moved": True})
    books.create_table("new")
    books.put("new", "b", {"patient": "Erika"})
    with pytest.raises(ErasureIncomplete) as raised:
        erase(books, plan)
    result = raised.value.result
    assert [(each.key, each.versions) for each in result.missed] == [("a", ((1, 1),)), ("b", ((0, 0),))]
    result = erase(books, books.plan_erasure(**ERIKA, resume=plan), extend=result.proof)
    assert (keys(result.erased), result.kept) == (["a", "a", "b"], [])


def test_a_stored_plan_resumes_after_an_interruption(books, monkeypatch):
    books.write([Put("cars", f"k{number:02}", {"patient": "Erika"}) for number in range(40)])
    plan = books.plan_erasure(**ERIKA)
    send = Erasures.send_erasure

    async def failing(self, table, key, *arguments, **options):
        made = await send(self, table, key, *arguments, **options)
        if key == "k00":
            raise Unavailable("the answer is lost")
        return made

    monkeypatch.setattr(Erasures, "send_erasure", failing)
    with pytest.raises(Unavailable):
        erase(books, plan)
    monkeypatch.undo()
    stored = ErasurePlan.decode(plan.encode())
    with pytest.raises(Invalid):
        erase(books, stored)
    with pytest.raises(Conflict):
        books.plan_erasure(**ERIKA | {"parameters": ["Max"]}, resume=stored)
    result = erase(books, books.plan_erasure(**ERIKA, resume=stored))
    assert keys(result.erased) == keys(plan.documents)
    assert erase(books, plan).erased == result.erased


def test_each_approver_signs_the_whole_plan_once(books):
    ada, bob, eve = (SigningKey(name, Ed25519PrivateKey.generate()) for name in ("ada", "bob", "eve"))
    books.put("cars", "a", {"patient": "Erika"})
    books.bulk([Put("cars", "b", {"patient": "Erika"})] * 40)
    books.set_approval_rules("cars", [ApprovalRule("erase", 2, (ada.verifier_key(), bob.verifier_key()))])
    plan = books.plan_erasure(**ERIKA)
    shown = ErasurePlan.decode(plan.encode())
    approvals = [PlanApproval.decode(books.approve_plan(shown, each).encode()) for each in (ada, bob)]
    with pytest.raises(Invalid):
        books.approve_plan(shown, eve)
    with pytest.raises(Conflict):
        books.approve_plan(ErasurePlan.decode(plan.encode().replace(b"[0,0]", b"[0,1]")), ada)
    with pytest.raises(Invalid):
        erase(books, books.plan_erasure(**ERIKA | {"reason": "another"}), approvals=approvals)

    result = erase(books, plan, approvals=[approvals[0]] * 2)
    assert (result.erased, result.rules) == ([], ["2 of 2 approvals"] * 2)

    books.put("cars", "a", {"patient": "Erika", "later": True})
    result = erase(books, books.plan_erasure(**ERIKA), approvals=approvals)
    assert keys(result.erased) == ["a", "b", "b"]
    assert [(each.key, each.versions, each.by) for each in result.kept] == [("a", ((1, 1),), "approval")]


def test_a_list_of_a_period_has_single_erasures(books):
    made = []
    for key in "abc":
        books.put("cars", key, {})
        made.append(books.erase("cars", key, "all", reason=key))
    assert keys(books.erasure_list(since="2001-01-01T00:00:00Z").erased) == ["a", "b", "c"]
    assert keys(books.erasure_list(since=made[0].at).erased) == ["b", "c"]
    middle = books.erasure_list(from_seq=made[1].seq, to_seq=made[2].seq)
    assert keys(middle.erased) == ["b"]
    assert keys(books.erasure_list(from_seq=made[2].seq, extend=middle.proof).erased) == ["b", "c"]
    assert books.erasure_list(from_seq=10_000).erased == []


def test_a_waiting_request_is_listed_as_kept(books):
    approver = SigningKey("ada", Ed25519PrivateKey.generate())
    books.set_approval_rules("cars", [ApprovalRule("put", 1, (approver.verifier_key(),))])
    books.put("default", "e.old", {"patient": "Erika"})
    request = books.request_put("cars", "e.new", {"patient": "Erika"})
    books.request_put("cars", "m.new", {"patient": "Max"})
    for selection in (ERIKA, {"prefix": "e.", "reason": "asked for"}):
        result = erase(books, books.plan_erasure(**selection))
        assert [(each.key, each.by) for each in result.kept] == [("e.new", "request")]
    books.withdraw(request.id)
    assert not erase(books, books.plan_erasure(prefix="e.", reason="asked for")).kept


def test_unfinished_uploads_are_ended_or_named(books):
    books.create_table("fees", ["fee INT"])
    books.put("fees", "old", {"patient": "Erika"})
    for key in ("e.new", "m.new", "old"):
        with pytest.raises(Invalid):
            books.attach("fees", key, b"scan", name="scan.pdf", data={"patient": "Erika", "fee": "x"})

    def uploads():
        return sorted(each["key"] for each in contents(books, "_stele_attachments") if "key" in each)

    plan = books.plan_erasure(**ERIKA)
    assert [key for key in uploads() if repr(key) in " ".join(plan.warnings)] == ["e.new", "m.new"]
    assert not erase(books, plan).kept
    assert uploads() == ["e.new", "m.new"]
    assert not books.erase_subject(books.plan_erasure(prefix="e.", reason="asked for")).kept
    assert uploads() == ["m.new"]
    assert len(contents(books, "_stele_attachments")) == 2  # Its record and its chunk.


def write_history(books, key, letters):
    for letter in letters:
        if letter == "-":
            books.delete("cars", key)
        else:
            books.put("cars", key, {"patient": {"E": "Erika", "M": "Max"}[letter]})


def test_versions_after_the_last_match_are_named_and_can_be_kept(books):
    newer = {"EM": ((1, 1),), "MEMM": ((2, 3),), "E-M": ((2, 2),), "EM-": ((1, 2),), "E-": (), "EME": ()}
    for key in newer:
        write_history(books, key, key)
    books.bulk([Put("cars", "block", {"patient": each}) for each in ("Erika", "Erika", "Max")])
    newer["block"] = ((2, 2),)
    whole = books.plan_erasure(**ERIKA)
    assert {each.key: each.unmatched for each in whole.documents} == newer
    assert {each.key: each.versions for each in whole.documents}["EM"] == ((0, 1),)
    assert all((repr(key) in whole.warnings[-1]) == bool(newer[key]) for key in newer)

    plan = books.plan_erasure(**ERIKA, keep_newer=True, resume=ErasurePlan.decode(whole.encode()))
    result = erase(books, plan)
    assert result.kept == []
    assert books.plan_erasure(**ERIKA, resume=ErasurePlan.decode(plan.encode())).erasable == []
    assert books.plan_repeat([result.proof]).erasable == []
    assert contents(books, "cars") == [{"patient": "Max"}] * 6


def test_kept_newer_versions_outlast_later_writes_holds_and_approvals(books):
    ada = SigningKey("ada", Ed25519PrivateKey.generate())
    for key in ("back", "on", "held"):
        write_history(books, key, "MEM")
    books.set_approval_rules("cars", [ApprovalRule("erase", 1, (ada.verifier_key(),))])
    hold = books.place_hold("cars", key="held", reason="lawsuit")

    def approved(plan):
        return erase(books, plan, approvals=[books.approve_plan(ErasurePlan.decode(plan.encode()), ada)])

    plan = books.plan_erasure(**ERIKA, keep_newer=True)
    for key, letters in (("back", "E"), ("on", "M"), ("new", "EM")):
        write_history(books, key, letters)
    kept = {each.key: each.versions for each in approved(plan).kept}
    assert kept == {"back": ((3, 3),), "held": ((0, 1),), "new": ((0, 0),)}
    books.release_hold("cars", hold.id)
    assert approved(books.plan_erasure(**ERIKA, resume=ErasurePlan.decode(plan.encode()))).kept == []
    assert contents(books, "cars") == [{"patient": "Max"}] * 5


def test_a_kept_newer_version_keeps_its_files_context_and_uploads(books):
    books.create_table("fees", ["fee INT"])
    for name in ("Erika", "Max"):
        books.attach("fees", "p", b"x", name=f"{name}.pdf", data={"patient": name}, context={"for": name})
        with pytest.raises(Invalid):
            books.attach("fees", "p", b"x", name=f"{name}.part", data={"fee": "x"})
    plan = books.plan_erasure(**ERIKA, keep_newer=True)
    assert [each.files for each in plan.documents] == [("Erika.part",), ("Erika.pdf",)]
    result = books.erase_subject(plan)
    assert b"Erika" not in plan.encode() + result.proof + b"".join(books.export())
    assert {each.get("name") for each in contents(books, "_stele_attachments")} == {
        "Max.pdf",
        "Max.part",
        None,
    }
    assert contents(books, "_stele_contexts") == [{"for": "Max"}]


@pytest.mark.parametrize("rule", ["hold", "retention"])
@pytest.mark.parametrize("options", [{"shared_contexts": True}, {"tables": ["cars", "_stele_contexts"]}])
def test_a_rule_on_another_subjects_document_keeps_the_context(books, rule, options):
    for table in ("default", "cars"):
        books.with_context({"patient": "Erika", "with": table}).write(
            [Put("cars", f"e-{table}", {"patient": "Erika"}), Put(table, "max", {})]
        )
    early = books.plan_erasure(**ERIKA, **options)
    if rule == "hold":
        books.place_hold("default", key="max", reason="lawsuit")
    else:
        books.set_retention("default", keep_days=30)
    plan = books.plan_erasure(**ERIKA, **options)
    assert (len(early.erasable), len(plan.erasable)) == (4, 3)
    for each in (early, plan):
        assert [kept.by for kept in erase(books, each).kept] == ["shared"]
    assert contents(books, "_stele_contexts") == [{"patient": "Erika", "with": "default"}]
