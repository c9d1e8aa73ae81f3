"""Blocks of an unknown format are still linked."""

import pytest

from stele.verify.chain import Chain
from stele.verify.errors import BrokenChain
from tests.verify.journal import LEDGER, NAME


def test_a_hash_is_appended_only_after_its_predecessor():
    chain, first, second = Chain(LEDGER.hex(), NAME), b"1" * 32, b"2" * 32
    chain.append_hash(first, "0" * 64)
    with pytest.raises(BrokenChain):
        chain.append_hash(second, "0" * 64)
    chain.append_hash(second, first.hex())
