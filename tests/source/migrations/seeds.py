"""Runs seeds side by side on one PostgreSQL and one node."""

import tempfile
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from stele.client import BlockingClient
from tests import postgres_server
from tests.cluster.members import Members
from tests.source.migrations.commands import forking
from tests.source.migrations.generator import plan_of
from tests.source.migrations.runner import Runner
from tests.source.migrations.schema import OTHER_ROLE, ROLE

_LOG_LINES_MAX = 40
_SETTINGS = (
    "max_slot_wal_keep_size='10GB'",
    "max_replication_slots=64",
    "max_wal_senders=64",
    "max_connections=200",
    "full_page_writes=off",
    "autovacuum=off",  # Its locks would make the application wait a second.
)


class Outcome(NamedTuple):
    """`failure` has the seed's SQL, the end of its log, and the error; or None."""

    seed: int
    failure: str | None


def outcomes_of(seeds, jobs):
    """Yield the Outcome of each seed, in order."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="migrations-")))
        server = stack.enter_context(postgres_server.running(*_SETTINGS))
        server.sql(f"CREATE ROLE {ROLE} LOGIN REPLICATION; CREATE ROLE {OTHER_ROLE}")
        server.trust(ROLE)
        members = stack.enter_context(Members(folder, ["n0"]).running())
        url = members.url("n0")
        fork = stack.enter_context(forking(STELE_ENDPOINTS=url, STELE_STATE_DIR=str(folder / "state")))
        members.settled()
        threads = ThreadPoolExecutor(jobs)
        stack.callback(threads.shutdown, cancel_futures=True)
        yield from threads.map(partial(_outcome, server, url, fork, folder), seeds)


def _outcome(server, url, fork, folder, seed):
    plan = plan_of(seed)
    with server.new_database() as database, BlockingClient(url, typed=False) as client:
        database.sql(f"GRANT CREATE ON DATABASE {database.database} TO {ROLE}")
        client.create_ledger(plan.name, deletion_protection=False)
        runner = Runner(plan, database, client.ledger(plan.name), fork, folder)
        try:
            runner.run()
        except Exception as error:
            log = runner.log.read_text().splitlines()[-_LOG_LINES_MAX:]
            lines = [*runner.played, "-- The log ends:", *log, *traceback.format_exception(error, limit=-1)]
            return Outcome(seed, "\n".join([f"-- seed {seed}", *lines]))
        client.delete_ledger(plan.name)
    return Outcome(seed, None)
