"""examples/spring-payments: Spring Boot, Hibernate, Flyway and Hikari through the gateway."""

import json
import os
import random
import subprocess
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from http.client import HTTPConnection

import psycopg
import pytest

from stele.client import BlockingClient
from tests.commands import stele
from tests.drivers.programs import run
from tests.gateway.conftest import HOST, running_gateway
from tests.house.tree import ROOT
from tests.outside.programs import LIGHT_JVM, program
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = [pytest.mark.extended, pytest.mark.timeout(600)]

SOURCES = ROOT / "examples/spring-payments/src/main"
JVM = *LIGHT_JVM, "-Xmx384m"
START_TIMEOUT_S = 240
CUSTOMERS = ["ada", "ben", "cem", "dora", "eve"]
HISTORY = "SELECT version, type, success FROM flyway_schema_history ORDER BY installed_rank"


class Service:
    """A process of the example. It listens on `port` once it has started."""

    def __init__(self, process, port, log_file):
        self.process, self.port, self.log = process, port, log_file.read_text

    def has_started(self):
        eventually(
            lambda: "Started Application" in self.log() or self.process.poll() is not None,
            "the service starts or ends",
            within_s=START_TIMEOUT_S,
        )
        return self.process.poll() is None

    def ask(self, method, path, body=None):
        with closing(HTTPConnection(HOST, self.port, timeout=120)) as connection:
            connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, response.read().decode()

    def pay(self, reference, payer, payee, amount):
        order = {"payer": payer, "payee": payee, "amount": amount}
        return self.ask("PUT", f"/payments/{reference}", order)[0]


class Site:
    """A new ledger. Flyway has the role admin, and the pool only reads and writes."""

    def __init__(self, cluster, admin, database, class_path, folder):
        self.cluster, self.database, self._class_path, self._folder = cluster, database, class_path, folder
        admin.create_ledger(database.name)
        self.ledger, self._tokens = admin.ledger(database.name), {}
        for principal, roles in {"flyway": ["admin"], "service": ["reader", "writer"]}.items():
            self._tokens[principal] = admin.create_token(principal, datetime.now(UTC) + timedelta(hours=1))
            for role in roles:
                admin.add_grant(principal, role, ledger=database.name)

    def sql(self, statement):
        with psycopg.connect(self.database.dsn, password=self.cluster.token, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def add_migration(self, name, text):
        (self._folder / name).write_text(text)

    @contextmanager
    def service(self, *options):
        port = free_port()
        environment = {
            "PATH": os.environ["PATH"],
            "TZ": "America/New_York",
            "SERVER_PORT": str(port),
            "SPRING_DATASOURCE_URL": f"jdbc:postgresql://{HOST}:{self.database.port}/{self.database.name}",
            "SPRING_DATASOURCE_PASSWORD": self._tokens["service"],
            "SPRING_FLYWAY_PASSWORD": self._tokens["flyway"],
            "SPRING_FLYWAY_LOCATIONS": f"classpath:db/migration,filesystem:{self._folder}",
        }
        command = ["java", *JVM, f"-Djava.io.tmpdir={self._folder}", "-cp", self._class_path]
        log_file = self._folder / f"{port}.log"
        with log_file.open("w") as log:
            process = subprocess.Popen(
                [*command, "payments.Application", *options], env=environment, stdout=log, stderr=log
            )
        try:
            yield Service(process, port, log_file)
        finally:
            process.kill()
            process.wait()


@pytest.fixture(scope="module")
def shared(start_for_module, tmp_path_factory):
    libraries, classes = program("spring-payments") / "*", tmp_path_factory.mktemp("classes")
    options = *[f"-J{each}" for each in JVM], "-parameters", "-proc:none"
    run("javac", *options, "-cp", libraries, "-d", classes, *SOURCES.rglob("*.java"))
    cluster = start_for_module(access_control=True)
    with (
        BlockingClient(cluster.endpoints, token=cluster.token) as admin,
        running_gateway(cluster.endpoints[0]) as gateway,
    ):
        yield cluster, admin, gateway, f"{classes}:{SOURCES / 'resources'}:{libraries}"
        assert "Traceback" not in gateway.log()


@pytest.fixture
def site(shared, tmp_path):
    cluster, admin, gateway, class_path = shared
    name = f"spring{random.getrandbits(32):x}"
    return Site(cluster, admin, gateway.database(name), class_path, tmp_path)


def pay_at_once(service, orders):
    """The statuses that each order got."""
    statuses = defaultdict(list)
    with ThreadPoolExecutor(12) as pool:  # More than the ten connections of Hikari.
        for order, status in zip(orders, pool.map(lambda each: service.pay(*each), orders), strict=True):
            statuses[order].append(status)
    return {order: sorted(each) for order, each in statuses.items()}


def check_books(site, service, booked):
    """Replay the journal: each block has one payment, and exactly the balances that follow from it."""
    balances, found = Counter(), []
    for block in site.ledger.blocks():
        rows = defaultdict(list)
        for revision in block["revisions"]:
            rows[revision["leaf"]["table"].partition("@")[0]].append(revision.get("data"))
        if rows["payment"]:
            [payment] = rows["payment"]
            payer, payee, amount = payment["payer"], payment["payee"], payment["amount"]
            found.append((payment["reference"], payer, payee, amount))
            balances[payer] -= Decimal(amount)
            balances[payee] += Decimal(amount)
            assert {each["name"] for each in rows["account"]} == {payer, payee}
        for account in rows["account"]:
            assert Decimal(account["balance"]) == balances[account["name"]]
    assert sorted(found) == sorted(booked)
    assert sorted(site.sql("SELECT reference, payer, payee, amount::text FROM payment")) == sorted(booked)
    for name, balance in balances.items():
        shown = json.loads(service.ask("GET", f"/accounts/{name}")[1], parse_float=Decimal)
        assert shown == {"name": name, "balance": balance, "external": name == "bank"}


def test_payments_are_booked_once_and_have_receipts(site, tmp_path):
    chance = random.Random(119)
    deposits = [(f"deposit-{name}", "bank", name, "500.00") for name in CUSTOMERS]
    transfers = [
        (f"transfer-{n}", *chance.sample(CUSTOMERS, 2), str(Decimal(chance.randint(1, 500)).scaleb(-2)))
        for n in range(60)
    ]
    overdrafts = [(f"overdraft-{name}", "poor", name, "4.00") for name in CUSTOMERS]
    rivals = [("rival", "bank", name, "1.00") for name in CUSTOMERS]
    booked = [*deposits, ("alms", "bank", "poor", "10.00")]
    with site.service("--logging.level.org.springframework.resilience=DEBUG") as service:
        assert service.has_started(), service.log()
        for name in [*CUSTOMERS, "poor"]:
            assert service.ask("PUT", f"/accounts/{name}")[0] == 201
        assert [service.pay(*each) for each in booked] == [201] * 6
        assert [service.pay("x", "bank", "ada", each) for each in ("0", "0.001", "1e30", None)] == [400] * 4
        assert service.pay("x", "bank", "nobody", "1") == 404
        statuses = pay_at_once(service, [*overdrafts, *rivals, *sorted(transfers[:40] * 2)])
        assert [statuses[each] for each in transfers[:40]] == [[200, 201]] * 40, service.log()
        assert sorted(statuses[each] for each in overdrafts) == [[201]] * 2 + [[422]] * 3
        assert sorted(statuses[each] for each in rivals) == [[201]] + [[409]] * 4
        booked += [order for order, each in statuses.items() if 201 in each]
        assert "CannotAcquireLockException" in service.log()  # Spring's name for 40001.

    site.add_migration("V2__tickets.sql", "CREATE TABLE ticket (id bigserial PRIMARY KEY);")
    with site.service("--spring.jpa.hibernate.ddl-auto=validate") as service:
        assert service.has_started(), service.log()
        assert site.sql(HISTORY) == [("1", "SQL", True), ("2", "SQL", True)]
        statuses = pay_at_once(service, transfers)
        assert [statuses[each] for each in transfers] == [[200]] * 40 + [[201]] * 20
        check_books(site, service, booked + transfers[40:])
        status, receipt = service.ask("GET", "/payments/deposit-ada/receipt")
        assert status == 200

    policy, saved = tmp_path / "trust.policy", tmp_path / "receipt.json"
    access = {"STELE_ENDPOINTS": site.cluster.endpoints[0], "STELE_TOKEN": site.cluster.token}
    assert stele("policy", "make", site.database.name, "-o", policy, **access).code == 0
    saved.write_text(receipt)
    verified = stele("verify", saved, "--policy", policy)
    assert verified.code == 0
    assert all(each in verified.out for each in deposits[0])
    saved.write_text(receipt.replace("500.00", "900.00"))
    assert stele("verify", saved, "--policy", policy).code == 6


def test_two_services_that_start_together_run_a_migration_once(site):
    """The ledger has a table already, so Flyway begins with a baseline."""
    site.sql("CREATE TABLE runs (n int)")
    site.add_migration("V2__count.sql", "INSERT INTO runs VALUES (1); CREATE TABLE IF NOT EXISTS t (n int);")
    baseline = "--spring.flyway.baseline-on-migrate=true", "--spring.flyway.baseline-version=0"
    with site.service(*baseline, "--spring.flyway.target=1") as first:
        assert first.has_started(), first.log()
    with site.service() as first, site.service() as second:
        assert first.has_started(), first.log()
        assert second.has_started(), second.log()
    assert site.sql("SELECT n FROM runs") == [(1,)]
    assert site.sql(HISTORY) == [("0", "BASELINE", True), ("1", "SQL", True), ("2", "SQL", True)]


def test_a_failed_migration_changes_nothing_and_runs_once_it_is_corrected(site):
    script = (
        "UPDATE account SET balance = balance + 1; CREATE TABLE t (n int); INSERT INTO t VALUES (1 / {});"
    )
    site.add_migration("V2__divides.sql", script.format(0))
    with site.service() as service:
        assert not service.has_started()
        assert "successfully rolled back" in service.log()
    assert site.sql(HISTORY) == [("1", "SQL", True)]
    assert site.sql("SELECT to_regclass('t')") == [(None,)]
    site.add_migration("V2__divides.sql", script.format(1))
    with site.service() as service:
        assert service.has_started(), service.log()
    assert site.sql("SELECT balance FROM account") == [(1,)]
