"""An old volume and a lagging node do not outvote the intact node. TEST_STARTS sets the number of starts."""

import os
import random
import shutil

import pytest

from tests.cluster.members import LEDGER
from tests.waiting import eventually

pytestmark = pytest.mark.slow

STARTS = int(os.environ.get("TEST_STARTS", "30"))
DOCUMENTS = [f"/v1/ledgers/{LEDGER}/tables/cars/documents/{number}" for number in range(20)]


def definite_status(members, node_id, *request):
    def status():
        found, _ = members.ask(node_id, *request)
        return found < 500 and found

    return eventually(status, f"{node_id} responds")


def test_an_old_volume_loses_nothing_when_all_nodes_start(members, monkeypatch):
    monkeypatch.delenv("STELED_START_WAIT_S", raising=False)
    volumes = members.root / "volumes"

    def kill_and_copy(node_id):
        members.kill(node_id)
        shutil.copytree(members.root / node_id, volumes / node_id)

    members.create(members.settled())
    intact = members.settled()
    old, lagging = (each for each in members.http if each != intact)
    kill_and_copy(lagging)
    kill_and_copy(old)
    members.start(old)
    for path in DOCUMENTS:
        assert definite_status(members, intact, "PUT", path, b"{}") in (200, 201)
    kill_and_copy(intact)

    for start in range(STARTS):
        members.stop_everything()
        for node_id in members.http:
            shutil.rmtree(members.root / node_id)
            shutil.copytree(volumes / node_id, members.root / node_id)
        members.start(*random.sample(list(members.http), 3))
        lost = [path for path in DOCUMENTS if definite_status(members, lagging, "GET", path) != 200]
        assert not lost, f"start {start}"
        members.settled()
        assert members.export(old) == members.export(lagging) == members.export(intact)
