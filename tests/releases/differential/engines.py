"""Generate scripts, and run them on a real node of a release, with that release's client."""

import json
import random
from pathlib import Path
from tempfile import TemporaryDirectory

from stele.query.syntax.tokens import PERMISSIVE
from tests.cluster.members import Members
from tests.query import keyed
from tests.releases import python, tree_of
from tests.releases.differential.statements import Statement, statement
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


def keyed_script_of(name, seed):
    """A table with one kind of primary key, and queries in the order of that key."""
    dice, kind = random.Random(f"{name}{seed}"), keyed.KINDS[name]
    definition, joined = keyed.JOINED
    steps = [
        ["statement", f"CREATE TABLE t ({', '.join([kind.field, *keyed.OTHER_FIELDS])})"],
        ["statement", definition],
        ["write", "joined", [["u", *each] for each in joined.items()]],
    ]
    for block in "ab":
        written = dict(kind.document(dice) for _ in kind.values)
        deleted, erased = dice.sample(sorted(written), 2)
        steps += [["write", block, [["t", *each] for each in written.items()]], ["erase", "t", erased]]
        steps.append(["write", "deleted", [["t", deleted, None]]])
    statements = []
    for mode in dice.choices(("default", "strict", "postgres"), (5, 1, 4), k=READS):
        as_of = dice.choice(["", "", "AS OF BLOCK $a"])
        text = keyed.statement(dice, kind, is_postgres=mode == "postgres", as_of=as_of)
        text = f"{PERMISSIVE} {text}" if mode == "default" else text  # A field has values of several types.
        statements.append(Statement(text, [], mode, None, is_ordered=True, traits=["primary key"]))
    return {"seed": f"{name}-{seed}", "steps": steps, "statements": statements}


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
