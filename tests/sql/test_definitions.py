"""Definitions in the transactions of the DB-API and of SQLAlchemy."""

import pandas as pd
import pytest
import sqlalchemy as sa
from alembic import command
from alembic.config import Config

import stele.sql

pytestmark = pytest.mark.system


def names(books):
    return {each.name for each in books.tables() if each.state == "active"} - {"postings", "notes"}


@pytest.fixture
def connection(engine):
    with engine.connect() as opened:
        yield opened.connection.dbapi_connection


@pytest.mark.parametrize("first", [None, "begin", "write"])
def test_a_definition_joins_a_transaction_that_was_begun_or_has_written(connection, books, first):
    cursor = connection.cursor()
    for table, end in ("a", connection.rollback), ("b", connection.commit):
        if first == "begin":
            connection.begin()
        elif first == "write":
            cursor.execute("INSERT INTO postings VALUE {'account': 'a'}")
        cursor.execute(f"CREATE TABLE {table} (n INT)")
        assert (table in names(books)) == (first is None)
        cursor.execute(f"INSERT INTO {table} (n) VALUES (1)")  # noqa: S608
        assert cursor.execute(f"SELECT * FROM {table}").description[0][:2] == ("n", "INT")  # noqa: S608
        end()
    assert names(books) == ({"a", "b"} if first is None else {"b"})
    assert books.query("SELECT VALUE n FROM b") == [1]


def test_a_provable_index_commits_the_definitions_before_it(connection, books):
    connection.begin()
    cursor = connection.cursor().execute("CREATE TABLE a (n INT)")
    cursor.execute("CREATE PROVABLE INDEX ON a (n)").execute("CREATE TABLE provable (n INT)")
    cursor.execute("INSERT INTO a (n) VALUES (1)")
    with pytest.raises(stele.sql.NotSupportedError):
        cursor.execute("CREATE PROVABLE INDEX ON provable (n)")
    assert names(books) == {"a"}
    connection.commit()
    cursor.execute("CREATE PROVABLE INDEX ON provable (n)")
    assert [len(books.indexes(each)) for each in sorted(names(books))] == [1, 1]


def test_only_an_explicit_transaction_of_sqlalchemy_holds_definitions_back(engine, books):
    with engine.connect() as connection:
        for table in "ab":
            connection.exec_driver_sql(f"CREATE TABLE {table}")
    with engine.connect() as connection, connection.begin() as transaction:
        sa.Table("c", sa.MetaData(), sa.Column("n", sa.Integer)).create(connection)
        assert [each["name"] for each in sa.inspect(connection).get_columns("c")] == ["n"]
        transaction.rollback()
    assert names(books) == {"a", "b"}


@pytest.mark.parametrize(
    ("values", "kind"),
    [
        (range(1001), None),
        ([0.5], sa.Numeric(5, 0)),
        ([1], sa.Numeric(99, 0)),
        ([1], sa.Time),
        (["x"], sa.Boolean),
    ],
    ids=["rows", "value", "definition", "compilation", "conversion"],
)
def test_a_failed_replacement_keeps_the_table(few_rows, engine, books, values, kind):
    pd.DataFrame({"n": [7]}).to_sql("copy", engine, index=False)
    options = {"index": False, "if_exists": "replace", "dtype": kind and {"n": kind}}
    with pytest.raises((sa.exc.SQLAlchemyError, pd.errors.DatabaseError)):
        pd.DataFrame({"n": values}).to_sql("copy", engine, **options)
    with engine.connect() as connection:
        connection.exec_driver_sql("SELECT * FROM copy")
        with pytest.raises((sa.exc.SQLAlchemyError, pd.errors.DatabaseError)):
            pd.DataFrame({"n": values}).to_sql("copy", connection, **options)
    assert books.query("SELECT VALUE n FROM copy") == [7]
    pd.DataFrame({"m": [8]}).to_sql("copy", engine, if_exists="replace")
    assert books.query("SELECT VALUE m FROM copy") == [8]


ENVIRONMENT = """from alembic import context
with context.config.attributes["engine"].connect() as connection:
    context.configure(connection)
    with context.begin_transaction():
        context.run_migrations()
"""
REVISION = """import sqlalchemy as sa
from alembic import op
revision, down_revision = {!r}, {!r}
def upgrade():
    op.create_table(revision, sa.Column("n", sa.Integer))
    op.execute({!r})
"""


def test_a_failed_migration_of_alembic_leaves_nothing(engine, books, tmp_path):
    (tmp_path / "env.py").write_text(ENVIRONMENT)
    (tmp_path / "versions").mkdir()
    for name, earlier, table in ("a", None, "a"), ("b", "a", "a"), ("c", "b", "absent"):
        text = REVISION.format(name, earlier, f"INSERT INTO {table} (n) VALUES (1)")  # noqa: S608
        (tmp_path / "versions" / f"{name}.py").write_text(text)
    config = Config(attributes={"engine": engine})
    config.set_main_option("script_location", str(tmp_path))
    with pytest.raises(sa.exc.ProgrammingError):
        command.upgrade(config, "c")
    assert names(books) == set()
    command.upgrade(config, "b")
    assert names(books) == {"a", "b", "alembic_version"}
    assert books.query("SELECT VALUE version_num FROM alembic_version") == ["b"]
