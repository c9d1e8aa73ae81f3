"""A few seeds of the lifecycle test."""

import pytest

from chaos.lifecycle import seeds
from chaos.lifecycle.archiving import BETWEEN_STEPS, restore_archive
from chaos.lifecycle.operations import OPERATIONS
from chaos.lifecycle.play import ROUND_STEPS
from tests.required import lacking

pytestmark = pytest.mark.system


def played(numbers, commit=None):
    try:
        return list(seeds.run(numbers, jobs=len(numbers), commit=commit))
    except FileNotFoundError as error:
        lacking(f"it needs gcc and the git history: {error}")


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_the_features_hold_together():
    outcomes = played([4, 5, 7])
    for each in outcomes:
        assert not each.violations, "\n".join([f"seed {each.seed}", *each.lines])
    taken = {name for each in outcomes for name in each.steps}
    wanted = *ROUND_STEPS, *OPERATIONS, *BETWEEN_STEPS.values(), restore_archive
    assert taken >= {each.__name__ for each in wanted}, "choose other seeds"


@pytest.mark.timeout(300)
@pytest.mark.extended
def test_it_finds_the_faults_of_version_0_2_0():
    outcomes = played([0, 6], commit="4deb6e8f")
    assert {kind for each in outcomes for kind in each.violations} >= {
        "the past keeps its types",
        "a revision keeps its types",
        "a receipt shows only its document",
        "an answer reports erased documents",
        "a document has only its own files",
        "an upsert discloses nothing",
        "a genuine list fails only with its likely cause",
    }


@pytest.mark.timeout(300)
@pytest.mark.extended
def test_it_finds_the_faults_of_version_0_3_0():
    outcomes = played([0, 1], commit="23afcceb")
    assert {kind for each in outcomes for kind in each.violations} == {
        "expiry waits until it is resumed",
        "a hold outlasts a restore",
        "a referenced key is given only once",
        "a successful revert undoes all its blocks",
        "a successful revert restores the files",
    }, "\n".join(line for each in outcomes for line in each.lines)
