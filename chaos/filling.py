"""Fills the clients' ledger before the faults begin, and checks that the documents stay.

The documents have their own table, so that the checkers of the clients' operations need no memory for them.

The final journal must contain each of these documents once. On two cores, ten minutes of faults on three
nodes with a million documents take half an hour with the fill and the checks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from hashlib import sha256, sha512
from itertools import zip_longest

import msgspec

from chaos import limits
from chaos.checkers.anomaly import Anomaly
from chaos.checkers.journal import Revision
from chaos.lab.access import TOKEN
from chaos.workloads.client import LEDGER
from stele.client import Client

TABLE = "filled"


def document(number: int) -> tuple[str, dict[str, object]]:
    """A scattered key, and data that does not compress away."""
    seed = str(number).encode()
    return sha256(seed).hexdigest()[:32], {"n": number, "note": sha512(seed).hexdigest()}


async def fill(endpoints: Sequence[str], documents: int, progress: Callable[[str], None]) -> None:
    """Raises SteleError, and RuntimeError if a document is refused."""
    async with Client(endpoints, token=TOKEN, timeout_s=limits.READY_TIMEOUT_S) as client:
        ledger = client.ledger(LEDGER)
        await ledger.create_table(TABLE)
        for first in range(0, documents, limits.FILL_STREAM_DOCUMENTS):
            numbers = range(first, min(first + limits.FILL_STREAM_DOCUMENTS, documents))
            lines = (msgspec.json.encode({"key": key, "data": data}) for key, data in map(document, numbers))
            loaded = await ledger.bulk(lines, table=TABLE)
            if loaded.refused:
                raise RuntimeError(f"{loaded.refused} documents were refused: {loaded.refusals[0]}")
            progress(f"filled {numbers.stop:,} of {documents:,} documents")


def check(revisions: Iterable[Revision], documents: int) -> list[Anomaly]:
    """The table's revisions must be the documents, each once and in order."""
    found = ((each.key, each.data) for each in revisions)
    for number, (stored, written) in enumerate(zip_longest(found, map(document, range(documents)))):
        if stored != written:
            return [Anomaly("the filled documents stay", f"revision {number} is {stored}, not {written}")]
    return []
