"""Signatures that a reader demands."""

from __future__ import annotations

import pytest

from stele.verify.approvals import RequiredSigners
from stele.verify.errors import InvalidSignature, Unapproved
from tests.storage.apply.signing import signers


@pytest.mark.parametrize("table", ["orders", "Orders"])
def test_they_are_demanded_of_every_table_that_a_query_may_read_under_the_name(table: str) -> None:
    key = signers("ada")[0].verifier_key()
    required = RequiredSigners("orders", (key,))
    required.check(table, "o1", 0, 5, [key])
    required.check("invoices", "o1", 0, 5, [])
    with pytest.raises(Unapproved):
        required.check(table, "o1", 0, 5, [])


@pytest.mark.parametrize(("copies", "required"), [(1, 0), (1, 2), (2, 2), (0, 1)])
def test_the_number_must_be_one_that_distinct_keys_can_reach(copies, required):
    with pytest.raises(InvalidSignature, match="signatures required"):
        RequiredSigners("orders", (signers("ada")[0].verifier_key(),) * copies, required)
