"""Plays seeds in worker processes, with this code or with the nodes and client of another commit.

A worker imports this module before it chooses the code, so the module must not import the product.
"""

from __future__ import annotations

import gc
import logging
import multiprocessing
import os
import shutil
import sys
from collections.abc import Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from importlib import import_module
from pathlib import Path
from queue import SimpleQueue
from tempfile import TemporaryDirectory
from unittest.mock import patch

from chaos.lab import shim
from chaos.lab.clock import Clock
from chaos.lifecycle.outcome import Outcome

_Workers = SimpleQueue[tuple[ProcessPoolExecutor, Clock]]


def run(
    seeds: Iterable[int],
    jobs: int,
    commit: str | None = None,
    out: Path | None = None,
    player: str = "chaos.lifecycle.play",
) -> Iterator[Outcome]:
    """Yields the outcomes in order. `out` gets the files of failed seeds. Raises FileNotFoundError.

    `player` names the module whose function `play` plays a seed.
    """
    from chaos.lab import builds

    with TemporaryDirectory(prefix="stele-lifecycle-") as place, ExitStack() as stack:
        folder = Path(place)
        if (library := shim.build(folder)) is None:
            raise FileNotFoundError("gcc is missing: install it to build the shim that sets the clocks")
        code = builds.of_commit(commit, folder / "code") if commit else ()
        if code:
            shutil.rmtree(code[0] / "chaos")
        places = [*map(str, code), *map(os.path.abspath, sys.path)]
        idle = _Workers()
        for number in range(jobs):
            clock = Clock(library, folder / f"{number}.clock")
            idle.put((stack.enter_context(_new_worker(folder, places, clock)), clock))
        threads = ThreadPoolExecutor(jobs)
        stack.callback(threads.shutdown, cancel_futures=True)
        yield from threads.map(partial(_play_in_worker, idle, player, folder, out and out.resolve()), seeds)


def _new_worker(folder: Path, places: list[str], clock: Clock) -> ProcessPoolExecutor:
    """A process that shares a wall clock with its nodes, and with no other worker."""
    worker = ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), _prepare, (folder, places, clock))
    with patch.dict(os.environ, clock.environment):
        worker.submit(os.getpid)  # The first task starts the process, which then loads the shim.
    return worker


def _play_in_worker(idle: _Workers, player: str, parent: Path, out: Path | None, seed: int) -> Outcome:
    worker, clock = idle.get()
    try:
        return worker.submit(_play, player, parent, out, seed, clock).result()
    finally:
        idle.put((worker, clock))


def _prepare(folder: Path, places: list[str], clock: Clock) -> None:
    """Chooses the code, and keeps the user's settings and checkpoints from the commands."""
    os.chdir(folder)
    sys.path[:] = places
    for name in [each for each in os.environ if each.startswith(("STELE_", "STELED_", "OTEL_"))]:
        del os.environ[name]
    os.environ.update(clock.environment)
    os.environ["PYTHONPATH"] = os.pathsep.join(places)
    logging.disable(logging.WARNING)


def _play(player: str, parent: Path, out: Path | None, seed: int, clock: Clock) -> Outcome:
    play = import_module(player).play
    if not gc.get_freeze_count():
        gc.freeze()  # Collections need not visit the modules.
    with TemporaryDirectory(dir=parent) as place:
        os.environ["STELE_STATE_DIR"] = place
        outcome: Outcome = play(seed, Path(place), clock)
        if out is not None and outcome.violations:
            Path(place, "steps.txt").write_text("\n".join(outcome.lines), encoding="utf-8")
            shutil.copytree(place, out / f"{seed}-{Path(place).name}")
    return outcome
