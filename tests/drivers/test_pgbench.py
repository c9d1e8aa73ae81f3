"""pgbench moves money through the demo's gateway while leaders are killed."""

import json
import shutil
import subprocess
from contextlib import ExitStack
from urllib.request import urlopen

import psycopg
import pytest

from tests.cluster.cluster import Cluster
from tests.required import lacking
from tests.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.faults]

ACCOUNTS, OPENING = 20, 1_000
KILLS = 2
TRANSFERS_BETWEEN_KILLS = 15
TRANSFER = rf"""
\set source random(1, {ACCOUNTS})
\set target random(1, {ACCOUNTS})
\set amount random(1, 100)
\set id random(1, 1000000000000000)
BEGIN;
UPDATE accounts SET balance = balance - :amount WHERE id = :source;
UPDATE accounts SET balance = balance + :amount WHERE id = :target;
INSERT INTO transfers VALUES (:id, :source, :target, :amount);
COMMIT;
"""  # noqa: S608


def leader_of_all(cluster):
    nodes, named = cluster.nodes(), set()
    for node in nodes:
        try:
            with urlopen(f"{node.http}/v1/cluster", timeout=30) as response:  # noqa: S310
                named.add(json.load(response)["leader"])
        except OSError:
            return None
    return next((node for node in nodes if named == {node.id}), None)


def test_transfers_keep_the_sum_through_leader_kills(tmp_path):
    if shutil.which("pgbench") is None:
        lacking("needs pgbench")
    (tmp_path / "transfer.sql").write_text(TRANSFER)
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(tmp_path, 3, "--no-sample").running())
        dsn = f"postgresql://bank@{cluster.nodes()[0].postgres}/sample"
        bank = stack.enter_context(psycopg.connect(dsn, autocommit=True))
        bank.execute("CREATE TABLE accounts (id int PRIMARY KEY, balance numeric(12, 2) NOT NULL)")
        bank.execute("CREATE TABLE transfers (id bigint PRIMARY KEY, source int, target int, amount int)")
        for number in range(1, ACCOUNTS + 1):
            bank.execute("INSERT INTO accounts VALUES (%s, %s)", (number, OPENING))

        def transfers():
            assert pgbench.poll() is None, (tmp_path / "pgbench.log").read_text()
            total, count = bank.execute(
                "SELECT sum(balance), (SELECT count(*) FROM transfers) FROM accounts"
            ).fetchone()
            assert total == ACCOUNTS * OPENING
            return count

        def goes_on():
            wanted = transfers() + TRANSFERS_BETWEEN_KILLS
            eventually(lambda: transfers() >= wanted, "pgbench makes transfers")

        options = (
            "-n -M prepared -c 4 -T 200 --max-tries 100 --random-seed 1 --verbose-errors -f transfer.sql"
        )
        with (tmp_path / "pgbench.log").open("w") as log:
            pgbench = subprocess.Popen(
                ["pgbench", *options.split(), dsn], cwd=tmp_path, stdout=log, stderr=log
            )
        stack.callback(pgbench.wait)
        stack.callback(pgbench.kill)
        goes_on()
        for _ in range(KILLS):
            cluster.kill(eventually(lambda: leader_of_all(cluster), "all nodes follow one leader"))
            goes_on()
        pgbench.kill()

        # One statement reads one state, also if a last transfer still commits.
        explained = bank.execute(
            """SELECT balance + (SELECT coalesce(sum(amount), 0) FROM transfers WHERE source = a.id)
                - (SELECT coalesce(sum(amount), 0) FROM transfers WHERE target = a.id) FROM accounts a"""
        )
        assert explained.fetchall() == [(OPENING,)] * ACCOUNTS
    assert "aborted" not in (tmp_path / "pgbench.log").read_text()
