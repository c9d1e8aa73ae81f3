"""A simulated power cut can lose or tear an unsynced overwrite of the mark."""

import os
import random
import subprocess
import sys

import pytest

from chaos.lab import shim
from chaos.lab.disk import Disk

SYNCED, WRITTEN = b"a" * 32, b"b" * 32


def test_the_mark_is_new_old_or_torn_after_a_power_cut(tmp_path):
    library = shim.build(tmp_path)
    if library is None:
        pytest.skip("the shim needs gcc")
    mark = tmp_path / "data" / "synced"
    mark.parent.mkdir()
    mark.write_bytes(SYNCED)
    disk = Disk(library, tmp_path / "control", mark.parent)
    script = "import os, sys; os.fdatasync(os.open(sys.argv[1], os.O_WRONLY))"
    subprocess.run([sys.executable, "-c", script, mark], env={**os.environ, **disk.environment}, check=True)
    found = set()
    for seed in range(30):
        mark.write_bytes(WRITTEN)
        disk.lose_power(random.Random(seed))
        found.add(mark.read_bytes())
    assert found > {SYNCED, WRITTEN}
    assert found <= {WRITTEN[:size] + SYNCED[size:] for size in range(len(SYNCED) + 1)}
