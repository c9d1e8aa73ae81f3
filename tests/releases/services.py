"""A source, a gateway and a log receiver of a release, each under the load of an application.

They run in the current folder, and the variables of `stele` name the cluster.
"""

import itertools
import json
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import psycopg

from chaos.lab.access import TOKEN
from tests.forks import environment_of
from tests.ports import free_port
from tests.receiver.running import key_secret_option
from tests.releases.writing import wait_for_more
from tests.waiting import HANG_S, eventually

MIRROR, PAYMENTS = "shop", "payments"
"""The ledgers of the source and of the gateway."""
SCHEMA = (
    "CREATE TABLE accounts (id int PRIMARY KEY, transfers int NOT NULL CHECK (transfers >= 0))",
    "CREATE TABLE transfers (id int PRIMARY KEY, account int REFERENCES accounts, amount numeric(8, 2))",
    "INSERT INTO accounts VALUES (1, 0)",
)
NOTHING_WRITTEN = ("40001", "57P03")
OUTCOME_UNKNOWN = ("08007", "57P01", None)
"""The SQLSTATEs that a restart may cause. A broken connection has none."""
PAUSE_S = 0.1
TRANSFERS_PER_STEP = RECORDS_PER_STEP = 10


class Service:
    """A command of `stele` that runs until it is stopped."""

    def __init__(self, *arguments):
        self._arguments, self.log = arguments, Path(f"{arguments[0]}-{arguments[1]}.log")

    @contextmanager
    def running(self, tree):
        self.start(tree)
        try:
            yield self
        finally:
            self._process.kill()
            self._process.wait()

    def start(self, tree):
        command = [sys.executable, "-Pm", "stele.cli", *self._arguments]
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log, env=environment_of(tree))

    def check(self):
        assert self._process.poll() is None, self.log.read_text()

    def stop(self):
        self.check()
        self._process.terminate()
        self._process.wait(HANG_S)

    def restart(self, tree):
        self.stop()
        self.start(tree)


class Application:
    """Numbers its transfers, and never repeats one. Each is a transaction that also counts it."""

    def __init__(self, dsn):
        self.dsn = dsn
        self.acknowledged, self.unknown = [], []
        self._numbers, self._stops = itertools.count(), threading.Event()

    def sql(self, statement):
        with psycopg.connect(self.dsn, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    @contextmanager
    def running(self):
        for statement in SCHEMA:
            self.sql(statement)
        with ThreadPoolExecutor(1) as thread:
            self._writing = thread.submit(self._write)
            try:
                yield self
            finally:
                self._stops.set()

    def _write(self):
        while not self._stops.wait(PAUSE_S):
            try:
                connection = psycopg.connect(self.dsn)
            except psycopg.OperationalError:
                continue  # The gateway is restarting. If it stays away, `transfer_more` times out.
            with closing(connection):
                while not self._stops.wait(PAUSE_S) and not connection.broken:
                    self._transfer(connection, next(self._numbers))

    def _transfer(self, connection, number):
        try:
            with connection.transaction():
                connection.execute("INSERT INTO transfers VALUES (%s, 1, 9.50)", [number])
                connection.execute("UPDATE accounts SET transfers = transfers + 1 WHERE id = 1")
        except psycopg.Error as error:
            if error.sqlstate in OUTCOME_UNKNOWN:
                self.unknown.append(number)
            elif error.sqlstate not in NOTHING_WRITTEN:
                raise
        else:
            self.acknowledged.append(number)

    def transfer_more(self):
        def count():
            assert not self._writing.done(), self._writing.result()
            return len(self.acknowledged)

        wait_for_more(count, TRANSFERS_PER_STEP, "it transfers")

    def stop(self):
        self._stops.set()
        self._writing.result()

    def check_transfers(self, ledger):
        """The ledger has each acknowledged transfer, no refused one, and each count exactly once."""
        stored = set(ledger.rows("SELECT VALUE id FROM transfers"))
        assert stored - set(self.unknown) == set(self.acknowledged)
        counts = [revision.data["transfers"] for revision in ledger.history("accounts", "1")]
        # A source's history begins with the count at its copy.
        assert counts == list(range(len(stored), counts[-1] - 1, -1))
        assert len(counts) > TRANSFERS_PER_STEP


class Shipper:
    """Numbers its log records, and sends each until the receiver acknowledges it."""

    def __init__(self, address):
        self.acknowledged = 0
        self._address, self._stops = address, threading.Event()

    @contextmanager
    def running(self):
        with ThreadPoolExecutor(1) as thread:
            self._shipping = thread.submit(self._ship)
            try:
                yield self
            finally:
                self._stops.set()
        self._shipping.result()

    def _ship(self):
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
        while not self._stops.wait(PAUSE_S):
            with closing(HTTPConnection(self._address, timeout=HANG_S)) as connection:
                try:
                    connection.request("POST", "/", json.dumps({"id": self.acknowledged}), headers)
                    status = connection.getresponse().status
                except (OSError, HTTPException):
                    continue  # The receiver is restarting. If it stays away, `ship_more` times out.
            if status == HTTPStatus.OK:
                self.acknowledged += 1
            else:
                assert status == HTTPStatus.SERVICE_UNAVAILABLE

    def ship_more(self):
        def count():
            assert not self._shipping.done(), self._shipping.result()
            return self.acknowledged

        wait_for_more(count, RECORDS_PER_STEP, "it ships")

    def check_records(self, periods):
        """Each acknowledged record is stored, and no period has a record twice."""
        stored = set()
        for ledger in periods:
            numbers = list(ledger.rows("SELECT VALUE id FROM events"))
            assert len(numbers) == len(set(numbers)) > 0
            stored.update(numbers)
        assert stored - {self.acknowledged} == set(range(self.acknowledged))


@contextmanager
def receiver(tree, series):
    """Yield a log receiver, and the shipper that writes through it."""
    address = f"127.0.0.1:{free_port()}"
    options = "--series", "--id-field", "id", "--listen", address, key_secret_option(Path.cwd())
    service = Service("gateway", "logs", series, *options)
    with service.running(tree), Shipper(address).running() as shipper:
        yield service, shipper


@contextmanager
def source(tree, postgres):
    """Yield a source, and the application that writes to its database."""
    service = Service("source", "postgres", MIRROR, postgres.dsn, "--table", "public.*")
    with Application(postgres.dsn).running() as application, service.running(tree):
        yield service, application


@contextmanager
def gateway(tree):
    """Yield a gateway, and the application that writes through it."""
    address = f"127.0.0.1:{free_port()}"
    with Service("gateway", "postgres", "--listen", address).running(tree) as service:
        eventually(lambda: service.check() or address in service.log.read_text(), "the gateway listens")
        with Application(f"postgresql://me:{TOKEN}@{address}/{PAYMENTS}").running() as application:
            yield service, application
