"""Measures whether the cost of saving a checkpoint depends on the ledger or on earlier checkpoints."""

import io
import time
from collections.abc import Callable
from contextlib import redirect_stdout
from pathlib import Path
from statistics import median

from msgspec.structs import replace

from bench.connection import BenchmarkError
from stele import open as open_ledger
from stele.audit.checkpoint_place import CheckpointPlace
from stele.cli.main import run as run_command
from stele.client import BlockingLedger, Put

_FEW_DOCUMENTS = 1_000
_BATCH_DOCUMENTS = 500


def run(documents: int, earlier: int, rounds: int, folder: Path, report: Callable[[str], None]) -> None:
    """Each save follows a write, and excludes the command's imports."""
    times_s = {}
    ledger = open_ledger(folder / "books")
    try:
        ledger.create_table("t")
        for start, end in ((0, _FEW_DOCUMENTS), (_FEW_DOCUMENTS, documents)):
            for first in range(start, end, _BATCH_DOCUMENTS):
                numbers = range(first, min(first + _BATCH_DOCUMENTS, end))
                ledger.write([Put("t", str(n), {"n": n}) for n in numbers])
            times_s[f"{max(start, end):,} documents"] = median(_save_s(ledger, folder) for _ in range(rounds))
        place = CheckpointPlace(folder / "saved")
        last = place.newest(ledger.name)[-1]
        for number in range(last.number + 1, earlier):
            place.add(replace(last, number=number))
        times_s[f"and {earlier:,} checkpoints"] = median(_save_s(ledger, folder) for _ in range(rounds))
    finally:
        ledger.close(wait=True)
    report("| a save with | median, ms | ratio |\n|:--|--:|--:|")
    first_s = next(iter(times_s.values()))
    for name, took_s in times_s.items():
        report(f"| {name} | {took_s * 1000:,.0f} | {took_s / first_s:.2f} |")


def _save_s(ledger: BlockingLedger, folder: Path) -> float:
    ledger.put("t", "0", {"n": time.time_ns() % 10**9})
    began_s = time.perf_counter()
    with redirect_stdout(io.StringIO()):
        if run_command(["checkpoint", "save", str(folder / "saved"), "--local", str(folder / "books")]):
            raise BenchmarkError("the checkpoint was not saved")
    return time.perf_counter() - began_s
