"""current_user and the other constants of a session, within statements of the ledger."""

from datetime import UTC, datetime, timedelta

import psycopg
import pytest

from stele.client import BlockingClient
from tests.gateway.conftest import running_gateway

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
