"""current_user and the other constants of a session, within statements of the ledger."""

import json
from datetime import UTC, datetime, timedelta
from uuid import UUID

import psycopg
import pytest

from stele.client import BlockingClient, TrustPolicy
from tests.gateway.conftest import running_gateway
from tests.gateway.test_connections import in_thread

pytestmark = pytest.mark.system

ALL = "current_user, session_user, current_role, user, current_database(), current_catalog"
ALL += ", current_schema, version()"


def test_gateway_catalogue_and_ledger_give_the_same_values(database):
    with psycopg.connect(database.dsn, user="José %", autocommit=True) as connection:
        connection.execute("CREATE TABLE t (id int PRIMARY KEY)")
        connection.execute("INSERT INTO t VALUES (1)")
        alone = connection.execute(f"SELECT {ALL}").fetchone()
        assert alone[:7] == (*["José %"] * 4, database.name, database.name, "public")
        for rest in (", 1", ", now()", ", 1.5 * %s", " FROM t", " FROM pg_am LIMIT 1"):
            parameters = [2] * rest.count("%s")
            assert connection.execute(f"SELECT {ALL}{rest}", parameters).fetchone()[:8] == alone
        with pytest.raises(psycopg.errors.UndefinedColumn):
            connection.execute("SELECT now(), current_user, nothing")
        with pytest.raises(psycopg.errors.FeatureNotSupported):
            connection.execute("SELECT now(), current_user FROM pg_am")


def test_set_role_accepts_only_the_own_role(database):
    with psycopg.connect(database.dsn, user="Ann", autocommit=True) as connection:
        for rest in (
            "ROLE 'Ann'",
            'SESSION ROLE "Ann"',
            "LOCAL ROLE NONE",
            "role TO DEFAULT",
            "role = 'Ann'",
        ):
            assert connection.execute(f"SET {rest}").statusmessage == "SET"
        for role in ("Ann", "'ben'"):  # Without quotes, the name is ann.
            with pytest.raises(psycopg.errors.FeatureNotSupported, match="another role"):
                connection.execute(f"SET ROLE {role}")
        assert connection.execute("SELECT current_user").fetchone() == ("Ann",)


def test_current_user_is_the_principal_of_each_token(start_for_module):
    cluster, tokens = start_for_module(access_control=True), {}
    with BlockingClient(cluster.endpoints, token=cluster.token) as admin:
        admin.create_ledger("bank")
        for name in ("ann", "ben"):
            tokens[name] = admin.create_token(name, datetime.now(UTC) + timedelta(hours=1))
            for role in ("reader", "writer"):
                admin.add_grant(name, role, ledger="bank")
    with running_gateway(cluster.endpoints[0]) as gateway:
        dsn = gateway.database("bank").dsn
        with psycopg.connect(dsn, password=cluster.token, autocommit=True) as connection:
            connection.execute("CREATE TABLE notes (owner text, author text DEFAULT current_user)")
            connection.execute("CREATE INDEX ON notes (owner)")
        for name, token in tokens.items():
            with psycopg.connect(dsn, user="root", password=token, autocommit=True) as connection:
                with pytest.raises(psycopg.Error):
                    connection.execute("SET session_authorization = root")
                connection.execute("INSERT INTO notes VALUES (current_user)")
                with connection.transaction():
                    connection.execute("INSERT INTO notes VALUES (current_user)")
                    assert connection.execute("SELECT now(), current_user").fetchone()[1] == name
                for _ in range(3):  # Plans are kept, and shared between principals.
                    own = connection.execute("SELECT * FROM notes WHERE owner = current_user").fetchall()
                    assert own == [(name, name)] * 2


def test_a_cast_gives_a_parameter_of_a_receipt_its_type(database):
    """pgx encodes each parameter in the type that the server describes."""
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        connection.pgconn.prepare(b"s", b"SELECT stele_receipt($1, $2::uuid, $3::int)")
        described = connection.pgconn.describe_prepared(b"s")
        names = [connection.adapters.types[described.param_type(place)].name for place in range(3)]
        assert names == ["text", "uuid", "int4"]


def test_a_receipt_takes_a_key_as_drivers_send_it(stele_endpoint, stele_ledger_name, stele_policy):
    key = UUID("a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11")
    with (
        in_thread(stele_endpoint, trust=TrustPolicy.parse(stele_policy)) as port,
        psycopg.connect(
            host="127.0.0.1", port=port, dbname=stele_ledger_name, user="ann", autocommit=True
        ) as connection,
    ):
        connection.execute("CREATE TABLE u (id uuid PRIMARY KEY)")
        connection.execute("CREATE TABLE n (id bigint PRIMARY KEY)")
        connection.execute("INSERT INTO u VALUES (%s)", [key])
        connection.execute("INSERT INTO n VALUES (7), (-7)")

        def proved_key(arguments, parameters=None, cursor=psycopg.Cursor):
            [text] = cursor(connection).execute(f"SELECT stele_receipt({arguments})", parameters).fetchone()
            receipt = json.loads(text)
            assert receipt["kind"] != "absence", arguments
            return receipt["key"]

        for table, value in (("u", key), ("n", 7), ("n", -7)):
            assert proved_key("%s, %s", [table, value], psycopg.ClientCursor) == str(value)  # Django
            assert proved_key("%s, %s, %s", [table, value, 0]) == str(value)
            assert proved_key("%b, %b", [table, value]) == str(value)
        for arguments, stored in (
            (f"('u'), ('{key}'::uuid), ('0'::int4)", key),  # JDBC with preferQueryMode=simple
            ("('n'), ('-7'::int8)", -7),
            (f"'u', CAST('{{{key.hex.upper()}}}' AS uuid)::text", key),
            ("'n'::varchar, '007'::integer, 0::bigint", 7),
        ):
            assert proved_key(arguments) == str(stored)
        assert proved_key("'u', %s::uuid", [key.hex]) == str(key)  # node-postgres sends untyped texts.
        assert connection.execute("SELECT stele_receipt('u', NULL::uuid)").fetchone() == (None,)

        for arguments, sqlstate, advice in (
            (f"'u', '{key.hex}'", "22023", "lower case with hyphens"),
            ("'u', 'a0'::uuid", "22P02", "uuid"),
            ("'n', '70000'::int2", "22003", "out of range"),
            ("'n', '7'::date", "0A000", "cast to text, uuid or an integer"),
        ):
            with pytest.raises(psycopg.Error, match=advice) as refused:
                proved_key(arguments)
            assert refused.value.sqlstate == sqlstate
