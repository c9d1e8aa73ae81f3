"""The command `recovery`."""

import uvloop

from bench import limits
from bench.common.code import compared
from bench.common.options import Data, Documents, Repeats, Seconds, chosen, data_folder
from bench.common.report import show
from bench.recovery import archiver, restore


def recovery(
    *,
    only: str = "",
    documents: Documents = limits.DOCUMENTS,
    puts: Documents = limits.DOCUMENTS // 10,
    against: str | None = None,
    seconds: Seconds = limits.SECONDS_A_MEASUREMENT,
    rounds: Repeats = limits.ROUNDS,
    data: Data = None,
) -> None:
    """Measure a restore from an archive, with and without a rehearsal, and what the archiver costs writers.

    With --data, a later run uses the archive again.

    Parameters
    ----------
    only: one part: restore or archiver
    documents: number of documents in the restored base, and in the bulk loads beside the archiver
    puts: number of single puts after the base
    against: also measure the restore of this commit
    seconds: duration of each measurement of puts
    rounds: how often the clusters with and without an archiver take turns
    """
    parts = chosen(only, ("restore", "archiver"))
    with data_folder(data) as folder:
        codes = compared(against, folder)
        if "restore" in parts:
            uvloop.run(restore.run(codes, folder, documents, puts, show))
        if "archiver" in parts:
            uvloop.run(archiver.run(codes[0], folder, documents, seconds, rounds, show))
