"""The verifier's verdicts on inputs that an ordinary ledger seldom produces."""

from base64 import b64encode

import pytest

from stele.format.index_keys import equal
from stele.format.signed_write import Approvals
from stele.verify import KeyRange, ProofVerifier, RangeRequest, RangeVerifier
from stele.verify.approvals import RequiredSigners
from stele.verify.checkpoint import parse_checkpoint, parse_checkpoint_text
from stele.verify.errors import (
    BrokenChain,
    InvalidProof,
    Malformed,
    MalformedNote,
    OtherCosigners,
    TooFewCosigners,
    Unapproved,
)
from stele.verify.export import verify_export
from stele.verify.merkle import verify_inclusion
from stele.verify.note import VerifierKey
from stele.verify.policy import TrustPolicy
from stele.verify.receipt import verify_receipt
from tests.storage.apply.signing import rule, signers
from tests.verify.claims import encoded
from tests.verify.journal import KEY, LEDGER, START_US, VERIFIER, Journal, Write
from tests.verify.prover import Prover
from tests.verify.range_cases import ALL, with_postings
from tests.verify.range_prover import IndexedJournal, request_of
from tests.verify.test_verify_cosignatures import ED25519, ML_DSA


def test_a_block_may_have_the_time_of_its_predecessor_but_no_earlier_time():
    journal = Journal()
    journal.append([], at_us=START_US)
    verify_export(journal.export(), VERIFIER)
    journal.append([], at_us=START_US - 1)
    with pytest.raises(BrokenChain):
        verify_export(journal.export(), VERIFIER)


def test_the_size_of_a_checkpoint_has_63_bits():
    root = b64encode(bytes(32)).decode()
    assert parse_checkpoint_text(f"log\n{2**63 - 1}\n{root}\n").size == 2**63 - 1
    with pytest.raises(MalformedNote):
        parse_checkpoint_text(f"log\n{2**63}\n{root}\n")


def test_unknown_cosigners_are_distinguished_from_missing_cosigners():
    journal = Journal()
    policy = TrustPolicy.k_of_n(VERIFIER, [VerifierKey.parse(ML_DSA.verifier_key())], 1)
    unknown = ED25519.cosign(KEY.name, 1, journal.root(), 1)
    for line, kind in (("", TooFewCosigners), (unknown, OtherCosigners)):
        with pytest.raises(TooFewCosigners) as raised:
            parse_checkpoint(journal.checkpoint() + line, policy)
        assert raised.type is kind


@pytest.mark.parametrize(("name", "withheld"), [("boats", ()), ("cars", ("salt", "data"))])
def test_a_proof_must_show_the_catalogue_entry_of_its_table(name, withheld):
    journal = Journal()
    journal.append([Write("$tables@0", "cars", {"name": name, "state": "active"})])
    journal.seal()
    proof = Prover(journal).current("cars", "k")
    for member in withheld:
        del proof["table"]["revision"][member]
    with pytest.raises(Malformed):
        ProofVerifier(VERIFIER, LEDGER.hex()).current(proof, "cars", "k")


@pytest.mark.parametrize("created_seq", [9, 10], ids=["id sorts later", "id sorts earlier"])
def test_the_rules_of_a_new_table_do_not_apply_to_the_history_of_its_dropped_namesake(created_seq):
    made, verifier = IndexedJournal(), ProofVerifier(VERIFIER, LEDGER.hex())
    made.create("cars", None)
    made.put("cars", {"k": {}}), made.put("cars", {"k": {"n": 1}})
    table_id, prover = made.ids["cars"], made.seal().prover
    newest = verifier.current(prover.current("cars", "k"), "cars", "k").revision
    made.alter("cars", state="dropped")
    while made.journal.size < created_seq:
        made.journal.append([])
    made.create("cars", None)
    made.alter("cars", approvals=Approvals(1, (rule("put", 1, signers("ada")),)))
    prover = made.seal().prover
    page = prover.current("cars", "k") | {"document": {"older": prover._revisions(table_id, "k")[:1]}}
    assert [each.version for each in verifier.older(page, table_id, "k", newest)[1]] == [0]


def test_each_group_has_the_count_and_the_sum_of_its_rows():
    rows = [("ann", "0.07"), ("eve", "1.00"), ("eve", "-0.25"), ("eve", "3.00")]
    made = with_postings(
        {f"p{n}": {"account": who, "amount": amount} for n, (who, amount) in enumerate(rows)}
    )
    case = made.publish().case("", request_of(ALL))
    items = made.trees[case.table, case.index][1].items
    shown = [{"at": at, "key": each.key, "tag": each.tag.hex()} for at, each in enumerate(items)]
    index = ProofVerifier(VERIFIER, LEDGER.hex()).index(case.head, case.table, case.index)
    verifier = RangeVerifier(index, RangeRequest((KeyRange(),), group_fields=1))
    verifier.take(case.nodes[0] | {"hashes": "", "shown": shown})
    verifier.finish()
    assert verifier.groups == [{equal(["ann"]).low: (1, 7), equal(["eve"]).low: (3, 375)}]


def test_the_rules_of_a_table_apply_to_every_page_of_a_history():
    made, verifier = IndexedJournal(), ProofVerifier(VERIFIER, LEDGER.hex())
    made.create("cars", None)
    made.alter("cars", approvals=Approvals(made.journal.size, (rule("put", 1, signers("ada")),)))
    made.put("cars", {"k": {}}), made.put("cars", {"k": None})
    table_id, prover = made.ids["cars"], made.seal().prover
    proof = prover.current("cars", "k")
    deletion = verifier.current(proof, "cars", "k").revision
    page = proof | {"document": {"older": prover._revisions(table_id, "k")[:1]}}
    with pytest.raises(Unapproved):
        verifier.older(page, table_id, "k", deletion)


def test_the_receipt_of_a_block_needs_the_signatures_that_the_reader_requires():
    journal = Journal()
    seq = journal.append([Write(journal.create_table("cars"), "k", {})])
    prover = Prover(journal)
    receipt = encoded(prover.receipt("block", prover.block(seq), block=journal.blocks[seq]))
    verify_receipt(receipt, VERIFIER)
    with pytest.raises(Unapproved):
        verify_receipt(
            receipt, VERIFIER, signers=[RequiredSigners("cars", (signers("ada")[0].verifier_key(),))]
        )


def test_no_leaf_is_included_just_after_the_end_of_a_tree():
    leaf = bytes(32)
    verify_inclusion(leaf, 0, 1, [], leaf)
    with pytest.raises(InvalidProof):
        verify_inclusion(leaf, 1, 1, [], leaf)


def test_a_policy_requires_no_cosigner_by_default():
    policy = TrustPolicy.k_of_n(VERIFIER, [VerifierKey.parse(ED25519.verifier_key())])
    assert parse_checkpoint(Journal().checkpoint(), policy).size == 1
