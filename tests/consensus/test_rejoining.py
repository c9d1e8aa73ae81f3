"""A replica that has lost its log does not help to found a cluster."""

from functools import partial

import pytest

from consensus.config import ReplicaConfig
from tests.consensus.cluster import Cluster


@pytest.mark.parametrize("must_rejoin", [False, True])
async def test_the_setting_rules_out_a_vote_for_an_empty_log(tmp_path, monkeypatch, must_rejoin):
    config = partial(ReplicaConfig, must_rejoin=must_rejoin)
    monkeypatch.setattr("tests.consensus.cluster.ReplicaConfig", config)
    cluster = Cluster(tmp_path)
    try:
        replica = await cluster.start("n0")
        assert replica._driver.core.state.may_have_committed(1) == (not must_rejoin)
    finally:
        await cluster.__aexit__()
