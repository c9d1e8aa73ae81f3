"""The node, the clock and the model of one seed."""

from __future__ import annotations

import itertools
import os
import random
import time
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import cache
from pathlib import Path

from chaos.lab.clock import Clock
from chaos.lifecycle.nodes import Finished, Node, stele
from chaos.lifecycle.outcome import Outcome
from chaos.model.exchange import Wrong
from chaos.series.faults import simulate_disk
from chaos.series.model import Model, Settings

SERIES = "audit"
_DAY_S = 86_400


@cache
def has_option(command: str, option: str) -> bool:
    """A release may be under test."""
    return option in stele(*command.split(), "--help")


class World:
    def __init__(self, folder: Path, outcome: Outcome, stack: ExitStack, clock: Clock) -> None:
        self.folder, self.outcome, self._stack, self._clock = folder, outcome, stack, clock
        self.rng, self.numbers = random.Random(outcome.seed), itertools.count()
        self.model, self.settings = Model(), Settings()
        self.backup: tuple[Path, Model] | None = None
        self.exports = folder / "exports"
        self.exported: set[str] = set()
        self.written: set[str] = set()
        """The keys of all events that were never erased, including those that a restore has lost."""
        clock.set(0)
        self._until_noon_s = (_DAY_S / 2 - time.time()) % _DAY_S  # No seed meets a midnight.
        self.day = 0
        self.pass_days(0)
        self.start(self.new_node())

    def new_node(self, log_key: bytes | None = None) -> Node:
        node = Node(self.folder / f"n{next(self.numbers)}", "series", log_key)
        self._stack.callback(node.close)
        return node

    def start(self, node: Node) -> None:
        """The commands forget their checkpoints, as they must after a restore."""
        os.environ["STELE_STATE_DIR"] = str(node.folder / "state")
        node.start(simulate_disk)
        self.node, self.client = node, node.client(node.stele("policy", "make", "$system"))

    def pass_days(self, days: int) -> None:
        self.day += days
        self._clock.set(self._until_noon_s + self.day * _DAY_S)

    @property
    def present_period(self) -> str:
        return f"{SERIES}-{datetime.now(UTC).date()}"

    def say(self, text: str) -> None:
        self.outcome.lines.append(f"day {self.day}: {text}")

    def expect(self, is_true: object, promise: str, detail: object) -> None:
        if not is_true:
            self.say(f"VIOLATED: {promise}: {detail}")
            self.outcome.violations.setdefault(promise, f"day {self.day}: {detail}")

    def attempt(self, *arguments: object) -> Finished:
        self.say(" ".join(map(str, ("stele", *arguments))))
        finished = self.node.try_stele(*arguments)
        self.outcome.lines += [f"    {line}" for line in (finished.output + finished.errors).splitlines()]
        return finished

    def run(self, *arguments: object) -> str:
        """The output of a command. Raises Wrong if it fails."""
        code, output, errors = self.attempt(*arguments)
        if code:
            raise Wrong(f"`{arguments[0]} {arguments[1]}` exits with {code}: {errors}")
        return output
