"""The command `writes`."""

import uvloop

from bench import limits
from bench.common.code import code_of
from bench.common.options import Data, Documents, Repeats, Seconds, chosen, data_folder
from bench.common.report import show
from bench.writes import cost, disk, security, standby


def writes(
    *,
    only: str = "",
    seconds: Seconds = limits.SECONDS_A_MEASUREMENT,
    rounds: Repeats = limits.ROUNDS,
    documents: Documents = limits.DISK_DOCUMENTS,
    data: Data = None,
) -> None:
    """Measure what a write costs: processor time, disk space, TLS and access control, and a standby.

    Parameters
    ----------
    only: parts, separated by commas: cost, disk, security, standby
    seconds: duration of each measurement
    rounds: how often the cases of security and standby take turns
    documents: number of documents for the disk space, at most 336,776
    """
    parts = chosen(only, ("cost", "disk", "security", "standby"))
    with data_folder(data) as folder:
        code = code_of(None, folder)
        if "cost" in parts:
            uvloop.run(cost.run(code, folder, seconds, show))
        if "disk" in parts:
            disk.run(documents, folder, show)
        if "security" in parts:
            uvloop.run(security.run(code, folder, seconds, rounds, show))
        if "standby" in parts:
            uvloop.run(standby.run(folder, seconds, rounds, show))
