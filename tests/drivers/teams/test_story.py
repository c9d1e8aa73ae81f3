"""Django, GORM and Drizzle go through one story, and print and store what they do with PostgreSQL.

Each program has these commands. An order is a payment, as a line of JSON on standard input.

    generate NUMBER   generate a migration from the models, and print its SQL
    migrate           run the new migrations
    open NAME…        open accounts, and print their ids
    load              insert orders in bulk, and leave the balances alone
    pay               book orders on four connections, and print each id after its commit
    nested            insert accounts around a nested transaction that fails
    page              print the ten newest payments
    history ID        print each balance that an account has had
    receipt ID        print a payment's receipt
    admin             print the rows on some pages of the admin; only in Django
"""

import json
import random
import re
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import islice, pairwise
from uuid import UUID

import psycopg
import pytest
from psycopg.rows import dict_row

import pytest_stele
from stele.client import BlockingClient
from tests.commands import stele
from tests.drivers.programs import environment_of, run
from tests.drivers.teams.projects import Django, Drizzle, Gorm, Project
from tests.gateway.conftest import running_gateway
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = [pytest.mark.extended, pytest.mark.timeout(600)]

LEDGER = "bank"
NAMES = ["Zoë", *(f"customer-{n}" for n in range(2, 13))]
LOADED = 1_200
BEFORE_KILL, AROUND_KILL, AFTER_KILL = 15, 30, 15
START = datetime(2026, 3, 29, tzinfo=UTC)
ROLES = {"migrator": ["admin"], "service": ["reader", "writer"]}
COLUMNS = """SELECT table_name, column_name, data_type, character_maximum_length, is_nullable
    FROM information_schema.columns WHERE table_name IN ('accounts', 'batches', 'payments') ORDER BY 1, 2"""


@dataclass
class Team:
    """A project and its database."""

    project: Project
    dsn: str
    tokens: dict[str, str] = field(default_factory=dict)

    def _options(self, principal):
        environment = environment_of(self.dsn) | {"PGPASSWORD": self.tokens.get(principal, "")}
        return {"cwd": self.project.folder, "env": environment}

    def run(self, command, *arguments, orders=()):
        principal = "migrator" if command in ("generate", "migrate", "load") else "service"
        done = run(
            *self.project.command, command, *arguments, input=lines(orders), **self._options(principal)
        )
        return done.stdout.splitlines()

    def sql(self, statement):
        options = {"password": self.tokens.get("service"), "autocommit": True, "row_factory": dict_row}
        with psycopg.connect(self.dsn, **options) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def pay_beside(self, fault, orders):
        """The acknowledged ids. The last orders are sent only after the fault."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen([*self.project.command, "pay"], **pipes, **self._options("service")) as process:
            try:
                process.stdin.write(lines(orders[:-AFTER_KILL]))
                process.stdin.flush()
                printed = list(islice(process.stdout, BEFORE_KILL))
                fault()
                process.stdin.write(lines(orders[-AFTER_KILL:]))
                process.stdin.close()
                printed += process.stdout
                assert process.wait() == 0
            finally:
                process.kill()
        return sorted(each.strip() for each in printed)


def lines(orders):
    return "".join(json.dumps(each) + "\n" for each in orders)


def seeded_orders():
    chance = random.Random(131)
    for minutes in chance.sample(range(100_000), 2_000):
        payer, payee = chance.sample(range(1, len(NAMES) + 1), 2)
        yield {
            "id": str(UUID(int=chance.getrandbits(128), version=4)),
            "payer": payer,
            "payee": payee,
            "amount": str(Decimal(chance.randint(1, 99_999)).scaleb(-2)),
            "memo": f"invoice {minutes}",
            "created": (START + timedelta(minutes=minutes)).isoformat(),
        }


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """Three nodes under access control, and each node's process by its id."""
    processes, start = {}, pytest_stele._start_node

    def start_and_keep(config_file, log_file):
        process = processes[config_file.parent.name] = start(config_file, log_file)
        return process

    monkeypatch.setattr(pytest_stele, "_start_node", start_and_keep)
    with pytest_stele._running_cluster(tmp_path, 3, {"access_control": True}) as running:
        yield running, processes


@pytest.mark.parametrize("tool", [Django, Gorm, Drizzle])
def test_a_team_pays_migrates_and_proves(tool, cluster, postgres, tmp_path):  # noqa: F811
    nodes, processes = cluster
    endpoints, policy = ",".join(nodes.endpoints), tmp_path / "trust.policy"
    with (
        BlockingClient(nodes.endpoints, token=nodes.token) as admin,
        running_gateway(endpoints) as gateway,
        ThreadPoolExecutor() as pool,
    ):
        admin.create_ledger(LEDGER)
        tokens = {name: admin.create_token(name, datetime.now(UTC) + timedelta(hours=1)) for name in ROLES}
        for principal, roles in ROLES.items():
            for role in roles:
                admin.add_grant(principal, role, ledger=LEDGER)
        made = stele(
            "policy", "make", LEDGER, "-o", policy, STELE_ENDPOINTS=endpoints, STELE_TOKEN=nodes.token
        )
        assert made.code == 0, made.err
        theirs = Team(tool(tmp_path / "theirs"), postgres.dsn)
        ours = Team(tool(tmp_path / "ours"), gateway.database(LEDGER).dsn, tokens)

        def alike(step):
            wanted, found = pool.map(step, (theirs, ours))
            assert found == wanted
            return found

        booked = pay_and_migrate(alike, ours, lambda: processes[admin.cluster().leader].kill())
        check_history(ours, booked)
        check_receipt(ours, booked[BEFORE_KILL], policy)
        assert "Traceback" not in gateway.log()


def pay_and_migrate(alike, ours, kill_leader):
    """Run the steps that PostgreSQL can judge, and return the booked orders."""
    orders = seeded_orders()

    def both(*command, **options):
        return alike(lambda team: team.run(*command, **options))

    def migrate(number):
        # GORM writes a table's constraints in a random order.
        words = alike(lambda team: sorted(re.findall(r"\w+", " ".join(team.run("generate", str(number))))))
        assert "TABLE" in words or "INDEX" in words
        both("migrate")
        alike(lambda team: team.sql(COLUMNS))

    migrate(0)
    both("open", *NAMES)
    nulls = 1_100 if ours.project.fills_nulls else 100
    loaded = [each | {"memo": None} if n < nulls else each for n, each in enumerate(islice(orders, LOADED))]
    both("load", orders=loaded)

    booked = list(islice(orders, BEFORE_KILL + AROUND_KILL + AFTER_KILL))
    sent = [copy for n, each in enumerate(booked) for copy in [each] * (1 if n % 5 else 2)]
    acknowledged = alike(lambda team: team.pay_beside(kill_leader if team is ours else lambda: None, sent))
    assert acknowledged == sorted(each["id"] for each in sent)

    for number, edit in enumerate(ours.project.edits, 1):
        alike(lambda team, edit=edit: team.project.edit(edit))
        if number == 3 and not ours.project.fills_nulls:
            alike(lambda team: team.sql("UPDATE payments SET memo = '' WHERE memo IS NULL"))
        migrate(number)
        booked.append(next(orders))
        both("pay", orders=booked[-1:])

    assert both("nested") == ["23505"]
    assert len(both("page")) == 10
    if isinstance(ours.project, Django):
        assert both("admin")[0].startswith(f"{len(loaded + booked)} ")
    payments = alike(lambda team: team.sql("SELECT * FROM payments ORDER BY id"))
    assert [str(each["id"]) for each in payments] == sorted(each["id"] for each in loaded + booked)
    assert {(each["settled"], each["currency"], each["batch_id"]) for each in payments} == {
        (False, "EUR", None)
    }
    # A rollback may leave other gaps between ids than in PostgreSQL.
    accounts = alike(lambda team: team.sql("SELECT name, balance FROM accounts ORDER BY id"))
    assert [each["name"] for each in accounts] == [*NAMES, "outer", "after"]
    for statement, refusal in {
        "UPDATE payments SET batch_id = 1 WHERE id = '{id}'": psycopg.errors.ForeignKeyViolation,
        "UPDATE payments SET memo = NULL WHERE id = '{id}'": psycopg.errors.NotNullViolation,
        "UPDATE payments SET created_at = '{created}' WHERE payer_id = {payer}": (
            psycopg.errors.UniqueViolation
        ),
    }.items():
        with pytest.raises(refusal):
            ours.sql(statement.format(**booked[0]))
    return booked


def check_history(team, booked):
    """Each payment of an account has changed its balance exactly once."""
    account = booked[BEFORE_KILL]["payer"]
    balances = [Decimal(each) for each in team.run("history", str(account))]
    amounts = [-Decimal(each["amount"]) for each in booked if each["payer"] == account]
    amounts += [Decimal(each["amount"]) for each in booked if each["payee"] == account]
    assert balances[0] == 0
    assert Counter(later - earlier for earlier, later in pairwise(balances)) == Counter(amounts)


def check_receipt(team, order, policy):
    receipt, saved = "\n".join(team.run("receipt", order["id"])), policy.with_name("receipt.json")
    saved.write_text(receipt)
    verified = stele("verify", saved, "--policy", policy)
    assert verified.code == 0, verified.err
    assert all(order[each] in verified.out for each in ("id", "amount", "memo"))
    saved.write_text(receipt.replace(order["memo"], "a gift"))
    assert stele("verify", saved, "--policy", policy).code == 6
