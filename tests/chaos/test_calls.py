"""A few seeds of the generator of calls."""

import pytest

from chaos.calls import seeds
from chaos.calls.judge import NOTHING, ONCE, SUCCESS
from tests.required import lacking

pytestmark = pytest.mark.system

# None of these calls has a short deadline, so load does not change what they find.
FAULTS_OF_0_4_0 = [
    (23, f"{ONCE}: read after commit"),
    (95, f"{SUCCESS}: commit in the middle"),
    (16, f"{ONCE}: ledger for tx"),
    (16, f"{ONCE}: nested transact"),
    (99, f"{SUCCESS}: unawaited step"),
    (99, f"{SUCCESS}: create_task"),
    (23, f"{SUCCESS}: generator"),
    (131, f"{SUCCESS}: caught cancellation, with a fault"),
    (119, f"{SUCCESS}: caught error, with a fault"),
    (8, f"{SUCCESS}: write_with_reads"),
    # The proxy repeats a step.
    (101, f"{SUCCESS}: transact, with a fault"),
    (157, f"{SUCCESS}: sql_transaction, with a fault"),
    # The proxy replaces the response to a committed write.
    (15, f"{NOTHING}: write, with a fault"),
    (101, f"{NOTHING}: sql_autocommit, with a fault"),
]
FAILING_SEEDS = {seed for seed, _ in FAULTS_OF_0_4_0}


@pytest.mark.timeout(300)
def test_a_call_commits_once_and_whole_and_says_what_happened():
    for each in list(seeds.run(sorted({*range(40), *FAILING_SEEDS}), jobs=1)):
        assert not each.violations, "\n".join([f"seed {each.seed}", *each.lines])


@pytest.mark.timeout(300)
@pytest.mark.extended
def test_it_finds_the_faults_of_version_0_4_0():
    try:
        # Concurrent statements can be refused as overloaded, and a fault then hits a refusal, not a commit.
        outcomes = list(seeds.run(sorted(FAILING_SEEDS), jobs=1, commit="c7659dbe", at_once=1))
    except FileNotFoundError as error:
        lacking(f"it needs the git history: {error}")
    by_seed = {each.seed: each for each in outcomes}
    for seed, kind in FAULTS_OF_0_4_0:
        assert kind in by_seed[seed].violations, "\n".join([f"seed {seed}", *by_seed[seed].lines])
