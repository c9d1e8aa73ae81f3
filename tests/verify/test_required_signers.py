"""Signatures that a reader demands."""

from __future__ import annotations

import pytest

from stele.verify.approvals import RequiredSigners
from stele.verify.errors import Unapproved
from tests.storage.apply.signing import signers


@pytest.mark.parametrize("table", ["orders", "Orders"])
def test_they_are_demanded_of_every_table_that_a_query_may_read_under_the_name(table: str) -> None:
    key = signers("ada")[0].verifier_key()
    required = RequiredSigners("orders", (key,))
    required.check(table, "o1", 0, 5, [key])
    required.check("invoices", "o1", 0, 5, [])
    with pytest.raises(Unapproved):
        required.check(table, "o1", 0, 5, [])
