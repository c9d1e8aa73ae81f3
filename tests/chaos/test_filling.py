"""A run can begin with a filled ledger, whose documents are checked at the end."""

import subprocess
import sys

import pytest

from chaos import filling, folder
from chaos.checkers.journal import Revision


def revisions(numbers):
    return [Revision(2, filling.TABLE, key, 0, data, "") for key, data in map(filling.document, numbers)]


def test_the_filled_documents_pass():
    assert filling.check(revisions([0, 1, 2]), 3) == []


@pytest.mark.parametrize("numbers", [[], [0, 1], [0, 1, 1], [0, 1, 2, 2]])
def test_a_lost_or_repeated_document_is_found(numbers):
    assert len(filling.check(revisions(numbers), 3)) == 1


@pytest.mark.slow
def test_a_filled_ledger_survives_faults(tmp_path):
    out = tmp_path / "run"
    options = "--scenario=short", "--seed=0", "--operations=2000", "--trial=keeping", "--documents=20000"
    subprocess.run([sys.executable, "-m", "chaos", "run", *options, f"--out={out}"], check=True)
    assert folder.read(out).verdict.judged["filled documents"] == 20_000
