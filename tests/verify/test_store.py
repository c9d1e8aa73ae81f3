"""A map in a store behaves like a dict, with any budget."""

import random
from types import SimpleNamespace

import pytest

from stele.journal.spilled_store import SpilledPages, SpilledStore
from stele.verify.state_map import StateReplay, StateRow
from stele.verify.store import Map, StateDamaged, Store


@pytest.mark.parametrize("budget_bytes", [0, 20_000, 10**9])
def test_a_map_is_a_dict(budget_bytes):
    draw, model = random.Random(1), {}
    found = Map(SpilledStore(SpilledPages(), budget_bytes), "map", str, str)
    for _ in range(5000):
        key = "".join(draw.choices('a\n\t"é', k=draw.randrange(6)))
        value = draw.choice([None, "", key * 20])
        assert found.swap(key, value) == model.pop(key, None)
        if value is not None:
            model[key] = value
    assert (dict(found), len(found)) == (model, len(model))


@pytest.mark.system
def test_keys_may_share_a_hash(monkeypatch):
    monkeypatch.setattr("stele.verify.store._hashed", lambda text: len(text).to_bytes(4))
    test_a_map_is_a_dict(20_000)


@pytest.mark.parametrize(
    ("key", "version", "prev_seq"), [("k", 0, None), ("k", 2, 3), ("k", 1, 2), ("new", 1, 3)]
)
def test_a_resumed_map_refuses_a_wrong_predecessor(key, version, prev_seq):
    store = Store()
    first = StateReplay("0" * 32, store)
    first.put("t@1", "k", StateRow(0, 3, bytes(32)))
    first.root()
    resumed = StateReplay("0" * 32, store)
    resumed.expect(SimpleNamespace(table="t@1", key=key, version=version, prev_seq=prev_seq))
    resumed.put("t@1", key, StateRow(version, 5, bytes(32)))
    with pytest.raises(StateDamaged):
        resumed.root()
