"""A verifier does not read all past erasures again for each report."""

from unittest.mock import Mock

from stele.format.times import format_time
from stele.verify.chain import Chain
from stele.verify.erasures import Erasures
from stele.verify.store import Store


def test_awaited_claims_skip_the_settled_ones():
    for settled in (100, 1_000):
        erasures = Erasures(store := Store(0))
        erasures.restore(0, [(seq, "t@1", "k", [seq]) for seq in range(settled + 1)])
        for seq in range(settled):
            del erasures._claims[seq, 0]
        store.read = Mock(wraps=store.read)
        assert erasures.awaited_claims() == [(settled, "t@1", "k", [settled])]
        assert store.read.call_count <= 4


def test_early_erasures_are_searched_once_for_each_correction():
    first = Chain("0" * 32, "cars", store=(store := Store(0)))
    for seq in range(1_000):
        first.approvals.ended_retentions.add(seq, seq)
    resumed = Chain("0" * 32, "cars", store=store)
    first.corrections = resumed.corrections = ((1_000, format_time(998)),)
    assert first.early_erasures == (999,)
    store.read = Mock(wraps=store.read)
    assert resumed.early_erasures == (999,)
    assert store.read.call_count <= 4
    resumed.corrections = ((1_001, format_time(997)),)
    assert resumed.early_erasures == (998, 999)
