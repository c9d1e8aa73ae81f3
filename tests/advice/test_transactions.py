"""Transactions that are told to begin again have written nothing."""

from contextlib import closing

import pytest

from stele import sql
from tests.advice.following import advised, written
from tests.node.api.test_sessions import Open

IDLE_S = 600


@pytest.mark.parametrize("cause", ["aborted", "expired", "replaced table"])
def test_a_transaction_over_http_begins_again(node, books, cause):
    books.create_table("cars")
    first = Open(node, books.name)
    first.document("PUT", "a", 1)
    match cause:
        case "aborted":
            first.ask("DELETE", "")
        case "expired":
            node.advance(IDLE_S)
        case "replaced table":
            books.drop_table("cars")
            books.create_table("cars")
    advised("(again)", first.commit().json["detail"])
    second = Open(node, books.name)
    second.document("PUT", "a", 1)
    assert second.commit().status == 200
    assert written(books, "cars") == [{"n": 1}]


@pytest.mark.parametrize("cause", ["expired", "failed write"])
def test_a_transaction_of_the_database_api_is_rolled_back_and_repeated(node, books, cause):
    insert = "INSERT INTO t VALUE {'n': ?}"
    with closing(sql.connect(node.url, books.name)) as connection:
        cursor = connection.cursor()
        cursor.execute(insert, [1])
        if cause == "expired":
            node.advance(IDLE_S)
        else:
            with pytest.raises(ZeroDivisionError):
                cursor.executemany(insert, ([2 // n] for n in (1, 0)))
        with pytest.raises(sql.Error, match="roll back, and repeat"):
            cursor.execute(insert, [2])
        connection.rollback()
        for n in (1, 2):
            cursor.execute(insert, [n])
        connection.commit()
    assert sorted(each["n"] for each in written(books)) == [1, 2]
