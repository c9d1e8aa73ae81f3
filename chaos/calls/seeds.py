"""Plays seeds in worker processes, with this code or with the node and clients of another commit.

A worker imports this module before it chooses the code, so the module must not import the product.
"""

from __future__ import annotations

import gc
import logging
import math
import multiprocessing
import os
import shutil
import sys
import warnings
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from chaos.lifecycle.outcome import Outcome

_SEEDS_PER_NODE_MAX = 250


def run(seeds: Sequence[int], jobs: int, commit: str | None = None, at_once: int = 8) -> Iterator[Outcome]:
    """Yields the outcomes in order. Raises FileNotFoundError for an unknown commit.

    Each job has a node, on which it plays `at_once` seeds concurrently.
    """
    from chaos.lab import builds

    size = min(_SEEDS_PER_NODE_MAX, math.ceil(len(seeds) / jobs))
    batches = [seeds[start : start + size] for start in range(0, len(seeds), size)]
    with TemporaryDirectory(prefix="stele-calls-") as folder:
        code = builds.of_commit(commit, Path(folder, "code")) if commit else ()
        if code:
            shutil.rmtree(code[0] / "chaos")
        places = [*map(str, code), *map(os.path.abspath, sys.path)]
        context = multiprocessing.get_context("spawn")
        with ProcessPoolExecutor(jobs, context, _prepare, (folder, places)) as workers:
            for outcomes in workers.map(partial(_play, at_once=at_once), batches):
                yield from outcomes


def _prepare(folder: str, places: list[str]) -> None:
    """Chooses the code, and keeps the user's settings from the node."""
    os.chdir(folder)
    sys.path[:] = places
    for name in [each for each in os.environ if each.startswith(("STELE_", "STELED_", "OTEL_"))]:
        del os.environ[name]
    os.environ["PYTHONPATH"] = os.pathsep.join(places)
    logging.disable(logging.WARNING)
    warnings.filterwarnings("ignore", "coroutine .* was never awaited")


def _play(seeds: Sequence[int], at_once: int) -> list[Outcome]:
    from chaos.calls.play import play_all

    if not gc.get_freeze_count():
        gc.freeze()  # Collections need not visit the modules.
    with TemporaryDirectory(dir=Path.cwd()) as folder:
        return play_all(seeds, Path(folder), at_once)
