"""The checker accepts only the receipt of the write that was made."""

import pytest

import stele
from chaos.checkers import receipts
from stele.client import TrustPolicy

pytestmark = pytest.mark.system


def test_another_or_an_altered_receipt_is_found(tmp_path):
    with stele.open(tmp_path / "books") as ledger:
        ledger.create_table("t")
        first, second = (ledger.put("t", "k", {"n": "same"}, verify=True) for _ in range(2))
        trust = TrustPolicy(ledger.info().verifier_key)
    text = second.receipt()
    assert receipts.check(text, trust, "k", second.seq, {"n": "same"}) == []
    for wrong, key, data in [
        (first.receipt(), "k", {"n": "same"}),
        (text, "other", {"n": "same"}),
        (text, "k", {"n": "else"}),
        (text.replace(b'"same"', b'"else"'), "k", {"n": "else"}),
    ]:
        assert [each.promise for each in receipts.check(wrong, trust, key, second.seq, data)] == [
            receipts.PROMISE
        ]
