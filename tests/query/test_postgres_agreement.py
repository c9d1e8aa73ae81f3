"""Through the gateway, a statement has PostgreSQL's answer, or fails."""

from contextlib import closing, contextmanager

import pytest

from stele.client import BlockingClient
from tests import postgres_server
from tests.gateway.conftest import running_gateway
from tests.query.postgres_comparison import Connection, Verdict, compare, shortest, traps
from tests.query.postgres_statements import script


@pytest.fixture(scope="module")
def judged(stele_endpoint):
    """A function that runs scripts, given by name, each in an empty database."""
    with (
        postgres_server.running("timezone=UTC", "jit=off") as server,
        running_gateway(stele_endpoint) as gateway,
        BlockingClient(stele_endpoint) as client,
        closing(Connection(server.dsn)) as postgres,
    ):

        @contextmanager
        def empty_ledger():
            client.create_ledger("judged", deletion_protection=False)
            with closing(Connection(gateway.database("judged").dsn)) as connection:
                yield connection
            client.delete_ledger("judged")

        def run(scripts):
            verdict = Verdict()
            for name, statements in scripts:
                postgres.run("DROP SCHEMA public CASCADE; CREATE SCHEMA public; RESET TIME ZONE")
                with empty_ledger() as stele:
                    compare(statements, stele, postgres, verdict, name)
            print(
                dict(verdict.counts), shortest(verdict.refusals), shortest(verdict.other_errors), sep="\n\n"
            )
            if verdict.differences:
                pytest.fail(shortest(verdict.differences), pytrace=False)
            return verdict

        yield run


@pytest.mark.system
def test_the_traps_have_postgres_answers(judged):
    verdict = judged([("traps", traps())])
    assert verdict.counts["statements"] == len(traps())
    assert verdict.refused_share < 0.1


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(5), marks=pytest.mark.system, id="quick"),
        pytest.param(range(5, 105), marks=[pytest.mark.slow, pytest.mark.timeout(1800)], id="long"),
    ],
)
def test_generated_statements_have_postgres_answers(judged, seeds):
    verdict = judged((f"seed {seed}", script(seed)) for seed in seeds)
    counts = verdict.counts
    assert verdict.refused_share < 0.1
    assert counts["with rows"] > 0.4 * counts["statements"]
    assert counts["failed only in PostgreSQL's plan"] < 0.005 * counts["statements"]
    assert counts["with another SQLSTATE"] < 0.01 * counts["statements"]
