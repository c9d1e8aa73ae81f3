"""The verifier of range proofs, against a prover that shares no tree with it."""

import random

import pytest

from stele.verify import KeyRange, ProofVerifier, RangeRequest, RangeVerifier, VerificationError
from stele.verify.approvals import RequiredSigners
from stele.verify.errors import Unapproved
from tests.storage.apply.signing import signers
from tests.verify.journal import LEDGER, VERIFIER
from tests.verify.range_cases import ALL, bank, forged, good, mutated, placed, verdict, with_postings
from tests.verify.range_prover import is_within, request_of


def accepted(cases):
    names = []
    for case in cases:
        try:
            verdict(case)
        except VerificationError:
            continue
        names.append(case.name)
    return names


def test_good_proofs_are_accepted():
    found = {case.name: (verdict(case), len(case.nodes)) for case in good()}
    assert found["empty tree"] == ({"rows": [], "totals": [[0, "0"]] * 2, "erased": 0}, 0)
    assert found["total: all"][0]["erased"] == 2
    assert len(found["deep"][0]["rows"]) == 33
    assert found["deep"][1] > 470


def test_forged_proofs_are_refused():
    assert accepted(forged()) == []


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(n, marks=pytest.mark.slow) for n in range(2, 60))])
def test_a_change_of_any_member_is_refused(seed):
    cases = list(mutated(seed))
    assert len(cases) > 200
    assert accepted(cases) == []


@pytest.mark.system
def test_rows_and_totals_equal_a_scan_or_the_proof_is_refused():
    draw, items = random.Random(3), bank().trees["postings", "by_account"][1].items

    def bound():
        return bytes.fromhex(draw.choice(items).key)[: draw.randrange(24)] + draw.randbytes(draw.randrange(2))

    for _ in range(150):
        low, high = sorted([bound(), bound()], reverse=draw.random() < 0.1)
        how = {"rows": draw.random() < 0.3, "descending": draw.random() < 0.5}
        case = bank().case("", request_of((low, high), **how))
        inside = [each for each in items if is_within(each.key, case.request["ranges"][0])]
        rows = [[each.document["leaf"]["key"], each.document["data"]] for each in inside if how["rows"]]
        found = verdict(case)
        assert found["totals"] == [[len(inside), str(sum(each.amount for each in inside))]]
        assert found["rows"] == (rows[::-1] if how["descending"] else rows)
        other = bank().case("", request_of((low, bound()), **how))._replace(request=case.request)
        assert other.nodes == case.nodes or not accepted([other])


def test_a_refused_node_ends_the_proof():
    case = bank().case("", request_of(ALL))
    index = ProofVerifier(VERIFIER, LEDGER.hex()).index(case.head, case.table, case.index)
    verifier = RangeVerifier(index, RangeRequest((KeyRange(),)))
    for node in (case.nodes[0] | {"sums": ["1", "2"]}, case.nodes[0]):
        with pytest.raises(VerificationError):
            verifier.take(node)
    with pytest.raises(VerificationError):
        verifier.finish()


def test_a_server_cannot_change_the_type_of_a_number():
    case = with_postings({"p": {"amount": "1.00", "n": 7}}).publish().case("", request_of(ALL, rows=True))
    case.nodes[0]["shown"][0]["data"]["n"] = 7.0
    assert type(verdict(case)["rows"][0][1]["n"]) is int


def test_a_reader_who_demands_signatures_gets_only_rows_that_are_proved_to_be_older():
    made, keys = with_postings().publish(), (signers("ada")[0].verifier_key(),)
    case = placed(made, "")
    seq = case.nodes[0]["shown"][0]["place"]["header"]["seq"]
    assert len(verdict(case, [RequiredSigners("postings", keys, since_seq=seq + 1)])["rows"]) == 4
    newest, unplaced = made.prover.size - 1, made.case("", case.request)
    assert verdict(unplaced, [RequiredSigners("postings", keys, since_seq=newest + 1)])["rows"]
    for refused, since_seq in (
        (unplaced, newest),
        (case, seq),
        (unplaced, seq + 1),
        (made.case("", request_of(ALL)), seq + 1),
    ):
        with pytest.raises(Unapproved):
            verdict(refused, [RequiredSigners("Postings", keys, since_seq=since_seq)])
