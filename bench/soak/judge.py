"""Judges a soak by its journal, its pauses and its resources."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise, zip_longest

import msgspec

from bench import limits
from bench.common.documents import key
from bench.maintenance.filling import loaded_document
from bench.soak.payments import Sums, add
from bench.soak.record import Record
from chaos.checkers import leaks, ledger
from chaos.checkers.anomaly import Anomaly
from chaos.checkers.journal import Journal, Revision
from chaos.history import Operation

LACKING_S_MAX = 5.0
INTERRUPTED = "the put was open when all nodes were lost"


def without_last_puts(history: Sequence[Operation], record: Record) -> list[Operation]:
    """Omits the puts that the loss of all nodes has interrupted, unless they had waited long."""
    since_s = record.elapsed_s - limits.SOAK_PAUSE_S_MAX
    return [each for each in history if each.error != INTERRUPTED or record.at_s(each.invoked_ns) < since_s]


def gaps_s(history: Sequence[Operation], record: Record) -> Iterator[tuple[float, float]]:
    """The start and length of each time without an acknowledged write, also at both ends of the run."""
    times_s = [record.at_s(each.completed_ns) for each in history if each.outcome == "ok"]
    return (
        (began_s, ended_s - began_s)
        for began_s, ended_s in pairwise(sorted([0.0, *times_s, record.elapsed_s]))
    )


def check_service(history: Sequence[Operation], record: Record) -> Iterator[Anomaly]:
    """Finds long pauses and failed puts."""
    for began_s, length_s in gaps_s(history, record):
        if length_s > limits.SOAK_PAUSE_S_MAX:
            yield Anomaly("writes pause only briefly", f"{length_s:.1f} s at minute {began_s / 60:.1f}")
    yield from (Anomaly("every put succeeds", each.error) for each in history if each.outcome != "ok")
    if not record.verified_reads:
        yield Anomaly("reads are verified", "none was")
    elif record.verified_s < record.elapsed_s - limits.ANSWER_TIMEOUT_S:
        yield Anomaly("reads are verified", f"none was after minute {record.verified_s / 60:.1f}")
    if not record.proved_sums:
        yield Anomaly("sums are proved", "none was")
    if not record.verified_writes:
        yield Anomaly("writes are verified", "none was")
    if (record.restore_s or 0) > limits.SOAK_RESTORE_S_MAX:
        yield Anomaly("a restore soon has three voters", f"it took {record.restore_s:.0f} s")


def check_writes(history: Sequence[Operation], revisions: Iterable[Revision]) -> list[Anomaly]:
    """Finds lost, repeated and reordered puts."""
    return ledger.check(history, Journal(revisions))


def check_restore(
    history: Sequence[Operation], revisions: Iterable[Revision], record: Record
) -> Iterator[Anomaly]:
    """The restored ledger may lack only its last blocks. Sets `record.lacking_s`."""
    restored = list(revisions)
    last_seq = max((each.seq for each in restored), default=0)
    puts, lacking_s = [], 0.0
    for put in history:
        if is_lacking := put.seq is not None and put.seq > last_seq:
            lacking_s = max(lacking_s, (record.lost_s or record.elapsed_s) - record.at_s(put.completed_ns))
        puts.append(msgspec.structs.replace(put, outcome="unknown", seq=None) if is_lacking else put)
    record.lacking_s = lacking_s
    if lacking_s > LACKING_S_MAX:
        yield Anomaly("a restore lacks only the last seconds", f"it lacks {lacking_s:.1f} s of writes")
    yield from (
        Anomaly(f"in the restore, {each.promise}", each.what) for each in check_writes(puts, restored)
    )


def check_sums(name: str, proved: Sums, revisions: Iterable[Revision]) -> list[Anomaly]:
    """The proved sums of each account must be those of the journal's rows."""
    rows: Sums = {}
    for revision in revisions:
        if revision.data is not None:
            add(rows, revision.data)
    for each in sorted(proved.keys() | rows.keys()):
        if proved.get(each) != rows.get(each):
            what = f"{each} has {proved.get(each)} instead of {rows.get(each)}"
            return [Anomaly(f"{name} match the journal", what)]
    return []


def check_filled(revisions: Iterable[Revision], documents: int, erased_keys: set[str]) -> list[Anomaly]:
    """Each of the first documents must have its contents once, unless it was erased."""
    stored = []
    for revision in revisions:
        if revision.data == loaded_document(revision.key):
            stored.append(revision.key)
        elif revision.data is not None:
            return [Anomaly("the filled documents stay", f"{revision.key} has other contents")]
    kept = (each for each in map(key, range(documents)) if each not in erased_keys)
    for found, expected in zip_longest(sorted(stored), kept):
        if found != expected:
            return [Anomaly("the filled documents stay", f"found {found} instead of {expected}")]
    return []


def check_expired(revisions: Iterable[Revision], documents: int) -> Iterator[Anomaly]:
    """Each expired document must keep its place in the journal, without contents."""
    keys = set()
    for each in revisions:
        if each.data is not None:
            yield Anomaly("expired contents are erased", f"{each.key} still has contents")
            return
        keys.add(each.key)
    if len(keys) != documents:
        yield Anomaly("expired revisions stay", f"the journal has {len(keys):,} of {documents:,} documents")


def check_resources(record: Record) -> list[Anomaly]:
    """Finds leaks of memory and threads."""
    if not record.usage:
        return [Anomaly("resources are measured", "no node was sampled")]
    return leaks.check(each.process for each in record.usage)
