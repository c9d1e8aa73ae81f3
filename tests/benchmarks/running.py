"""Runs `python -m bench`, and reads its tables."""

import subprocess
import sys

from tests.house.tree import ROOT


def bench(*words):
    """The output of a run, which must succeed."""
    command = [sys.executable, "-m", "bench", *map(str, words)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def cells(lines):
    rows = (line for line in "\n".join(lines).splitlines() if line.startswith("| "))
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in rows]
