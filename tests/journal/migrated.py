"""A ledger that has gone through every kind of migration."""

from chaos.lifecycle.migration_story import MIGRATIONS, commit, outcome, wrong_answers

BULK_ROWS = 10_000


def poster(node, ledger):
    return lambda path, body: node.ask("POST", f"/v1/ledgers/{ledger}/{path}", body).json


def migrate(post, between=lambda: None):
    """Commit all migrations, and call `between` after each. Returns their last blocks."""
    seqs = []
    for each in MIGRATIONS:
        seqs.append(commit(post, each.statements))
        between()
    return seqs


def fill_and_erase(post):
    """Write a block of the largest size, give its rows an initial value, and erase one of them."""
    commit(post, "CREATE TABLE seats (id int PRIMARY KEY)")
    commit(post, f"INSERT INTO seats SELECT generate_series FROM generate_series(1, {BULK_ROWS})")  # noqa: S608
    commit(post, "ALTER TABLE seats ADD price int DEFAULT 2; CREATE INDEX ON seats (price)")
    assert "seq" in post("erasures", {"table": "seats", "key": "5", "versions": "all", "reason": "asked for"})


def check(post, seqs):
    """Assert the answers of a ledger after `migrate` and `fill_and_erase`."""
    assert [*wrong_answers(post, seqs)] == []
    assert outcome(post, "SELECT sum(price) FROM seats") == str(2 * (BULK_ROWS - 1))
    assert outcome(post, "SELECT count(*) FROM seats WHERE price = 2") == str(BULK_ROWS - 1)
