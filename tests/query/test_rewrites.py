"""No rewrite changes a row, a warning or an error, or loses a conflict."""

import pytest

from node.query.messages import Postgres
from stele.query.bind.dialect import Rewrite
from tests.query.rewrite_judge import judge, judge_conflicts
from tests.query.stored import declare, run, write
from tests.storage.driver import Driver, committed


def check(findings):
    if findings.disagreements:
        pytest.fail(findings.shortest(), pytrace=False)


@pytest.mark.system
def test_answers_are_the_same_with_and_without_rewrites():
    check(findings := judge(range(2), turns_each_off=False))
    assert findings.with_rows > 0.2 * findings.counts["statements"]


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_answers_are_the_same_without_each_rewrite():
    check(findings := judge(range(2, 12)))
    assert findings.counts["refused"] < 0.2 * findings.counts["statements"]
    assert not [each for each in Rewrite if not findings.effects[each]], "these rewrites never changed a plan"
    assert findings.left_out < 0.2 * findings.with_rows


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(1), marks=pytest.mark.system, id="quick"),
        pytest.param(range(1, 10), marks=pytest.mark.extended, id="long"),
    ],
)
def test_a_transaction_conflicts_with_a_commit_that_changes_its_answer(seeds):
    check(findings := judge_conflicts(seeds))
    assert findings.counts["overtaken"] >= 3 * len(seeds)


@pytest.fixture
def driver(tmp_path):
    driver = Driver(tmp_path / "store")
    driver.create("t")
    declare(driver, "p INT", "q INT", "x INT", "PRIMARY KEY (p, q)")
    committed(write(driver, ("1,1", {"p": 1, "q": 1}), ("2,1", {"p": 2, "q": 1, "x": 1})))
    yield driver
    driver.store.close()


@pytest.mark.parametrize(("total", "first"), [("COUNT(*)", b'["2"]'), ("MAX(a.x)", b'["1"]')])
def test_a_grouped_page_may_be_sorted_by_an_aggregate(driver, total, first):
    grouped = "SELECT a.p FROM t a LEFT JOIN t b ON b.p <= a.p GROUP BY a.p, a.q"
    lines, _ = run(driver, f"{grouped} ORDER BY {total} DESC, a.p LIMIT 1", postgres=Postgres()).answer
    assert lines[1:] == [first]


def test_a_strict_list_of_tuples_skips_no_document_that_lacks_a_field(driver):
    refusal = run(driver, "SELECT p FROM t WHERE (x, p, q) IN ((1, 2, 1))", strict=True).answer
    assert "there is no field 'x'" in refusal.message
