"""Random migrations and writes, while the source runs, stops and is killed."""

import pytest

from tests.source.migrations.seeds import outcomes_of


def check(seeds):
    failures = [each.failure for each in outcomes_of(seeds, jobs=4) if each.failure]
    if failures:
        pytest.fail("\n".join(failures), pytrace=False)


@pytest.mark.timeout(300)
@pytest.mark.system
@pytest.mark.parametrize("seeds", [range(1), pytest.param(range(1, 4), marks=pytest.mark.extended)])
def test_a_few_seeds(seeds):
    check(seeds)


@pytest.mark.slow
@pytest.mark.timeout(3_600)
def test_two_hundred_seeds():
    check(range(200))
