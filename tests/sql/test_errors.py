"""Errors have the classes of PEP 249, and keep those by which released programs catch them."""

import pytest
import sqlalchemy as sa

from stele import sql

CLASSES = ("DataError", "IntegrityError", "OperationalError", "ProgrammingError", "InternalError")
WRONG = {"ProgrammingError"}
VALUE = {"DataError", "ProgrammingError"}
EXISTS = {"ProgrammingError", "OperationalError"}
STATEMENTS = {
    "CREATE TABLE postings": EXISTS,
    "UNDROP TABLE postings": EXISTS,
    "CREATE INDEX by_account ON postings (n)": EXISTS,
    "INSERT INTO postings VALUE {'account': 'b'} AT 'k'": {"IntegrityError", "ProgrammingError"},
    "INSERT INTO postings VALUE {}": {"IntegrityError"},
    "UPDATE postings SET due = '2026-02-30'": {"DataError"},
    "SELECT 1 / 0": VALUE,
    "SELECT n % 0 FROM postings": VALUE,
    "UPDATE postings SET n = CAST(account AS INT)": VALUE,
    "SELECT CAST(1000 AS DECIMAL(2, 1))": VALUE,
    "SELECT 1e999": VALUE,
    "SELECT DATE '2026-02-30'": VALUE,
    "SELECT `2026-02-30T`": VALUE,
    "UPDATE postings SET account = 'x'".replace("x", "x" * 5000): VALUE,
    "SELECT * FROM absent": WRONG,
    "SELECT absent(1)": WRONG,
    "SELECT FROM": WRONG,
    "DROP INDEX absent ON postings": WRONG,
    "ALTER TABLE postings ADD n INT": WRONG,
    "CREATE TABLE other (a DECIMAL(99, 2))": WRONG,
}


def classes_of(error, module):
    return {name for name in CLASSES if isinstance(error, getattr(module, name))}


@pytest.mark.system
@pytest.mark.parametrize("isolation", ["SERIALIZABLE", "AUTOCOMMIT"])
def test_errors_have_their_classes_and_invite_no_retry(engine, books, isolation, subtests):
    books.query("CREATE UNIQUE INDEX by_account ON postings (account)")
    books.query("INSERT INTO postings VALUE {'account': 'a', 'n': 1} AT 'k'")
    engine = engine.execution_options(isolation_level=isolation)
    for statement, expected in STATEMENTS.items():
        with subtests.test(statement[:60]):
            with pytest.raises(sa.exc.DBAPIError) as caught, engine.begin() as connection:
                connection.exec_driver_sql(statement)
            assert classes_of(caught.value, sa.exc) == classes_of(caught.value.orig, sql) == expected
            assert not isinstance(caught.value.orig, sql.TransactionRollbackError)


def test_an_unknown_ledger_is_an_operational_error(engine):
    with pytest.raises(sa.exc.OperationalError) as caught:
        sa.create_engine(engine.url.set(database="absent")).connect()
    assert classes_of(caught.value, sa.exc) == classes_of(caught.value.orig, sql) == EXISTS
