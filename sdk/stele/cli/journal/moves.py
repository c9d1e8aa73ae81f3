"""`stele ledger move`: transfer a ledger from one cluster to another."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from stele.cli.definitions.ledgers import warn_of_single_import
from stele.cli.options.connection import SESSION, Flag, Session
from stele.cli.process.exits import UsageError, complain
from stele.cli.proofs.verification import warn_of_weak_proof
from stele.cli.terminal.confirmation import is_agreed
from stele.cli.terminal.progress import TERMINAL
from stele.client import Unavailable
from stele.journal.moving import ROUND_S_MAX, abort_move, move_ledger

_SWITCH_TIMEOUT_S = 300


def move(
    ledger: str,
    /,
    *,
    to: str | None = None,
    target_policy: Path | None = None,
    target_token_file: Path | None = None,
    target_ca_file: Path | None = None,
    target_certificate_file: Path | None = None,
    switch: str | None = None,
    keep_source: Flag = False,
    open_target: Flag = False,
    round_s_max: float = ROUND_S_MAX,
    abort: Flag = False,
    session: Session = SESSION,
) -> None:
    """Move a ledger to another cluster while it is in use.

    Copies it, stops its writes briefly, and proves the copy. The source then serves only the past. Receipts
    stay valid. Repeat an interrupted move to finish it.

    Parameters
    ----------
    to
        Addresses of the target's nodes, separated by commas.
    target_policy
        A trust policy of the target, for any of its ledgers. With it and --policy, the copy is proved.
    target_token_file
        As --token-file, for the target. By default the source's token.
    target_ca_file
        As --ca-file, for the target. By default the source's.
    target_certificate_file
        As --certificate-file, for the target. By default the source's.
    switch
        A shell command that routes clients to the target. Until it ends, the source tells writers to retry.
    keep_source
        Accept that retention, holds or approval rules keep the source from being deleted. For a retention
        alone, the command otherwise asks on a terminal, and warns without one.
    open_target
        Accept a target without access control, although the source has it.
    round_s_max
        Stop the writes after a round of copying that took at most so many seconds.
    abort
        Give up an interrupted move, unless it is committed: the source takes writes again.
    """
    if abort:
        with session.open() as client:
            if client.ledger(ledger).info().move is None:
                complain("warning: nothing was aborted, because no move has stopped this ledger's writes")
            session.printer().item(abort_move(client.ledger(ledger)))
        complain(
            "--abort does not stop a move that is still copying: interrupt that command, then abort again"
        )
        complain("the target keeps any unfinished copy, which erasures reach only if you repeat the move")
        return
    if to is None:
        raise UsageError("give the addresses of the target cluster with --to")
    other = replace(
        session,
        endpoints=to,
        local=None,
        policy=target_policy,
        verifier_key=None,
        token_file=target_token_file or session.token_file,
        ca_file=target_ca_file or session.ca_file,
        certificate_file=target_certificate_file or session.certificate_file,
    )
    with session.open() as source, other.open() as target:
        warn_of_single_import(target, ledger)
        moved = move_ledger(
            source,
            target,
            ledger,
            switch=lambda: _run(switch) if switch else None,
            keep_source=keep_source,
            open_target=open_target,
            round_s_max=round_s_max,
            observer=TERMINAL,
            consent=_ask if sys.stdin is not None and sys.stdin.isatty() else None,
        )
    warn_of_weak_proof(other)
    if not moved.proved:
        complain("without --policy and --target-policy the result is not proved: the nodes are trusted")
    complain(
        "back up both clusters now. Delete the source only after stele verify and a backup of the target "
        "have succeeded; until then, repeat later erasures in the source with stele erasure repeat"
    )
    session.printer().item(moved)


def _ask(fact: str) -> bool:
    return is_agreed([fact], "Move the ledger?", otherwise="give --keep-source")


def _run(command: str) -> None:
    """Run the --switch shell command with its output on stderr, since stdout is for the move's result."""
    try:
        subprocess.run(command, shell=True, check=True, stdout=sys.__stderr__, timeout=_SWITCH_TIMEOUT_S)  # noqa: S602
    except subprocess.SubprocessError as error:
        is_late = isinstance(error, subprocess.TimeoutExpired)
        raise Unavailable(
            f"the target is live, but --switch has {'timed out' if is_late else 'failed'}: repeat the move"
        ) from error
