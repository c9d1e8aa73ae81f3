"""A later table of a join is read by the join's index if its own conditions select much more."""

from contextlib import closing

import pytest

from stele.query.bind.dialect import REWRITES, Rewrite
from stele.query.syntax.declarations import parse_declaration
from tests.query.test_join_rewrites import conflicts, put, run
from tests.storage.driver import LEDGER, Driver, committed

FIELDS = {
    "projects": ["id INT PRIMARY KEY"],
    "issues": ["id INT PRIMARY KEY", "status INT", "project INT", "rank INT"],
}
JOIN = "SELECT i.id FROM projects p JOIN issues i ON i.project = p.id AND i.status IN (0, 1)"
TWO = "WHERE p.id IN (3, 4)"


def tracker(path, projects):
    driver = Driver(path)
    driver.create("log", *FIELDS)
    for table, fields in FIELDS.items():
        seq = driver.store.view(LEDGER).seq
        committed(driver.one(driver.declare(table, parse_declaration(fields), checked_seq=seq)))
    committed(driver.one(driver.create_index("issues", "a_status", "status", "rank")))
    committed(driver.one(driver.create_index("issues", "b_project", "project")))
    put(driver, "projects", *[{"id": n} for n in range(projects)])
    issues = [{"id": n, "status": n % 3, "project": n // 12, "rank": -n % 5} for n in range(12 * projects)]
    put(driver, "issues", *issues)
    return driver


@pytest.fixture(scope="module")
def trackers(tmp_path_factory):
    small, large = (tracker(tmp_path_factory.mktemp("tracker") / "store", each) for each in (40, 80))
    with closing(small.store), closing(large.store):
        yield small, large


def compared(driver, text, **options):
    found = run(driver, text, **options)
    plain = run(driver, text, rewrites=REWRITES - {Rewrite.COUNTED_CHOICE}, **options)
    assert found.answer == plain.answer
    return found.documents, plain.documents


@pytest.mark.parametrize("is_partiql", [False, True])
@pytest.mark.parametrize("joined", [JOIN, JOIN.replace("JOIN", "LEFT JOIN")])
def test_few_parents_read_only_their_children(trackers, joined, is_partiql):
    small, large = (compared(each, f"{joined} {TWO}", is_partiql=is_partiql) for each in trackers)
    assert small[0] == large[0] == 2 + 24
    assert large[1] > 640


def test_many_parents_go_on_with_the_hash_table(trackers):
    found, plain = compared(trackers[1], JOIN.replace("JOIN", "LEFT JOIN"))
    assert plain < found < 1.5 * plain


@pytest.mark.parametrize("condition", ["i.rank = 9", "1 / (i.id - 300) < 9"])
def test_a_short_search_and_a_condition_that_may_fail_keep_the_hash_table(trackers, condition):
    found, plain = compared(trackers[1], f"{JOIN} AND {condition} {TWO}")
    assert found == plain


def test_the_conflicts_are_those_of_the_planned_index(tmp_path):
    with closing((driver := tracker(tmp_path / "store", 40)).store):
        rows = [
            {"id": 900 + n, "status": s, "project": p} for n, (s, p) in enumerate([(1, 3), (1, 9), (2, 3)])
        ]
        assert [conflicts(driver, f"{JOIN} {TWO}", "issues", each) for each in rows] == [True, True, False]
