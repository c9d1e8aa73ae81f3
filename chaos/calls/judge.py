"""Compares what a call has told its program with the journal."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

from chaos.calls.plan import Step
from stele import sql
from stele.client import SteleError

ONCE = "a call commits at most once"
WHOLE = "a commit has each step once"
SUCCESS = "success means all of it"
NOTHING = '"nothing was written" is true'
SUCCEEDS = "a correct call succeeds"
TYPED = "errors have the client's classes"

Told = Literal["success", "nothing", "unknown"]
Values = dict[str, int | None]
"""The field `n` by key; None for a deleted document."""

_DENIAL = re.compile("nothing was written(?! again)|wrote nothing", re.IGNORECASE)


@dataclass(frozen=True)
class Claim:
    """What a program was told about steps that belong into one block.

    `committed_early`: the steps before the program's own commit, which are all that a failed call may leave.
    """

    steps: Sequence[Step]
    told: Told
    committed_early: Sequence[Step] = ()
    commits_max: int = 1


def told_by(error: BaseException | None) -> Told:
    if error is None:
        return "success"
    if _DENIAL.search(str(error)):
        return "nothing"
    if isinstance(error, SteleError) and not error.may_have_happened:
        return "nothing"
    if isinstance(error, sql.Error) and error.code != "outcome-unknown":
        return "nothing"
    return "unknown"


def broken(claim: Claim, journal: Mapping[int, Values], foreign: set[int]) -> Iterator[str]:
    """The promises that the journal refutes. Other writers have made the blocks in `foreign`."""
    keys = {each.key for each in claim.steps}
    state: Values = {}
    commits = 0
    for seq, block in journal.items():
        written = {key: value for key, value in block.items() if key in keys}
        if written and seq not in foreign:
            commits += 1
            if claim.told == "success" and written != _written_by(claim.steps, state):
                yield SUCCESS
            elif written != _written_by(claim.committed_early or claim.steps, state):
                yield WHOLE
        state |= written
    if commits > claim.commits_max:
        yield ONCE
    if claim.told == "success" and not commits:
        yield SUCCESS
    if claim.told == "nothing" and commits:
        yield NOTHING


def _written_by(steps: Sequence[Step], before: Values) -> Values:
    written: Values = {}
    for step in steps:
        if step.verb == "delete":
            written[step.key] = None
        elif step.verb == "put":
            written[step.key] = step.amount
        else:
            written[step.key] = ((before | written)[step.key] or 0) + step.amount
    return written
