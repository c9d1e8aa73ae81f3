"""The documents of dropped tables are kept or deleted."""

# ruff: noqa: F401, F811

import pytest

from stele.client import Forbidden, Ledger
from tests.postgres_server import postgres, postgres_server
from tests.source.mirrors import mirror, node

pytestmark = pytest.mark.system


def copy(mirror, *names):
    for name in names:
        mirror.sql(f"CREATE TABLE {name} (LIKE t INCLUDING ALL); INSERT INTO {name} TABLE t")


def test_documents_stay_until_another_table_takes_the_name(mirror):
    copy(mirror, "u")
    mirror.follow("--table", "t", "--table", "u", "--keep-dropped")
    mirror.sql("INSERT INTO t VALUES (4, 4); DROP TABLE t, u")
    mirror.follow("--table", "t")
    assert mirror.run("reconcile", "--table", "t").code == 0
    assert len(mirror.rows()) == 4
    assert [each.context for each in mirror.history("settings", "_postgres")].count({"dropped": "t"}) == 1
    assert "kept" in mirror.compare()["not_followed"]['"public"."t"']

    mirror.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (9)")
    copy(mirror, "u")
    assert "deleted" in mirror.follow("--exclude-table", "u").err
    assert (mirror.rows().keys(), len(mirror.rows("u"))) == ({"9"}, 3)


def test_protected_tables_are_kept_unless_deletion_is_asked_for(mirror):
    names = "held", "one", "retained"
    copy(mirror, *names)
    mirror.follow("--table", "public.*")
    mirror.ledger.place_hold("held", reason="case")
    mirror.ledger.place_hold("one", reason="case", key="1")
    mirror.ledger.set_retention("retained", keep_days=10)
    mirror.sql("DROP TABLE t, held, one, retained")
    assert "deleted" in mirror.follow().err
    assert [len(mirror.rows(each)) for each in ("t", *names)] == [0, 3, 3, 3]
    mirror.follow("--no-keep-dropped")
    assert not any(mirror.rows(each) for each in names)
    assert mirror.compare()["not_followed"] == {}


def test_a_table_with_unknown_rules_is_kept(mirror, monkeypatch):
    async def refuse(*_, **__):
        raise Forbidden("no permission")

    monkeypatch.setattr(Ledger, "retention", refuse)
    with mirror.running(tables=["t"]) as source:
        source.until_reported("following")
        mirror.sql("DROP TABLE t")
        source.until_reported("kept")
        assert len(mirror.rows()) == 3
        assert mirror.run("reconcile", "--no-keep-dropped").code == 0
    assert mirror.rows() == {}
