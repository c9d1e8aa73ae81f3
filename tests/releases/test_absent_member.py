"""A cluster of an old protocol version is upgraded while one of its members stays down."""

from contextlib import closing

import pytest

from stele.client import BlockingClient
from storage.store import Store
from tests.cluster.members import Members
from tests.releases import V0_2, unpack
from tests.waiting import eventually

pytestmark = pytest.mark.system


def required_version(data_dir):
    with closing(Store.open(data_dir)) as store:
        return store.required_version


def test_no_new_command_is_applied_under_the_old_rules(tmp_path):
    members = Members(unpack(V0_2, tmp_path))
    assert required_version(tmp_path / "n0") == 12
    try:
        members.start("n0", "n1")
        eventually(lambda: all(members.ask(each, "GET", "/readyz")[0] == 200 for each in ("n0", "n1")))
        with BlockingClient([members.url("n0"), members.url("n1")]) as client:
            client.create_ledger("new")
            client.ledger("new").create_table("t")
            leader = client.cluster(consistency="strong").leader
    finally:
        members.stop_everything()
    assert required_version(tmp_path / leader) >= 14
