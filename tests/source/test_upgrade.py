"""A ledger that release 0.3.0 has mirrored goes on."""

# ruff: noqa: F401, F811

import pytest

from tests.postgres_server import postgres, postgres_server
from tests.releases import V0_3, V0_4, V0_8, python, tree_of
from tests.source.mirrors import mirror, node

pytestmark = pytest.mark.system

SCHEMA = """
CREATE TYPE mood AS ENUM ('low', 'high'); CREATE DOMAIN moods AS mood[];
CREATE TABLE kinds (id bigint PRIMARY KEY, n numeric, c char(4), j jsonb, r real, m moods, card text)
    PARTITION BY HASH (id);
CREATE TABLE kinds0 PARTITION OF kinds FOR VALUES WITH (MODULUS 1, REMAINDER 0);
INSERT INTO kinds VALUES (7, 9.50, 'ab', '{"a": 1.10}', 0.1, '{low}', 'secret');
CREATE TABLE keyless (v int); CREATE TABLE altered (LIKE t INCLUDING ALL); INSERT INTO altered TABLE t;
CREATE TABLE t_new (LIKE t INCLUDING ALL); CREATE TABLE gone (LIKE t INCLUDING ALL); INSERT INTO gone TABLE t
"""


def released(mirror, command, *options, release=V0_3):
    arguments = "source", command, mirror.ledger.name, mirror.dsn, *options
    return python(tree_of(release), "-m", "stele.cli", *arguments)


def test_only_what_has_changed_is_reconciled(mirror):
    mirror.sql(SCHEMA)
    released(mirror, "postgres", "--once", "--table", "public.*", "--exclude", "kinds.card")
    mirror.sql("DROP TABLE t, gone; ALTER TABLE t_new RENAME TO t; INSERT INTO t VALUES (5, 5)")
    released(mirror, "postgres", "--once")
    before = mirror.rows("kinds")["7"]
    mirror.sql("ALTER TABLE altered ALTER v TYPE int USING v * 100; UPDATE kinds SET id = 8")
    log = mirror.follow().err
    assert {name for name in ("kinds", "t", "altered") if f"reconciled {name} " in log} == {"altered"}
    assert mirror.rows("kinds") == {"8": before | {"id": "8"}}
    assert (mirror.rows().keys(), mirror.rows("t_new"), len(mirror.rows("gone"))) == ({"5"}, {}, 3)
    assert (mirror.compare()["rows"], mirror.has("secret")) == (5, False)
    assert mirror.run("reconcile", "-o", "json").json["altered"] == 0

    def types():
        return {each.name: each.mirrors for each in mirror.ledger.table("kinds").declaration.fields}

    assert not any(types().values())
    mirror.sql("DROP TABLE altered")
    mirror.follow("--upgrade-types")
    assert (len(mirror.rows("gone")), len(mirror.rows("altered"))) == (3, 3)
    assert (types()["n"], len(mirror.history("8", "kinds"))) == ("numeric", 1)


@pytest.mark.slow
def test_kept_tables_and_the_option_are_recalled_from_rewritten_settings(mirror):
    mirror.sql("CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO u TABLE t")
    mirror.sql("CREATE TABLE w (LIKE t INCLUDING ALL); INSERT INTO w TABLE t")
    released(mirror, "postgres", "--once", "--table", "public.*", release=V0_4)
    mirror.sql("DROP TABLE w")
    released(mirror, "postgres", "--once", release=V0_8)
    mirror.sql("DROP TABLE t")
    released(mirror, "postgres", "--once", "--keep-dropped", release=V0_8)
    released(mirror, "reconcile", "--table", "public.*", release=V0_4)
    mirror.sql("DROP TABLE u")
    mirror.follow()
    assert [len(mirror.rows(each)) for each in "tuw"] == [3, 3, 0]
    assert mirror.compare()["not_followed"].keys() == {'"public"."t"', '"public"."u"'}
