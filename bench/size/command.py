"""The command `size`."""

from typing import Annotated

import uvloop
from cyclopts import Parameter, validators

from bench import limits
from bench.common.connection import BenchmarkError
from bench.common.options import Data, Documents, Seconds, data_folder
from bench.common.report import note, show
from bench.size import documents as loaded
from bench.size.growth import Plan
from bench.size.payments import run as paid

_Large = Annotated[
    int, Parameter(validator=validators.Number(gt=limits.DOCUMENTS_MIN, lte=limits.SIZE_DOCUMENTS_MAX))
]


def size(
    *,
    documents: _Large = limits.SIZE_DOCUMENTS,
    beside: Documents = limits.DOCUMENTS,
    seconds: Seconds = limits.SIZE_SECONDS,
    keep_free_gb: float = limits.SIZE_KEEP_FREE_GB,
    payments: Documents | None = None,
    only: str = "",
    against: str | None = None,
    data: Data = None,
) -> None:
    """Measure writes, reads, a start and upkeep on a large ledger, beside a small one. Takes hours.

    With --data, the large store is kept, and the same command continues an interrupted load.

    Parameters
    ----------
    documents: size of the large ledger, which is loaded in bulk
    beside: size of the small ledger
    seconds: duration of the overwrites' warm-up, and of their measurement
    keep_free_gb: stop before less than this much of the disk is free
    payments: instead of documents, so many single transactions, beside a tenth of them
    only: with --payments, steps separated by commas: load, restart, revisions, count, as-of, backup, member,
        pay, erase, poll, audit, fsck
    against: with --payments, also measure the code of this commit, on the tenth
    """
    if payments is not None:
        with data_folder(data) as folder:
            paid.run(payments, only, against, folder, show, note)
        return
    if only or against:
        raise BenchmarkError("--only and --against need --payments")
    if beside >= documents:
        raise BenchmarkError(f"--documents must exceed --beside, which is {beside:,}")
    with data_folder(data) as folder:
        uvloop.run(loaded.run(Plan(beside, documents, seconds, keep_free_gb * 1e9), folder, show, note))
