"""Save checkpoints outside the cluster, and compare a journal with them.

Implements `stele checkpoint save` and `stele verify --checkpoints`.
"""

from __future__ import annotations

from functools import partial
from typing import Annotated, Any

from cyclopts import Parameter

from stele.audit.checkpoint_comparison import Comparison
from stele.audit.checkpoint_place import CheckpointPlace
from stele.audit.checkpoint_saving import Saver, is_shown
from stele.cli.options.connection import SESSION, Session
from stele.cli.process.exits import Exit, UsageError, complain
from stele.cli.process.failures import FAILURES, describe, exit_of
from stele.cli.terminal.progress import TERMINAL
from stele.client import BlockingClient, NotFound, NotTrusted, SteleError, TrustPolicy, VerificationFailed
from stele.client.trust.memory import InProcessMemory
from stele.format.names import OWN_LEDGERS
from stele.journal.verifying import verify_journal

_COLUMNS = ("ledger", "result", "size", "saved_at")


class _NoMemory(InProcessMemory):
    _reset_advice = "give a new --policy or --verifier-key"


def _connect(session: Session, trust: TrustPolicy | None) -> BlockingClient:
    return BlockingClient(session.endpoints, trust=trust, memory=_NoMemory(), **session._client_arguments())


def save_checkpoints(
    place: str,
    /,
    *ledgers: str,
    accept_fork: Annotated[tuple[str, ...], Parameter(negative="")] = (),
    session: Session = SESSION,
) -> int:
    """Save checkpoints outside the cluster, after checking that they extend those saved before.

    Only adds objects. Needs the role auditor. Exit code 6: a ledger has another history, or has vanished.

    Parameters
    ----------
    place
        A folder, or an object store's URL such as s3://bucket/folder.
    ledgers
        The ledgers to save. By default, those of the cluster and those saved before.
    accept_fork
        Accept that this ledger was recovered, replaced or deleted. Its old checkpoints stay. Give LEDGER for
        the ledger's first such event, LEDGER@2 for its second, and so on. May be repeated.
    """
    if not place:
        raise UsageError("the place is empty: give a folder or an object store's URL")
    kept = CheckpointPlace(place)
    saver = Saver(kept, partial(_connect, session), session.trust(), accept_fork, complain)
    rows: list[dict[str, Any]] = []
    codes: list[Exit] = []
    with _connect(session, None) as client:
        names = sorted({client.ledger(name).name for name in ledgers} or _all_ledgers(client, kept))
        for value in accept_fork:
            if value.partition("@")[0] not in names:
                raise UsageError(f"--accept-fork {value} names none of the ledgers to save")
        for name in names:
            row: dict[str, Any] = dict.fromkeys(_COLUMNS) | {"ledger": name, "result": "FAILED"}
            rows.append(row)
            try:
                row["result"], saved = saver.save(name)
            except FAILURES as error:
                complain(f"{name}: {describe(error)}")
                codes.append(exit_of(error))
                continue
            if saved is not None:
                row |= {"size": saved.checkpoint.size, "saved_at": saved.saved_at}
        session.printer().items(rows, _COLUMNS)
        if not (ledgers or _sees_all_ledgers(client)):
            complain(
                "this token may not see every ledger, so some may be left out. Name the ledgers, or grant "
                "the role auditor on the cluster"
            )
            codes.append(Exit.DENIED)
        if codes:
            return Exit.VERIFICATION_FAILED if Exit.VERIFICATION_FAILED in codes else codes[0]
        if ledgers:  # A report would hide that the job for all ledgers fails.
            return Exit.OK
        try:
            client.report_job("checkpoints")
        except SteleError as error:
            complain(f"warning: the checkpoints are saved, but checks and alerts may not count them: {error}")
    return Exit.OK


def _sees_all_ledgers(client: BlockingClient) -> bool:
    who = client.whoami()
    return not who.access_control or any(each.ledger is None and each.role != "backup" for each in who.grants)


def _all_ledgers(client: BlockingClient, place: CheckpointPlace) -> set[str]:
    names = {info.name for info in client.ledgers()}
    names |= {name for name in place.ledgers() if name not in names and any(place.paths(name))}
    if not names:
        complain("warning: the cluster shows no ledger except its own")
    return names | {name for name in OWN_LEDGERS - names if is_shown(client, name)}


def begin_comparison(place: str, ledger: str | None, session: Session) -> Comparison:
    """Prepare to compare the checkpoints saved in `place` with `ledger`, or with an export if that is None.

    If the ledger fails verification against the user's keys or cached checkpoint, this raises an error that
    says where the history differs.
    """
    kept = CheckpointPlace(place)
    if ledger is None:
        return Comparison(kept)
    with session.open(first_use=True) as client:
        journal = client.ledger(ledger)
        comparison = Comparison(kept, ledger)
        try:
            journal.info()
            session.trusted_key(client, ledger)
            journal.checkpoint()
        except NotFound as error:
            if any(each.deletion or each.former_clusters for each in kept.newest(ledger)):
                raise
            raise VerificationFailed(f"{place} has checkpoints of a missing ledger: {error}") from error
        except NotTrusted:
            raise
        except VerificationFailed as refusal:
            _locate_difference(comparison, ledger, session, refusal)
            raise
    return comparison


def _locate_difference(comparison: Comparison, ledger: str, session: Session, refusal: Exception) -> None:
    """Find where a journal that failed verification differs from the saved checkpoints, trusting any key.

    Raises only verification failures (exit code 6); other failures become warnings.
    """
    try:
        with _connect(session, TrustPolicy.on_first_use()) as client:
            report = verify_journal(client.ledger(ledger), observer=TERMINAL, on_block=comparison.read)
        comparison.finish(report, complain)
    except FAILURES as error:
        if exit_of(error) is Exit.VERIFICATION_FAILED:
            raise error from refusal
        complain(f"warning: the saved checkpoints were not compared: {error}")
