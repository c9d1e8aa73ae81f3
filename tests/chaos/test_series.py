"""A few seeds of the test of a series."""

import pytest

from chaos.lifecycle import seeds
from tests.required import lacking

pytestmark = pytest.mark.system


def played(numbers, commit=None):
    try:
        return list(seeds.run(numbers, jobs=1, commit=commit, player="chaos.series.play"))
    except FileNotFoundError as error:
        lacking(f"it needs gcc and the git history: {error}")


@pytest.mark.extended
@pytest.mark.timeout(300)
def test_a_series_keeps_its_promises():
    for each in played([1, 2]):
        assert not each.violations, "\n".join([f"seed {each.seed}", *each.lines])


@pytest.mark.timeout(300)
@pytest.mark.extended
def test_it_finds_the_faults_of_version_0_4_0():
    (outcome,) = played([1], commit="c7659dbe")
    assert outcome.violations.keys() == {
        "a retention keeps its events",
        "an export with events of its own stays",
        "a due period goes",
    }, "\n".join(outcome.lines)
