"""The command `recovery`."""

import uvloop

from bench import limits
from bench.common.code import compared
from bench.common.connection import BenchmarkError
from bench.common.options import Data, Documents, Repeats, Seconds, chosen, data_folder
from bench.common.report import show
from bench.recovery import archiver, restore


def recovery(
    *,
    only: str = "",
    documents: Documents = limits.DOCUMENTS,
    puts: Documents = limits.RECOVERY_PUTS,
    interval: Documents = limits.RECOVERY_INTERVAL_PUTS,
    against: str | None = None,
    seconds: Seconds = limits.SECONDS_A_MEASUREMENT,
    rounds: Repeats = limits.ROUNDS,
    data: Data = None,
) -> None:
    """Measure rehearsals and restores of a growing archive, and what the archiver costs writers.

    Each put is a transaction, but they are sent in batches, to one node. The archive is a folder.

    Parameters
    ----------
    only: one part: restore or archiver
    documents: number of documents in the restored base, and in the bulk loads beside the archiver
    puts: number of single puts after the base; all nodes are lost after a tenth, and after all
    interval: number of puts between two rehearsals
    against: this commit writes the archive, rehearses it once before the puts, and also restores it
    seconds: duration of each measurement of puts
    rounds: how often the clusters with and without an archiver take turns
    """
    parts = chosen(only, ("restore", "archiver"))
    if "restore" in parts and puts < 2 * interval:
        raise BenchmarkError("--puts must be at least twice --interval")
    with data_folder(data) as folder:
        codes = compared(against, folder)
        if "restore" in parts:
            uvloop.run(restore.run(codes, folder, documents, puts, interval, show))
        if "archiver" in parts:
            uvloop.run(archiver.run(codes[0], folder, documents, seconds, rounds, show))
