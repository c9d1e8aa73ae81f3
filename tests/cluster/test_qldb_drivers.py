"""Amazon's own QLDB drivers: transfers while the leader is killed, and decimals beside PostgreSQL."""

from __future__ import annotations

import json
import os
import random
import shutil
import subprocess
import sys
from collections import Counter
from decimal import Decimal
from pathlib import Path
from typing import Any

import aiohttp
import asyncpg
import pytest

from bench.common import postgres
from stele.client import BlockingClient
from tests.background_work import until_built
from tests.cluster.cluster import Cluster, Node, leader_of
from tests.node.qldb.driver import PYQLDB_PACKAGES
from tests.required import lacking
from tests.waiting import eventually

# Drivers need an older amazon.ion than Stele, and newer SDKs do not know QLDB.
NODE_PACKAGES = ("amazon-qldb-driver-nodejs@3.1.0", "@aws-sdk/client-qldb-session@3.918.0")
PYTHON_BANK = Path(__file__).with_name("qldb_bank.py")
PYTHON_NUMBERS = Path(__file__).with_name("qldb_numbers.py")
NODE_BANK = Path(__file__).with_name("qldb_bank.js")

INSTALLED_WITHIN_S = 300
WITHIN_S = 120.0
TRANSFERS = 10
"""That each application commits before the leader is killed, and again afterwards."""


@pytest.fixture(scope="module")
def drivers(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with both drivers, from the package registries that uv and npm are set up for."""
    if shutil.which("npm") is None or shutil.which("node") is None:
        pytest.skip("needs node and npm")
    folder = tmp_path_factory.mktemp("drivers")
    uv = Path(sys.executable).with_name("uv")
    subprocess.run([uv, "venv", "--quiet", "--python", sys.executable, folder / "python"], check=True)
    # tests/conftest.py hides the certificates of public authorities.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("SSL_CERT_")}
    into_python = ["--system-certs", "--python", str(folder / "python/bin/python")]
    into_node = ["--prefix", str(folder), "--no-audit", "--no-fund", "--ignore-scripts"]
    log = folder / "install.log"
    with log.open("wb") as output:
        installing = [
            subprocess.Popen(command, env=environment, stdout=output, stderr=output)
            for command in (
                [str(uv), "pip", "install", "--quiet", *into_python, *PYQLDB_PACKAGES],
                ["npm", "install", *into_node, *NODE_PACKAGES],
            )
        ]
        try:
            codes = [each.wait(INSTALLED_WITHIN_S) for each in installing]
        except subprocess.TimeoutExpired:
            pytest.skip("the package registries do not answer")
        finally:
            for each in installing:
                each.kill()
    if any(codes):
        pytest.skip(f"the drivers cannot be installed: {log.read_text()[-500:]}")
    return folder


class Bank:
    """An application with one of the drivers, connected to one node."""

    def __init__(self, drivers: Path, node: Node, *program: str | Path) -> None:
        self._program = program
        self._output = drivers / f"{Path(program[-1]).stem}-{node.id}.out"
        self._environment = {
            "PATH": os.environ["PATH"],
            "NODE_PATH": str(drivers / "node_modules"),
            "AWS_ENDPOINT_URL_QLDB_SESSION": node.http,
            "AWS_ENDPOINT_URL_QLDB": node.http,
            "AWS_REGION": "eu-central-2",
            "AWS_DEFAULT_REGION": "eu-central-2",
            "AWS_ACCESS_KEY_ID": "any",
            "AWS_SECRET_ACCESS_KEY": "any",
        }

    def run(self, command: str, given: str | None = None) -> str:
        """Execute a command, and return what it prints."""
        done = subprocess.run(
            [*self._program, command],
            env=self._environment,
            input=given,
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        )
        return done.stdout

    def begin_transfers(self, name: str) -> None:
        with self._output.open("wb") as output:
            self._process = subprocess.Popen(
                [*self._program, "transfer", name],
                env=self._environment,
                stdin=subprocess.PIPE,
                stdout=output,
            )

    def transfers(self) -> list[Any]:
        """The committed transfers: id, source and target."""
        assert self._process.poll() in (None, 0)
        return [json.loads(line) for line in self._output.read_text().split("\n")[:-1]]

    def end_transfers(self) -> None:
        try:
            self._process.communicate(timeout=WITHIN_S)
        finally:
            self._process.kill()


async def kill_as_leader(cluster: Cluster, node_id: str) -> None:
    """Kill a node that leads. Transfers the leadership to it if necessary."""
    async with aiohttp.ClientSession() as session:
        while (leader := await leader_of(session, cluster)).id != node_id:
            async with session.post(f"{leader.http}/v1/cluster/transfer", json={"target": node_id}) as answer:
                await answer.read()
    cluster.kill(leader)


@pytest.mark.extended
@pytest.mark.timeout(300)
async def test_no_transfer_is_lost_or_doubled(drivers: Path, sound: Cluster) -> None:
    # A driver repeats a transaction if its own node dies during the commit, so neither uses the third one.
    first, second, third = sound.nodes()
    python = Bank(drivers, first, drivers / "python/bin/python", PYTHON_BANK)
    banks = [python, Bank(drivers, second, "node", NODE_BANK)]
    python.run("open")
    for number, bank in enumerate(banks):
        bank.begin_transfers(f"bank{number}-")
    try:
        for is_killed in (False, True):
            if is_killed:
                await kill_as_leader(sound, third.id)
            before = [len(bank.transfers()) for bank in banks]
            eventually(
                lambda: all(
                    len(bank.transfers()) >= count + TRANSFERS
                    for bank, count in zip(banks, before, strict=True)  # noqa: B023
                ),
                "transfers by both",
                within_s=WITHIN_S,
            )
    finally:
        for bank in banks:
            bank.end_transfers()
    done = [each for bank in banks for each in bank.transfers()]
    found = json.loads(python.run("check"))
    assert sorted(found["transfers"]) == sorted(done)
    # A revision for each transfer, so that none was applied twice.
    changes = Counter(account for _, *accounts in done for account in accounts)
    received = Counter(target for _, _, target in done)
    for account, balances in enumerate(found["balances"]):
        assert len(balances) == 1 + changes[account]
        assert balances[-1] == 100 + 2 * received[account] - changes[account]


def random_amounts(chance: random.Random) -> list[Decimal]:
    """Distinct values of DECIMAL(38, 18). Half of them differ from another only in the last digit."""
    units = [chance.choice((-1, 1)) * chance.randrange(10 ** chance.randint(1, 38) - 1) for _ in range(20)]
    units += [chance.randrange(10**37, 10**38 - 1) for _ in range(4)]
    return [Decimal(f"{each}E-18") for each in dict.fromkeys([*units, *(each + 1 for each in units), 0])]


def questions_about(amounts: list[Decimal], chance: random.Random) -> list[tuple[str, str, list[Decimal]]]:
    """Each has an expression, the clauses after FROM, and parameters."""
    found = [(f"{name}(a)", "", []) for name in ("SUM", "MIN", "MAX")]
    found += [("a", f"ORDER BY a {order}", []) for order in ("ASC", "DESC")]
    for operator in ("=", "<>", "<", "<=", ">", ">="):
        for _ in range(3):
            found.append(("a", f"WHERE a {operator} ? ORDER BY a", [chance.choice(amounts)]))
    for _ in range(3):
        found.append(("SUM(a)", "WHERE a BETWEEN ? AND ?", sorted(chance.sample(amounts, 2))))
        found += [(f"a {operator} ?", "ORDER BY a", [chance.choice(amounts)]) for operator in "+-*"]
    return found + [("a", "WHERE a > ? ORDER BY a LIMIT 7", [last]) for last in sorted(amounts)[6::7]]


async def answers_of_postgres(amounts: list[Decimal], questions: list[Any]) -> list[list[Decimal]]:
    with postgres.running("fsync=off") as url:
        connection = await asyncpg.connect(url)
        await connection.execute("CREATE TABLE t (a numeric(38, 18))")
        await connection.executemany("INSERT INTO t VALUES ($1)", [(each,) for each in amounts])
        found = []
        for shown, clauses, parameters in questions:
            statement = f"SELECT {shown} FROM t {clauses}".replace("?", "$1", 1).replace("?", "$2")  # noqa: S608
            found.append([row[0] for row in await connection.fetch(statement, *parameters)])
        await connection.close()
    return found


@pytest.mark.extended
async def test_decimals_agree_with_postgres(drivers: Path, tmp_path: Path) -> None:
    if postgres.programs() is None:
        lacking("needs PostgreSQL")
    chance = random.Random(42)
    amounts = random_amounts(chance)
    questions = questions_about(amounts, chance)
    expected = await answers_of_postgres(amounts, questions)
    with Cluster(tmp_path, 1).running() as cluster, BlockingClient(cluster.nodes()[0].http) as client:
        driver = Bank(drivers, cluster.nodes()[0], drivers / "python/bin/python", PYTHON_NUMBERS)
        client.create_ledger("books")
        ledger = client.ledger("books")
        tables = {"declared": "(a DECIMAL(38, 18))", "undeclared": ""}
        tables |= {f"{name}_indexed": fields for name, fields in tables.items()}
        for table, fields in tables.items():
            ledger.query(f"CREATE TABLE {table} {fields}")
            if table.endswith("_indexed"):
                ledger.query(f"CREATE INDEX ON {table} (a)")
                until_built(ledger, table)
        documents = ", ".join(["{'a': ?}"] * len(amounts))
        asked = [(f"INSERT INTO {table} <<{documents}>>", amounts) for table in tables]
        asked += [
            (f"SELECT VALUE {shown} FROM {table} {clauses}", parameters)  # noqa: S608
            for table in tables
            for shown, clauses, parameters in questions
        ]
        by_driver = json.loads(driver.run("books", json.dumps(asked, default=str)))
        wrong = []
        for (statement, parameters), of_driver, right in zip(
            asked[len(tables) :], by_driver[len(tables) :], expected * len(tables), strict=True
        ):
            for name, found in (("pyqldb", of_driver), ("API", ledger.query(statement, *parameters))):
                if [each and Decimal(str(each)) for each in found] != right:
                    wrong.append(f"{name}: {statement} {parameters}")
        assert not wrong, "\n".join(wrong)
        assert type(next(ledger.scan("declared")).data["a"]) is Decimal
