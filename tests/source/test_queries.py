"""Queries of mirrored tables, through the gateway. PostgreSQL judges the answers.

STELE_TEST_MIRROR_QUERIES is the number of generated queries for each table.
"""

# ruff: noqa: F811, S608

import os
import random
from collections import Counter
from contextlib import closing
from datetime import time
from typing import NamedTuple

import psycopg
import pytest

from stele.cli.main import run
from stele.cli.process.exits import Exit
from stele.client import BlockingClient, Invalid
from tests import releases
from tests.gateway.conftest import gateway  # noqa: F401
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.query.postgres_comparison import Answer, Connection, Failure
from tests.source import typed_queries
from tests.source.typed_queries import KINDS, SUPPORTED

pytestmark = pytest.mark.system

QUERIES = int(os.environ.get("STELE_TEST_MIRROR_QUERIES", "100"))
INDEXED = ("int8", "numeric(12,2)", "float8", "text", "char(4)", "date", "timestamp", "mood")
TEXT_OIDS = (25, 1009)
USERS_OIDS_FROM = 16_384


class Mirror(NamedTuple):
    database: object
    ledger: object
    gateway: object
    ours: Connection
    theirs: Connection

    def source(self, command, *options, tree=None):
        arguments = ["source", command, self.ledger.name, self.database.dsn, *options]
        arguments += ["--endpoints", self.gateway.endpoint]
        if tree is None:
            assert run(arguments) == Exit.OK
        else:
            releases.python(tree, "-m", "stele.cli", *arguments)

    def follow(self, tree=None):
        self.source("postgres", "--once", "--table", "public.*", tree=tree)

    def check(self, text):
        found = self.ours.run(text)
        assert isinstance(found, Answer), found
        assert found == self.theirs.run(text)

    def warnings(self, text):
        found = []
        with psycopg.connect(self.gateway.dsn, autocommit=True) as connection:
            connection.add_notice_handler(lambda notice: found.append(notice.message_primary))
            connection.execute(text)
        return found


@pytest.fixture
def mirror(postgres, gateway, stele_ledger_name):
    postgres.sql(f"ALTER DATABASE {postgres.database} SET TimeZone = 'UTC'")
    served = gateway.database(stele_ledger_name)
    with (
        BlockingClient(gateway.endpoint) as client,
        closing(Connection(served.dsn)) as ours,
        closing(Connection(postgres.dsn)) as theirs,
    ):
        yield Mirror(postgres, client.ledger(stele_ledger_name), served, ours, theirs)


def agree(query, found, expected):
    """A type that the dialect lacks is described as text, and an array of a domain as one of its base."""
    if isinstance(found, Failure):
        return not found.sqlstate.startswith(("XX", "08"))
    if isinstance(expected, Failure):
        return False
    is_supported = all(each in SUPPORTED for each in query.kinds)
    for ours, theirs in zip(found.types, expected.types, strict=True):
        if ours != theirs and theirs < USERS_OIDS_FROM and (is_supported or ours not in TEXT_OIDS):
            return False
    arranged = list if query.is_ordered else lambda rows: sorted(rows, key=repr)
    return (found.names, arranged(found.rows)) == (expected.names, arranged(expected.rows))


@pytest.mark.timeout(300)
def test_generated_queries_give_postgresqls_answer_or_an_error(mirror):
    chance = random.Random(QUERIES)
    mirror.database.sql(typed_queries.TYPES)
    for name in ("plain", "odd", "indexed"):
        mirror.database.sql(typed_queries.table(chance, name, has_odd_values=name != "plain"))
    mirror.follow()
    for column in ("id", *[name for name, kind in KINDS.items() if kind.type in INDEXED]):
        assert isinstance(mirror.ours.run(f"CREATE INDEX ON indexed ({column})"), Answer)
    counts, wrong = Counter(), []
    for name in ("plain", "odd", "indexed") * QUERIES:
        query = typed_queries.query(chance, name)
        found, expected = (each.run(query.text, query.parameters) for each in (mirror.ours, mirror.theirs))
        group = f"{name}, {'supported' if all(each in SUPPORTED for each in query.kinds) else 'lacking'}"
        counts[group, "valid"] += isinstance(expected, Answer)
        counts[group, "answered"] += isinstance(found, Answer)
        if not agree(query, found, expected):
            wrong.append(f"{query.text} {query.parameters} {query.kinds[0].type}:\n {found}\n {expected}")
    print(*sorted(counts.items()), sep="\n")
    assert not wrong, f"{len(wrong)} differ:\n" + "\n".join(sorted(wrong, key=len)[:30])
    assert counts["plain, supported", "answered"] >= 0.9 * counts["plain, supported", "valid"] > 0

    for column, kind in KINDS.items():
        selected = [column] * (kind.type != "bpchar") + [f"{column}::text"] * (kind.type != "xml")
        selected += [f"{column} IS NULL"] * (kind.type != "pair")
        text = f"SELECT {', '.join(selected)} FROM plain ORDER BY id"
        assert mirror.ours.run(text).rows == mirror.theirs.run(text).rows, kind.type
        text = f"SELECT id FROM odd WHERE {column} IS NOT NULL ORDER BY id"
        found = mirror.ours.run(text)
        assert isinstance(found, Failure) if kind.type == "pair" else found == mirror.theirs.run(text)
    assert mirror.warnings("SELECT id FROM plain") == []


EQUALITY = [
    "SELECT id, v = {0}, v IN ({0}, {1}), v <> $1 FROM t ORDER BY id",
    "SELECT min(id), count(DISTINCT v) FROM t GROUP BY v ORDER BY 1",
    "SELECT a.id, b.id FROM t a JOIN t b USING (v) ORDER BY 1, 2",
]
ORDER = [*EQUALITY, "SELECT id, v < $1, v BETWEEN {0} AND {1} FROM t ORDER BY v, id"]
EXTREMES = [*ORDER, "SELECT min(v), max(v) FROM t"]
OPERATIONS = {
    "time": (EXTREMES, ["9:00", "10:00:00.50", "24:00", "10:00:00", "09:00:00.000"]),
    "money": ([*EXTREMES, "SELECT sum(v), min(v - {0}) FROM t"], ["-9.5", "$1,000", "20"]),
    "oid": ([*EXTREMES, "SELECT count(*) FROM t WHERE v IN (7, 8)"], ["7", "4294967295", "100"]),
    "macaddr": (ORDER, ["08-00-2B-01-02-03", "f8:00:2b:01:02:03"]),
    "name": (ORDER, ["B", "a"]),
    "varbit": (ORDER, ["01", "1", "010", ""]),
    "inet": (
        EXTREMES,
        ["10.0.0.1/32", "::FFFF:102:304", "::102:304", "10.0.0.1/8", "0::1", "1:0:0:2:0:0:0:3/64"],
    ),
    "cidr": (EXTREMES, ["10.0.0.1", "2001:DB8::/32", "10.0.0.0/8"]),
    "timetz": (EQUALITY, ["9:00+02", "07:00+00", "12:30+05:30"]),
    "int4range": (EQUALITY[1:], ["[1,2]", "[1,3)", "empty"]),
    "point": (["SELECT count(v) OVER (), coalesce(v, v), concat(v, '.') FROM t ORDER BY id"], ["(1,2)"]),
}


def test_types_that_only_mirrors_have_compare_as_in_postgresql(mirror):
    for name, (_, values) in OPERATIONS.items():
        rows = ", ".join(f"({typed_queries.quoted(each)})" for each in (*values, None))
        mirror.database.sql(
            f"CREATE TABLE t_{name} (id serial PRIMARY KEY, v {name}); INSERT INTO t_{name} (v) VALUES {rows}"
        )
    mirror.follow()
    for name, (forms, values) in OPERATIONS.items():
        for form in forms:
            text = form.format(*map(typed_queries.quoted, values)).replace(" t", f" t_{name}")
            for given in [[each] for each in values] if "$1" in text else [[]]:
                found = mirror.ours.run(text, given)
                assert isinstance(found, Answer), (text, found)
                assert found.rows == mirror.theirs.run(text, given).rows, text
    assert mirror.ours.run("SELECT v FROM t_timetz ORDER BY v").sqlstate == "0A000"
    with psycopg.connect(mirror.gateway.dsn) as connection:
        found = connection.execute("SELECT id FROM t_time WHERE v = %b AND v = %t", [time(10)] * 2)
        assert found.fetchall() == [(4,)]


@pytest.mark.extended
def test_a_reconcile_gives_a_time_its_type_and_keeps_its_history(mirror):
    mirror.database.sql("CREATE TABLE t (id int PRIMARY KEY, v time); INSERT INTO t VALUES (1, '9:00')")
    mirror.follow(releases.tree_of(releases.V0_4))
    mirror.source("reconcile")
    mirror.follow()
    mirror.check("SELECT id FROM t WHERE v < '11:00'")
    assert mirror.ours.run("SELECT h.data.v FROM history(t) h").rows == [["09:00:00"]]


def test_values_that_are_set_aside_are_not_null(mirror):
    mirror.database.sql(
        "CREATE TABLE t (id int8 PRIMARY KEY, until date, body text); "
        "INSERT INTO t VALUES (1, 'infinity', 'a'), (2, '2026-01-01', repeat('x', 2000000)), (3, NULL, NULL)"
    )
    mirror.follow()
    for _ in ("scan", "index"):
        mirror.check("SELECT id FROM t WHERE until IS NULL OR body IS NULL")
        mirror.check("SELECT id, until::text FROM t ORDER BY id")
        for text in ("SELECT id FROM t WHERE until > '2027-01-01'", "SELECT count(body) FROM t"):
            assert mirror.ours.run(text).sqlstate == "0A000"
        mirror.ours.run("CREATE INDEX ON t (until)")


def test_mirrored_times_follow_the_zone_of_the_session(mirror):
    mirror.database.sql(
        "CREATE TABLE t (id int PRIMARY KEY, a timestamptz, b timestamp, c timestamptz); "
        "INSERT INTO t VALUES (1, '2026-11-01 06:30Z', '2026-11-01 01:30', 'infinity'), "
        "(2, '2026-11-01 05:30Z', '2026-11-01 01:30', '0044-03-15 12:00Z BC')"
    )
    mirror.follow()
    for each in (mirror.ours, mirror.theirs):
        each.run("SET TIME ZONE 'America/New_York'")
    mirror.check("SELECT a, b, a::text, b::timestamptz::text, a = b FROM t ORDER BY id")
    mirror.check("SELECT c::text FROM t WHERE b = '2026-11-01 06:30Z'::timestamptz AND id = 1")
    assert mirror.ours.run("SELECT c::text FROM t").sqlstate == "0A000"


def test_indexes_answer_conditions_on_mirrored_columns(mirror):
    mirror.database.sql(
        "CREATE TABLE t (id int8 PRIMARY KEY, n int, day date, code text); "
        "INSERT INTO t SELECT n, n, date '2026-01-01' + n, 'c' || n FROM generate_series(1, 300) n"
    )
    mirror.follow()
    for column in ("id", "day", "code"):
        assert isinstance(mirror.ours.run(f"CREATE INDEX ON t ({column})"), Answer)
    # A scan would reach the row that fails.
    for condition in ("id = 7", "id IN (7, 8)", "day < '2026-01-09'", "code = 'c7'", "code LIKE 'c7%'"):
        text = f"SELECT id FROM t WHERE 1 / (n - 150) < 1 AND {condition} ORDER BY n"
        assert mirror.ours.run(text) == mirror.theirs.run(f"SELECT id FROM t WHERE {condition} ORDER BY n")


def test_types_follow_the_columns_and_the_past_keeps_its_own(mirror):
    mirror.database.sql(
        "CREATE TABLE t (id int PRIMARY KEY, a text, b numeric, c char(3), d int8, e varchar(3)); "
        "INSERT INTO t VALUES (1, '9.5', 9.50, 'x', 7, 'e'), (2, '100', 100.00, 'y', 8, 'f')"
    )
    mirror.follow()
    before = mirror.ledger.table("t").read_seq
    mirror.database.sql(
        "ALTER TABLE t ALTER a TYPE numeric USING a::numeric, ALTER id TYPE int8, ALTER c TYPE char(5), "
        "ALTER e TYPE text"
    )
    mirror.follow()
    mirror.check("SELECT * FROM t ORDER BY a")
    mirror.check(
        "SELECT column_name, data_type, column_default, character_maximum_length "
        "FROM information_schema.columns WHERE table_name = 't' ORDER BY ordinal_position"
    )
    assert mirror.ours.run(f"SELECT max(a), max(b) FROM t AS OF SEQ {before}").rows == [["9.5", "100.00"]]
    past = mirror.ours.run("SELECT max(h.data.b), min(h.data.d / 2), max(h.data.e) FROM history(t) h")
    assert past.rows == [["100.00", "3", "f"]]
    assert mirror.ours.run("SELECT max(h.data.a) FROM history(t) h").sqlstate == "42703"
    with pytest.raises(Invalid):
        mirror.ledger.create_table("u", ["a STRING MIRRORS '*/ 1 /*'"])


@pytest.mark.extended
def test_tables_of_the_first_map_keep_their_forms_and_warn(mirror):
    old = releases.tree_of(releases.V0_3)
    mirror.database.sql(typed_queries.TYPES)
    mirror.database.sql(typed_queries.table(random.Random(1), "earlier", has_odd_values=True))
    mirror.follow(old)
    declared = mirror.ledger.table("earlier").declaration
    mirror.database.sql(typed_queries.table(random.Random(1), "later", has_odd_values=True))
    mirror.follow()
    mirror.source("reconcile")
    mirror.source("compare")
    assert mirror.ledger.table("earlier").declaration == declared
    assert mirror.ledger.table("later").declaration.released_form == declared
    earlier, later = (repr([*mirror.ledger.query(f"SELECT * FROM {each}")]) for each in ("earlier", "later"))
    assert earlier == later
    for source in (
        "earlier",
        "history(earlier)",
        f"earlier AS OF SEQ {mirror.ledger.table('later').read_seq}",
    ):
        assert len(mirror.warnings(f"SELECT count(*) FROM {source}")) == 1
    assert mirror.warnings("SELECT count(*) FROM later") == []
    # The released client reads and verifies the new declarations.
    releases.python(
        old, "-m", "stele.cli", "verify", mirror.ledger.name, "--endpoints", mirror.gateway.endpoint
    )
