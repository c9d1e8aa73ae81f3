"""Checks a standby that took over against the voters that it replaced."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice, takewhile
from pathlib import Path
from typing import NamedTuple

import msgspec

from chaos import rounds
from chaos.checkers import bank, ledger
from chaos.checkers.anomaly import Anomaly
from chaos.checkers.journal import Journal
from chaos.checkers.replicas import lines_of, revisions_of
from chaos.history import Operation
from chaos.workloads.client import TABLE
from chaos.workloads.mix import OPENING_BALANCE, accounts_of


class Side(NamedTuple):
    """The export of the old or the new cluster, and the operations that were sent to it."""

    export: Path
    history: Sequence[Operation]


class Takeover(NamedTuple):
    """`kept_blocks`: the blocks that both journals share. `lost`: writes that only the old one has."""

    anomalies: list[Anomaly]
    kept_blocks: int
    lost: list[Operation]


def check(old: Side, new: Side, lost_at: str) -> Takeover:
    """`lost_at` (RFC 3339, as in blocks) is a time after the loss, and before either cluster ran again.

    The standby may have more blocks than the voters, from log entries that they never committed.
    """
    voters, standby = _blocks_before(old.export, lost_at), _blocks_before(new.export, lost_at)
    kept = min(len(voters), len(standby))
    differing = next((seq for seq in range(kept) if voters[seq] != standby[seq]), None)
    if differing is not None:
        anomaly = Anomaly("a standby has a prefix of the journal", f"block {differing} differs")
        return Takeover([anomaly], differing, [])
    writes = [each for each in old.history if each.writes and each.kind != "repeat"]
    lost = [each for each in writes if kept <= (each.seq or 0) < len(voters)]
    # Earlier writes must be in the new journal; later ones may be there once.
    inherited = [
        msgspec.structs.replace(each, outcome="unknown") if (each.seq or 0) >= kept else each
        for each in writes
    ]
    return Takeover(_check(old) + _check(Side(new.export, [*inherited, *new.history])), kept, lost)


def _blocks_before(export: Path, at: str) -> list[bytes]:
    blocks = islice(lines_of(export), 1, None)
    return list(takewhile(lambda line: msgspec.json.decode(line)["header"]["at"] < at, blocks))


def _check(side: Side) -> list[Anomaly]:
    journal = Journal(revisions_of(side.export, TABLE))
    found = ledger.check([each for each in side.history if each.kind != "repeat"], journal)
    for number in {rounds.round_of(key) for _, key in journal.documents}:
        accounts = accounts_of(number)
        found += bank.check(journal, accounts, len(accounts) * OPENING_BALANCE)
    return found
