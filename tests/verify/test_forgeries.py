"""Each forgery is refused by the one check that it breaks."""

import json
import re
import runpy
from base64 import b64decode, b64encode
from dataclasses import replace
from functools import cache

import msgspec
import pytest

from stele.verify import ProofVerifier, VerificationError, answer_rows, verify_receipt
from stele.verify.answer import TableRead, verify_answer
from stele.verify.entry import Moment
from stele.verify.errors import InvalidPolicy, InvalidProof, InvalidSignature, Malformed, Mismatch
from stele.verify.note import VerifierKey
from stele.verify.policy import TrustPolicy
from stele.verify.receipt import verify_proofs
from tests.typescript.vectors.answers import RESULT
from tests.typescript.vectors.builders import sealed, written
from tests.typescript.vectors.forgeries import EVERYTHING, cosigned, forgeries, indexed, statement
from tests.typescript.vectors.judge import CHECKS
from tests.typescript.vectors.trust import TWO
from tests.vectors.test_vectors_receipts import EXAMPLE
from tests.verify.claims import ALL, encoded
from tests.verify.journal import LEDGER
from tests.verify.range_prover import request_of
from tests.verify.test_verify_cosignatures import ML_DSA

BEYOND_THE_EXAMPLE = {"a demand on an origin", "a timestamp with another tag"}
"""The example takes no demands, and ignores timestamps."""


@cache
def cases():
    return [*forgeries()]


def test_each_forgery_fails_its_check():
    wrong = {}
    for vector, error, words in cases():
        try:
            CHECKS[vector.check](**vector.inputs)
            wrong[vector.name] = "accepted"
        except VerificationError as found:
            if not (isinstance(found, error) and re.search(words, found.args[0])):
                wrong[vector.name] = repr(found)
    assert not wrong, json.dumps(wrong, indent=1)


def test_the_example_accepts_no_forgery(tmp_path):
    example, receipt, policy = runpy.run_path(str(EXAMPLE))["main"], tmp_path / "receipt", tmp_path / "policy"
    accepted = []
    for (name, _, check, inputs), _, _ in cases():
        if check in ("receipt", "answer") and name.removeprefix("forged: ") not in BEYOND_THE_EXAMPLE:
            receipt.write_text(inputs["text"], encoding="utf-8")
            policy.write_text(inputs["policy"], encoding="utf-8")
            if example([str(receipt), "--policy", str(policy)]) == 0:
                accepted.append(name)
    assert accepted == []


def test_verify_receipt_does_not_pass_rows_that_it_has_not_checked():
    lie = statement(indexed(), "SELECT COUNT(*) AS n FROM postings", [{"n": 99}], request_of(EVERYTHING))
    assert verify_proofs(encoded(lie), ALL).ranges
    for text in (encoded(lie), cosigned().encode()):
        with pytest.raises(Malformed, match="verify_query_receipt"):
            verify_receipt(text, ALL)


def test_the_parts_of_a_statement_share_one_checkpoint():
    made = indexed()
    earlier = statement(made, "", [], request_of(EVERYTHING))
    later = statement(made.seal(), "", [], request_of(EVERYTHING), request_of(EVERYTHING))
    assert len(verify_proofs(encoded(later), ALL).ranges) == 2
    later["proof"]["parts"][1:] = earlier["proof"]["parts"]
    with pytest.raises(Mismatch, match="different checkpoints"):
        verify_proofs(encoded(later), ALL)


def test_the_size_of_an_answer_is_limited(monkeypatch):
    text, policy = cosigned().encode(), TrustPolicy.parse(TWO)
    monkeypatch.setattr(answer_rows, "ANSWER_RECEIPT_SIZE_BYTES_MAX", len(text))
    verify_answer(text, policy)
    with pytest.raises(Malformed, match="bytes of a receipt"):
        verify_answer(text + b" ", policy)


def test_a_policy_has_no_lone_surrogate():
    with pytest.raises(InvalidPolicy, match="UTF-8"):
        TrustPolicy.parse(f"# \ud800\n{TWO}")


@pytest.mark.parametrize(("origin", "size"), [("log", "07"), ("log", 2**64), ("o" * 256, 7)])
def test_an_ml_dsa_cosignature_covers_only_a_checkpoint(origin, size):
    key, root = VerifierKey.parse(ML_DSA.verifier_key()), b64encode(bytes(32)).decode()
    signature = b64decode(ML_DSA.cosign("log", 7, bytes(32), 1).split()[-1])[4:]
    assert key.verify(f"log\n7\n{root}\n", signature) == 1
    with pytest.raises(InvalidSignature, match="only checkpoints"):
        key.verify(f"{origin}\n{size}\n{root}\n", signature)


def test_an_answer_has_its_result_and_a_caveat_only_about_changes():
    plain = verify_answer(cosigned().encode(), TrustPolicy.parse(TWO))
    assert (plain.receipt.rows, plain.receipt.row_types) == (RESULT["rows"], RESULT["row_types"])
    assert plain.caveat is None
    receipt = msgspec.structs.replace(plain.receipt, statement="SELECT * FROM changes()")
    caveats = {
        replace(plain, receipt=receipt, tables=each).caveat for each in (None, (), (TableRead("t@1", 2),))
    }
    assert len(caveats - {None}) == 3


def test_a_later_revision_shows_only_its_own_and_higher_versions_missing():
    proof, verifier = sealed(written({}, {})).as_of("cars", "k", 2), ProofVerifier(ALL, LEDGER.hex())
    del proof["document"]["revision"]  # Version 1, in block 3, remains as the successor.
    for version in (1, 2):
        assert verifier.revision(proof, "cars", "k", version, Moment(seq=2)).revision is None
    with pytest.raises(InvalidProof):
        verifier.revision(proof, "cars", "k", 0, Moment(seq=2))
