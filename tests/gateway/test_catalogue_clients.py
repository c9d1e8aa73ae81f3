"""Clients that learn a ledger's tables from the catalogue, under access control."""

# ruff: noqa: E501, S608

from datetime import UTC, datetime, timedelta

import psycopg
import pytest

from stele.client import BlockingClient
from tests.gateway.conftest import running_gateway
from tests.postgres_server import postgres_server  # noqa: F401

pytestmark = pytest.mark.system

TABLES = (
    "CREATE TABLE entries (id bigint PRIMARY KEY, amount numeric(9, 2) NOT NULL, note varchar(8), at timestamptz)",
    "CREATE TABLE tickets (id int GENERATED ALWAYS AS IDENTITY, n bigserial, due timestamptz DEFAULT '2026-07-01 12:00')",
    "CREATE TABLE secret (id int)",
    "INSERT INTO entries SELECT n, n * 1.25, 'n' || n, to_timestamp(n * 86400) FROM generate_series(1, 9) n",
)


@pytest.fixture(scope="module")
def bank(start_for_module, postgres_server):  # noqa: F811
    """A gateway, and a token that cannot see the table `secret`. PostgreSQL has the same tables."""
    cluster = start_for_module(access_control=True)
    with BlockingClient(cluster.endpoints, token=cluster.token) as admin:
        admin.create_ledger("bank")
        token = admin.create_token("ann", datetime.now(UTC) + timedelta(hours=1))
        for role, table in (("reader", "entries"), ("writer", "entries"), ("reader", "tickets")):
            admin.add_grant("ann", role, ledger="bank", table=table)
    postgres_server.sql(f"SET TimeZone = 'UTC'; {';'.join(TABLES)}")
    with running_gateway(cluster.endpoints[0]) as gateway:
        database = gateway.database("bank")
        with psycopg.connect(database.dsn, password=cluster.token, autocommit=True) as connection:
            for each in TABLES:
                connection.execute(each)
        yield database, token


def test_postgres_fdw_imports_reads_and_inserts(bank, postgres_server):  # noqa: F811
    (database, token), sql = bank, postgres_server.sql
    sql(f"""
        CREATE EXTENSION postgres_fdw;
        CREATE SERVER ledger FOREIGN DATA WRAPPER postgres_fdw
            OPTIONS (host '{database.host}', port '{database.port}', dbname 'bank', fetch_size '2');
        CREATE USER MAPPING FOR postgres SERVER ledger OPTIONS (user 'ann', password '{token}');
        CREATE SCHEMA bank;
        IMPORT FOREIGN SCHEMA public FROM SERVER ledger INTO bank
    """)
    assert sql("SELECT ftrelid::regclass::text FROM pg_foreign_table ORDER BY 1") == [
        ("bank.entries",),
        ("bank.tickets",),
    ]
    query = "SELECT * FROM {}.entries WHERE amount > 3 AND at < '1970-01-30' AND note <> 'n5' ORDER BY id"
    for schema in ("bank", "public"):
        sql(f"INSERT INTO {schema}.entries VALUES (10, 7.5, 'new', '1970-01-20')")
    assert sql(query.format("bank")) == sql(query.format("public"))
    assert len(sql(query.format("bank"))) == 7


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT current_schemas(true), 'public.tickets'::regclass::text, to_regclass('tickets')",
        "SELECT attname, seqstart, seqmax, pg_get_serial_sequence('public.tickets', attname) FROM pg_attribute "
        "JOIN pg_sequence ON seqrelid = pg_get_serial_sequence(attrelid::regclass::text, attname)::regclass "
        "WHERE attrelid = 'public.tickets'::regclass AND attnum > 0 ORDER BY 1",
        # PostgreSQL writes a constant with its type.
        "SELECT replace(column_default, '::timestamp with time zone', '') FROM information_schema.columns "
        "WHERE table_schema = 'public' AND table_name = 'tickets' ORDER BY ordinal_position",
    ],
)
def test_the_catalogue_follows_the_settings(bank, postgres_server, statement):  # noqa: F811
    database, token = bank
    options = "-c search_path=pg_catalog -c TimeZone=Asia/Tokyo"
    with (
        psycopg.connect(database.dsn, password=token, options=options) as ours,
        psycopg.connect(postgres_server.dsn, options=options) as theirs,
    ):
        assert ours.execute(statement).fetchall() == theirs.execute(statement).fetchall()
