"""No rewrite changes a row, a warning or an error, or loses a conflict."""

import pytest

from stele.query.bind.dialect import Rewrite
from tests.query.rewrite_judge import judge, judge_conflicts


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
