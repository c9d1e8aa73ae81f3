"""Changes of tables that only a dishonest operator writes."""

from __future__ import annotations

import base64

import pytest

from stele.format.signed_write import Approvals
from stele.verify.errors import BrokenChain, VerificationError
from stele.verify.export import verify_export
from stele.verify.history import CATALOGUE
from stele.verify.policy import TrustPolicy
from stele.verify.proof import ProofVerifier, Proven
from tests.verify.journal import KEY, LEDGER, VERIFIER, Journal, Members, Write
from tests.verify.prover import Prover

ADA = KEY.verifier_key()
FORGED = [{"key": ADA, "signature": base64.b64encode(bytes(64)).decode()}]
NEW: Members = {"name": "t", "indexes": [], "state": "active"}
SAME: Members = NEW | {"created_seq": 1}
DROPPED: Members = SAME | {"state": "dropped"}
HOLD: Members = {"id": 2, "by": "ada", "reason": "case 17"}
HELD: Members = {"holds": [HOLD]}
RULES: Members = {
    "approvals": {"since": 2, "rules": [{"operation": "erase", "required": 1, "approvers": [ADA]}]}
}
FORMER: Members = {"holds": [HOLD | {"id": 4, "table_id": "t@1"}]}


def changed(*entries: Members) -> Journal:
    """A journal in which block 1 creates table t, and the next blocks have these entries of it."""
    journal = Journal()
    for entry in (NEW, *entries):
        journal.append([Write(CATALOGUE, "t", entry)])
    return journal


@pytest.mark.parametrize(
    ("entries", "fault"),
    [
        ([SAME | RULES, NEW], "without being dropped"),
        ([SAME | RULES, NEW | {"approvals": {"since": 3, "signed": {"signatures": FORGED}}}], "a new table"),
        ([SAME | HELD, NEW | HELD], "a new table"),
        ([SAME | RULES, SAME | {"created_seq": 2}], "id in its next entry"),
        ([SAME | RULES, NEW | {"state": "dropped"}], "id in its next entry"),
        ([SAME | RULES, DROPPED | RULES], "dropped with its approval rules"),
        ([SAME | RULES, DROPPED], "state, approval rules"),
        ([SAME | HELD, DROPPED | HELD], "dropped with its holds"),
        ([DROPPED, DROPPED | {"holds": [HOLD | {"id": 3}]}, NEW], "dropped table 't' has holds"),
        (
            [DROPPED, NEW, NEW | FORMER | {"created_seq": 3}, DROPPED | FORMER | {"created_seq": 3}, NEW],
            "the same holds",
        ),
        ([DROPPED, NEW, NEW | FORMER | {"created_seq": 3}, NEW | FORMER | {"created_seq": 1}], "id in its"),
        ([SAME | HELD, SAME | {"retention": {"keep_days": 1}}], "retention, hold 2"),
        ([SAME | {"approvals": RULES["approvals"] | {"signed": {"signatures": FORGED}}}], "signature"),
        ([SAME | {"released_by": FORGED}], "signatures of a release"),
        ([SAME | {"holds": [HOLD | {"id": 1}]}], "number of its block"),
        ([SAME | {"holds": [HOLD | {"table_id": "t@1"}]}], "not a former table"),
        ([SAME | {"holds": [HOLD | {"table_id": "t@0"}]}], "not a former table"),
        ([SAME | RULES, SAME | RULES | {"retention": {"keep_days": 0, "erase_after_days": 1}}], "sooner"),
        ([DROPPED, SAME], "undropped_seq"),
    ],
)
def test_an_entry_must_follow_from_the_one_before(entries: list[Members], fault: str) -> None:
    verify_export(changed(*entries[:-1]).export(), VERIFIER)
    with pytest.raises(VerificationError, match=fault):
        verify_export(changed(*entries).export(), VERIFIER)


def test_holds_on_a_former_table_pass_to_each_new_one() -> None:
    third = NEW | FORMER | {"created_seq": 3}
    journal = changed(DROPPED, NEW, third, third | {"state": "dropped"}, NEW | FORMER)
    for first in range(journal.size):
        verify_export(journal.export(first), None)
    journal.erase("t@1", "ada", 0)
    with pytest.raises(VerificationError, match="on hold 4"):
        verify_export(journal.export(), VERIFIER)


@pytest.mark.parametrize(
    ("entries", "table"), [([SAME | RULES], "t@2"), ([DROPPED], "t@1"), ([DROPPED, NEW], "t@1")]
)
def test_only_the_table_that_has_the_name_is_written(entries: list[Members], table: str) -> None:
    journal = changed(*entries)
    journal.append([Write(table, "ada", {})])
    with pytest.raises(VerificationError, match="dropped or was never created"):
        verify_export(journal.export(), VERIFIER)


def test_an_erasure_names_a_table_that_was_created() -> None:
    journal = changed(SAME | HELD)
    journal.erase("t@2", "ada", 0)
    with pytest.raises(VerificationError, match="created by no block"):
        verify_export(journal.export(), VERIFIER)


def test_the_first_entry_of_a_name_creates_a_table_even_if_versions_are_not_tracked() -> None:
    journal = changed()
    journal.append([Write(CATALOGUE, "u", SAME | {"name": "u"}, version=1, prev_seq=1)])
    verify_export(journal.export(2), None, history=False)
    with pytest.raises(BrokenChain, match="u@1 was created by no block"):
        verify_export(journal.export(), VERIFIER, history=False)


def test_a_change_of_a_table_has_a_block_of_its_own() -> None:
    journal = changed()
    journal.append([Write(CATALOGUE, "t", DROPPED), Write(CATALOGUE, "t", NEW)])
    with pytest.raises(VerificationError, match="only revision"):
        verify_export(journal.export(), VERIFIER)


def test_a_proved_entry_is_checked_as_far_as_it_can_be_alone() -> None:
    def proved(entry: Members) -> Proven:
        journal = changed(entry | {"approvals": {"since": 2, "signed": {"signatures": FORGED}}})
        journal.seal()
        verifier = ProofVerifier(TrustPolicy.k_of_n(VERIFIER, (), 0), LEDGER.hex())
        return verifier.current(Prover(journal).current("t", "ada"), "t", "ada")

    assert proved(SAME).approvals == Approvals(2)
    with pytest.raises(VerificationError, match="a new table"):
        proved(NEW)
