"""Version 0.3.0 reads a policy with former keys, and takes them for comments."""

from dataclasses import replace

import pytest

from stele.verify import TrustPolicy
from tests.releases import V0_3, python, tree_of
from tests.verify.former_keys import line, policy

pytestmark = pytest.mark.system

READ = (
    "import sys; from stele.client import TrustPolicy; print(TrustPolicy.parse(sys.stdin.read()).offline())"
)


def test_the_release_reads_the_present_keys():
    written = TrustPolicy.parse(policy(line("n0", "n1", "n2")))
    read = python(tree_of(V0_3), "-c", READ, text=str(written))
    assert TrustPolicy.parse(read) == replace(written, former=())
