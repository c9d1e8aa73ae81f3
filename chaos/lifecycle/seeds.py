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
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from chaos.lifecycle.outcome import Outcome


def run(
    seeds: Iterable[int], jobs: int, commit: str | None = None, out: Path | None = None
) -> Iterator[Outcome]:
    """Yields the outcomes in order. `out` gets the files of failed seeds. Raises FileNotFoundError."""
    from chaos.lab import builds

    with TemporaryDirectory(prefix="stele-lifecycle-") as place:
        folder = Path(place)
        code = builds.of_commit(commit, folder / "code") if commit else ()
        if code:
            shutil.rmtree(code[0] / "chaos")
        places = [*map(str, code), *map(os.path.abspath, sys.path)]
        pool = ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn"), _prepare, (folder, places))
        try:
            yield from pool.map(partial(_play, folder, out and out.resolve()), seeds)
        finally:
            pool.shutdown(cancel_futures=True)


def _prepare(folder: Path, places: list[str]) -> None:
    """Chooses the code, and keeps the user's settings and checkpoints from the commands."""
    os.chdir(folder)
    sys.path[:] = places
    for name in [each for each in os.environ if each.startswith(("STELE_", "STELED_", "OTEL_"))]:
        del os.environ[name]
    os.environ["PYTHONPATH"] = os.pathsep.join(places)
    logging.disable(logging.WARNING)


def _play(parent: Path, out: Path | None, seed: int) -> Outcome:
    from chaos.lifecycle.play import play

    if not gc.get_freeze_count():
        gc.freeze()  # Collections need not visit the modules.
    with TemporaryDirectory(dir=parent) as place:
        os.environ["STELE_STATE_DIR"] = place
        outcome = play(seed, Path(place))
        if out is not None and outcome.violations:
            Path(place, "steps.txt").write_text("\n".join(outcome.lines), encoding="utf-8")
            shutil.copytree(place, out / f"{seed}-{Path(place).name}")
    return outcome
