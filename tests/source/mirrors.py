"""A real database, and the ledger of a real node that follows it."""

import asyncio
import itertools
import json
import threading
from contextlib import closing, contextmanager, suppress

import pytest

from stele.client import BlockingClient, Client, SteleError, TrustPolicy
from stele.common.observer import Observer
from stele.source.errors import NotReady
from stele.source.options import Options
from stele.source.postgres import Source
from tests.commands import stele
from tests.node.served import ServedNode
from tests.waiting import eventually

LARGE = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)"
"""A text that PostgreSQL stores in TOAST."""

_numbers = itertools.count()


class Running(threading.Thread):
    """A source in a thread. `notices` has what it has reported, and `error` what has ended it."""

    def __init__(self, url, ledger, options):
        super().__init__()
        self.notices, self.error, self.metrics = [], None, None
        self._arguments, self._stops = (url, ledger, options), threading.Event()

    def run(self):
        asyncio.run(self._run(*self._arguments))

    async def _run(self, url, ledger, options):
        async with Client(url, trust=TrustPolicy.on_first_use(), typed=False) as client:
            source = Source(client, ledger, options, Observer(self.notices.append))
            self.metrics, following = source.metrics, asyncio.create_task(source.run())
            while not (await asyncio.wait([following], timeout=0.02))[0]:
                if self._stops.is_set() and not following.cancelling():
                    following.cancel()
            try:
                with suppress(asyncio.CancelledError):
                    following.result()
            except (SteleError, NotReady) as error:
                self.error = error

    def stop(self):
        self._stops.set()
        self.join()

    def until(self, condition, what):
        def holds():
            assert self.is_alive(), (self.error, self.notices)
            return condition()

        eventually(holds, what)

    def until_reported(self, *words):
        self.until(lambda: any(all(word in each for word in words) for each in self.notices), words)

    def metric(self, name, **labels):
        labels["ledger"] = self._arguments[1]
        return self.metrics.registry.get_sample_value(f"stele_source_{name}", labels)


class Mirror:
    """`dsn` is that of the source, by default with the superuser."""

    def __init__(self, database, url, ledger):
        self.database, self.url, self.ledger, self.sql, self.dsn = (
            database,
            url,
            ledger,
            database.sql,
            database.dsn,
        )

    def run(self, command, *options):
        return stele("source", command, self.ledger.name, self.dsn, *options)

    def follow(self, *options, code=0):
        done = self.run("postgres", "--once", *options)
        assert done.code == code, done.err
        return done

    def compare(self, code=0):
        done = self.run("compare", "--wait-s", 0, "-o", "json")
        assert done.code == code, done.err
        return done.json

    def differences(self):
        return {(each["kind"], each["key"]) for each in self.compare(6)["differences"]}

    @contextmanager
    def running(self, **options):
        source = Running(self.url, self.ledger.name, Options(self.dsn, **options))
        source.start()
        try:
            yield source
        finally:
            source.stop()

    @contextmanager
    def session(self):
        """A cursor of the application, whose statements fail if they wait a second for a lock."""
        with closing(self.database.connect()) as connection, connection.cursor() as cursor:
            cursor.execute("SET lock_timeout = '1s'")
            yield cursor

    def as_role(self, rights=""):
        """Let the source use a new role, which may read all tables and is no superuser. Returns its name."""
        role = f"role{next(_numbers)}"
        self.sql(
            f"CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'x' IN ROLE pg_read_all_data;"
            + rights.format(role)
        )
        self.dsn = self.database.dsn_of(f"{role}:x")
        return role

    @property
    def slot(self):
        return self.ledger.get("_postgres", "settings").data["slot"]

    @property
    def published(self):
        return {name for (name,) in self.sql("SELECT prrelid::regclass::text FROM pg_publication_rel")}

    def rows(self, table="t"):
        return {each.key: each.data for each in self.ledger.scan(table)}

    def history(self, key, table="t"):
        return [*self.ledger.history(table, key)][::-1]

    def has(self, text):
        """Whether the journal has a text anywhere."""
        return json.dumps(text)[1:-1].encode() in b"".join(self.ledger.export())


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


@pytest.fixture
def mirror(node, postgres, monkeypatch, tmp_path):
    """With a table t of three rows, which is not followed yet."""
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path))
    monkeypatch.setattr("stele.source.watcher.INTERVAL_S", 0.1)
    postgres.sql("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)")
    with BlockingClient(node.url, typed=False) as client:
        yield Mirror(postgres, node.url, client.ledger(client.create_ledger(f"mirror{next(_numbers)}").name))
