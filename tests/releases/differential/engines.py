"""Generate scripts, and run them on a real node of a release, with that release's client."""

import json
import random
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.cluster.members import Members
from tests.releases import python, tree_of
from tests.releases.differential.statements import statement
from tests.releases.differential.tables import Ledger

PROGRAM = Path(__file__).parents[1] / "programs" / "answers.py"
READS, WRITES = 75, 25
"""Statements for each seed."""


def script_of(seed):
    """One ledger, and the statements for it."""
    dice = random.Random(seed)
    ledger = Ledger(dice)
    statements = [statement(dice, ledger, writes=number >= READS) for number in range(READS + WRITES)]
    return {"seed": seed, "steps": ledger.steps, "statements": statements}


def outcomes_of(release, scripts, scratch=None):
    """The outcome of each statement of the scripts. None as `release` is this checkout."""
    tree = release and tree_of(release)
    lines = [each | {"statements": [one._asdict() for one in each["statements"]]} for each in scripts]
    with TemporaryDirectory(dir=scratch) as folder:
        members = Members(Path(folder), ids=["n0"])
        members.trees = {"n0": tree} if tree else {}
        with members.running():
            url = members.url(members.settled())
            output = python(tree, PROGRAM, url, text="\n".join(map(json.dumps, lines)))
    return [each for line in output.splitlines() for each in json.loads(line)]
