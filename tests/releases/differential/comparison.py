"""Find the statements whose outcomes differ, and the entries that explain them."""

import json
from typing import NamedTuple

from tests.releases.differential.aspects import aspects_of
from tests.releases.differential.statements import Statement


class Difference(NamedTuple):
    seed: int
    statement: Statement
    old: dict
    new: dict
    aspects: set

    def entries_in(self, entries):
        """The entries that explain some of its aspects."""
        traits = set(self.statement.traits)
        return [each for each in entries if each.traits <= traits and each.aspects & self.aspects]

    def unexplained(self, entries):
        """The aspects that no entry explains."""
        return self.aspects.difference(*[each.aspects for each in self.entries_in(entries)])

    def __str__(self):
        text, parameters, mode, *_, traits = self.statement
        return (
            f"seed {self.seed}: {', '.join(sorted(self.aspects))}\n  {text}\n  {parameters} {mode} {traits}\n"
            f"  old: {json.dumps(self.old)}\n  new: {json.dumps(self.new)}"
        )


def differences(scripts, olds, news):
    """The differences between the outcomes of two engines, shortest statement first."""
    statements = [(script["seed"], each) for script in scripts for each in script["statements"]]
    found = [
        Difference(seed, each, old, new, aspects)
        for (seed, each), old, new in zip(statements, olds, news, strict=True)
        if (aspects := aspects_of(old, new, is_ordered=each.is_ordered))
    ]
    return sorted(found, key=lambda each: len(each.statement.text))
