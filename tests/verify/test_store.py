"""A map in a store behaves like a dict, with any budget."""

import random

import pytest

from stele.journal.spilled_store import SpilledPages
from stele.verify.store import Map, Store


@pytest.mark.parametrize("budget_bytes", [0, 20_000, 10**9])
def test_a_map_is_a_dict(budget_bytes):
    draw, model = random.Random(1), {}
    found = Map(Store(SpilledPages(), budget_bytes), "map", str, str)
    for _ in range(5000):
        key = "".join(draw.choices('a\n\t"é', k=draw.randrange(6)))
        value = draw.choice([None, "", key * 20])
        assert found.swap(key, value) == model.pop(key, None)
        if value is not None:
            model[key] = value
    assert (dict(found), len(found)) == (model, len(model))
