"""A transaction whose leader was killed never reports success, even if it rolls back to a savepoint."""

import random

import pytest

from tests.cluster.members import LEDGER, Members
from tests.gateway.conftest import running_gateway
from tests.gateway.frontend import Frontend
from tests.gateway.savepoint_judge import CONFLICT, Judge
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system


@pytest.mark.parametrize("kills", [2, pytest.param(20, marks=pytest.mark.slow)])
def test_random_transactions_are_those_of_postgres_or_fail(postgres, tmp_path, kills):  # noqa: F811
    members = Members(tmp_path)

    def kill_leader():
        members.kill(leader := members.leader())
        members.start(leader)
        members.settled()

    with members.running():
        members.create(members.settled())
        with (
            running_gateway(",".join(map(members.url, members.http))) as gateway,
            Frontend(gateway.port) as ours,
            Frontend(postgres.port) as theirs,
        ):
            ours.log_in(LEDGER)
            theirs.log_in(postgres.database)
            # A new leader skips the serial numbers that the old one had reserved.
            judge = Judge(ours, theirs, random.Random(kills), compares_serials=False)
            for number in range(5 * kills):
                judge.transaction(kill_leader if number % 5 == 2 else None)
        assert CONFLICT in judge.seen
        judge.check_journal(b"".join(members.export(members.settled())).decode())
