"""Run all checkers over what clients saw and what the nodes hold.

A run passes only if all of these conditions hold:

- All nodes have the same valid journal. It contains each acknowledged write once, and no refused write.
- Reads were linearizable, transactions were serializable, and checkpoints were consistent.
- No node leaked resources or exited unexpectedly, and `fsck` finds no damage.
- Each fault had an observable effect.
- The cluster has regained its redundancy three minutes after the faults ended.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from chaos import filling, folder, limits, rounds
from chaos.checkers import bank, checkpoints, cycles, ledger, lists, past, registers, repeats
from chaos.checkers.anomaly import Anomaly, not_judged, verdict
from chaos.checkers.journal import Journal
from chaos.checkers.replicas import check_exports, lines_of, revisions_of
from chaos.history import Operation, read_history
from chaos.workloads.client import TABLE
from chaos.workloads.mix import OPENING_BALANCE, accounts_of, is_list, is_register
from chaos.workloads.verifying import Held

ANOMALIES_MAX = 200
"""A broken promise tends to show in every round; the first anomalies are enough."""

_PAST_OR_REPEATED = frozenset({"as of", "history", "repeat"})


class Collected(NamedTuple):
    """Every node's own export of the journal, and the ledger's verifier key."""

    exports: Mapping[str, Path]
    verifier_key: str
    filled_documents: int = 0


class Judgement(NamedTuple):
    """The anomalies, and how much each checker examined."""

    anomalies: list[Anomaly]
    judged: Counter[str]


def judge(
    place: Path,
    collected: Collected,
    held: Sequence[Held],
    refuted: Sequence[str],
    progress: Callable[[str], None],
) -> Judgement:
    """Runs all checks that need the journal. `place` is the folder of the run."""
    exports, verifier_key, filled_documents = collected
    reference = next(iter(exports.values()))
    history = place / folder.HISTORY
    judged = Counter({"exports": len(exports), "checkpoints": len(held)})
    progress("judging the journals")
    found = verdict("the journals", lambda: check_exports(exports, verifier_key))
    found += verdict("checkpoints", lambda: checkpoints.check(held, refuted, _blocks(reference)))
    found += verdict("the order of writes", lambda: ledger.check_order(read_history(history)))
    if filled_documents:
        filled = revisions_of(reference, filling.TABLE)
        found += verdict("the filled documents", lambda: filling.check(filled, filled_documents))
        judged["filled documents"] = filled_documents
    try:
        for number, operations, journal in rounds.together(
            rounds.of_history(lambda: read_history(history)),
            rounds.of_journal(lambda: revisions_of(reference, TABLE)),
        ):
            progress(
                f"judging round {number}: {len(operations):,} operations, {len(journal.blocks):,} blocks"
            )
            found += _round(number, operations, journal, judged)
            if len(found) >= ANOMALIES_MAX:
                break
    except Exception as error:
        # Only reading can fail here. If it was the journal, the operations can still be checked.
        found += [not_judged("operations against the journal", error), *judge_alone(place)]
    return Judgement(found, judged)


def _blocks(export: Path) -> Iterator[bytes]:
    """The lines of an export after its first one."""
    return islice(lines_of(export), 1, None)


def _round(
    number: int, history: Sequence[Operation], journal: Journal, judged: Counter[str]
) -> list[Anomaly]:
    strong = [each for each in history if each.kind not in _PAST_OR_REPEATED]
    accounts = accounts_of(number)
    kinds = Counter(each.kind for each in history if each.outcome == "ok")
    judged["blocks"] += len(journal.blocks)
    judged["operations in order"] += len(strong)
    judged["transfers"] += kinds["transfer"]
    judged["appends"] += kinds["append"]
    judged["repeated inserts"] += kinds["repeat"]
    judged["lines of loads"] += kinds["bulk"]
    judged["reads of the past"] += kinds["as of"] + kinds["history"]
    return _verdicts(
        number,
        {
            "writes and reads": lambda: ledger.check(strong, journal),
            "the bank": lambda: bank.check(journal, accounts, len(accounts) * OPENING_BALANCE),
            "repeated requests": lambda: repeats.check(history, journal),
            "reads of the past": lambda: past.check(history, journal),
            **_without_journal(strong, judged),
        },
    )


def _verdicts(number: int, checks: Mapping[str, Callable[[], Iterable[Anomaly]]]) -> list[Anomaly]:
    return [each for name, check in checks.items() for each in verdict(f"{name} of round {number}", check)]


def _without_journal(
    strong: Sequence[Operation], judged: Counter[str]
) -> dict[str, Callable[[], Iterable[Anomaly]]]:
    """The checks that need only what clients saw."""
    return {
        "cycles": lambda: cycles.check(strong),
        "lists": lambda: lists.check(_of_lists(strong)),
        "registers": lambda: _registers(strong, judged),
    }


def _of_lists(history: Iterable[Operation]) -> list[Operation]:
    return [each for each in history if each.kind == "append" or (each.kind == "get" and is_list(each.key))]


def _registers(history: Iterable[Operation], judged: Counter[str]) -> list[Anomaly]:
    of_registers = [each for each in history if is_register(each.writes[0].key if each.writes else each.key)]
    verdicts = registers.search(of_registers, timeout_s=limits.SEARCH_TIMEOUT_S)
    judged["registers linearizable"] += sum(each == "linearizable" for each in verdicts.values())
    judged["registers undecided"] += sum(each == "not decided" for each in verdicts.values())
    return registers.anomalies(verdicts)


def judge_alone(place: Path) -> list[Anomaly]:
    """Runs the checks that need no journal, for nodes that did not agree on one."""
    return verdict("operations without the journal", lambda: _alone(place / folder.HISTORY))[:ANOMALIES_MAX]


def _alone(history: Path) -> Iterator[Anomaly]:
    for number, operations in rounds.of_history(lambda: read_history(history)):
        strong = [each for each in operations if each.kind not in _PAST_OR_REPEATED]
        yield from _verdicts(number, _without_journal(strong, Counter()))
