"""Jobs in a cluster of processes, through an outage and the loss of the leader."""

from types import SimpleNamespace

import pytest

from stele.qldb.ion import read_text
from tests.cluster.members import Members
from tests.node.qldb.aws import serving
from tests.node.qldb.journals import SETTINGS, Ledger, use_account
from tests.node.qldb.test_jobs import DOWN, exported, streamed
from tests.waiting import eventually


@pytest.mark.slow
def test_the_next_leader_continues(tmp_path, monkeypatch):
    with serving() as aws:
        use_account(monkeypatch, aws.account)
        with Members(tmp_path, **SETTINGS).running() as members:
            leader = members.settled()
            others = sorted(members.http.keys() - {leader})
            cars = Ledger(SimpleNamespace(url=members.url(others[0])))
            cars.run("CREATE TABLE Cars")
            stream = cars.stream()
            for n in range(100):
                if n == 50:
                    eventually(lambda: streamed(aws))
                    aws.failure = DOWN
                cars.run("INSERT INTO Cars ?", f"{{n: {n}}}")
            tip, export = read_text(cars.digest()[1]), cars.export()
            cars.until_stream(stream, "IMPAIRED")
            members.kill(leader)
            aws.failure = None
            eventually(lambda: streamed(aws) == set(range(100)))
            cars.until_stream(stream, "ACTIVE")
            cars.until_export(export)
            assert len(exported(aws, export)) > tip["sequenceNo"]
