"""Advice of a source that follows PostgreSQL."""

import pytest

from tests.advice.following import advised, succeeds, written
from tests.postgres_server import postgres, postgres_server
from tests.source.mirrors import mirror

__all__ = ["mirror", "postgres", "postgres_server"]

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("way", ["repeat the command", "start the source"])
def test_a_locked_table_is_unpublished_later(mirror, monkeypatch, way):
    monkeypatch.setattr("stele.source.removal._ATTEMPTS_MAX", 2)
    mirror.sql("CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1)")
    mirror.follow("--table", "t", "--table", "u")
    with mirror.session() as session:
        session.execute("BEGIN; LOCK u IN SHARE MODE")
        advised(way, mirror.run("remove", "--table", "u").err)
    mirror.sql("INSERT INTO t VALUES (4); INSERT INTO u VALUES (2)")
    succeeds(mirror.run("remove", "--table", "u") if way == "repeat the command" else mirror.follow())
    assert mirror.published == {"t"}
    mirror.follow()
    assert sorted(each["id"] for each in written(mirror.ledger)) == [1, 2, 3, 4]
    assert written(mirror.ledger, "u") == [{"id": 1}]


@pytest.mark.parametrize("cure", ["DELETE FROM p", "UPDATE p SET name = NULL"])
def test_an_erased_row_does_not_return_under_a_new_key(mirror, cure):
    mirror.sql("CREATE TABLE p (id int PRIMARY KEY, name text)")
    mirror.sql("INSERT INTO p VALUES (1, 'Erika Muster'), (2, 'Max')")
    mirror.follow("--table", "p")
    mirror.ledger.erase("p", "1", "all", reason="asked")
    mirror.sql("ALTER TABLE p ALTER id TYPE bigint USING id + 10")
    command = advised(r"anonymize them .* `stele source (\w+)`", mirror.run("postgres", "--once").err)
    mirror.sql(f"{cure} WHERE id = 11")
    succeeds(mirror.run(*command))
    assert not mirror.has("Erika Muster")
    assert mirror.compare()["differences"] == []
    assert mirror.rows("p")["12"]["name"] == "Max"
