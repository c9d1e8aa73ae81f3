"""stele erasure …"""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from cyclopts import App, Parameter

from stele.cli.connection import SESSION, Flag, Output, Session
from stele.cli.exits import UsageError, complain
from stele.cli.output import item_of
from stele.cli.progress import Bar
from stele.cli.waiting import wait_until
from stele.client import BlockingLedger, Erasure, ErasureReplica, Forbidden, SteleError, VerificationFailed
from stele.format.erasure import version_ranges
from stele.verify.proof import Proven

WAIT_S_DEFAULT = 120.0
VERSIONS_MAX = 1_000
"""The server's limit for one request (docs/operating.md, "Limits")."""

REPLICA_COLUMNS = ("id", "complete", "completed_at", "waiting_for")

AllVersions = Annotated[bool, Parameter(name="--all", negative="")]
WaitS = Annotated[float, Parameter(name="--wait-s")]

erasure_app = App(name="erasure", help="Erase the content of revisions permanently, and show the progress.")


@erasure_app.command(name="create")
def create_erasure(
    ledger: str,
    table: str,
    key: str,
    /,
    *,
    reason: str,
    versions: str | None = None,
    all_versions: AllVersions = False,
    wait: bool = True,
    wait_s: WaitS = WAIT_S_DEFAULT,
    idempotency_key: str | None = None,
    session: Session = SESSION,
) -> None:
    """Erase the content of revisions on every replica, permanently.

    Waits until it is gone; with a policy or key, the erasure is proved. Proofs of the revisions remain valid.
    Exit code 4: already erased, or the content must be kept (stele retention); 5: not every replica finished
    in time, see stele erasure show.

    Parameters
    ----------
    table
        A table's name, or the id (name@seq) of a dropped one.
    reason
        Why. It is stored in the journal permanently, readable by everybody.
    versions
        Versions to erase: numbers and ranges, such as 0,3-7.
    all_versions
        Erase all present versions.
    wait
        Wait until every replica has finished.
    wait_s
        Timeout for --wait, in seconds.
    """
    if (versions is None) != all_versions:
        raise UsageError("give either --versions or --all")
    with session.open() as client:
        reached = client.ledger(ledger)
        chosen: list[int] | Literal["all"] = "all" if versions is None else parse_versions(versions)
        before = None
        if session.trusts:
            before = reached.proved_table(table.partition("@")[0], key)
            _check_may_prove(reached)
        try:
            made = reached.erase(table, key, chosen, reason=reason, idempotency_key=idempotency_key)
        except SteleError as error:
            if before is not None and error.problem is not None and error.problem.slug == "already-erased":
                _check_erased(reached, table, key, chosen, before)
            raise
        if before is not None:
            if idempotency_key is None and made.seq < before.checkpoint.size:
                raise VerificationFailed(f"the server answers with an earlier erasure, in block {made.seq}")
            try:
                made = _present(reached, made)
                _check_complete(reached, made, chosen, before, table)
            except SteleError:
                complain(f"the server reports the erasure in block {made.seq}, but that is not proved")
                raise
        complain(f"erased: block {made.seq} of ledger {ledger}")
        if wait:
            made = _until_complete(reached, made, wait_s)
    _print(made, session)


@erasure_app.command(name="show")
def show_erasure(
    ledger: str,
    seq: int,
    /,
    *,
    wait: Flag = False,
    wait_s: WaitS = WAIT_S_DEFAULT,
    session: Session = SESSION,
) -> None:
    """Show an erasure, and its progress on each replica.

    With a policy or key, the erasure is verified. The progress that replicas report cannot be proved.

    Parameters
    ----------
    seq
        The erasure's block.
    wait
        Wait until every replica has finished; exit code 5 on timeout.
    wait_s
        Timeout for --wait, in seconds.
    """
    with session.open() as client:
        reached = client.ledger(ledger)
        found = reached.erasure(seq)
        if wait:
            found = _until_complete(reached, found, wait_s)
    _print(found, session)


def parse_versions(text: str) -> list[int]:
    """Parse versions such as "0,3-7". Raises UsageError."""
    chosen: list[int] = []
    for part in text.split(","):
        first, dash, last = part.strip().partition("-")
        if not (
            first.isascii() and first.isdecimal() and (not dash or (last.isascii() and last.isdecimal()))
        ):
            raise UsageError(f"--versions: {part!r} is neither a number nor a range such as 3-7")
        begin, end = int(first), int(last or first)
        if end < begin or end - begin >= VERSIONS_MAX:
            raise UsageError(f"--versions: {part!r} is no range of 1 to {VERSIONS_MAX} versions")
        chosen += range(begin, end + 1)
    return list(dict.fromkeys(chosen))


def _check_may_prove(ledger: BlockingLedger) -> None:
    """Raise Forbidden unless the principal may read blocks, which prove an erasure."""
    try:
        ledger.block(0, verify=False)
    except Forbidden as error:
        raise Forbidden(
            f"nothing was erased, because the proof of an erasure needs the role auditor or eraser on all of "
            f"ledger {ledger.name!r}: ask for that role, or erase without a policy and key",
            problem=error.problem,
        ) from error


def _present(ledger: BlockingLedger, erasure: Erasure) -> Erasure:
    """The erasure with its present progress, proved if there is a policy. Raises VerificationFailed."""
    found = ledger.erasure(erasure.seq)
    if msgspec.structs.replace(found, complete=erasure.complete, replicas=erasure.replicas) != erasure:
        raise VerificationFailed(f"block {erasure.seq} is another erasure than the server has answered with")
    return found


def _check_complete(
    ledger: BlockingLedger, made: Erasure, chosen: list[int] | Literal["all"], before: Proven, table: str
) -> None:
    """Raise VerificationFailed if a chosen version still has its content, or `made` is of another table.

    `before` is the document as proved before the request. Warns if the history cannot be proved.
    """
    if made.table != before.table and "@" not in table:
        raise VerificationFailed(f"the server has erased from {made.table}, not from {before.table}")
    if chosen != "all":
        is_covered = tuple(made.versions) == version_ranges(chosen)
    else:
        is_covered = before.revision is not None and made.versions == [(0, before.revision.version)]
    if is_covered and chosen != "all" and made.table == before.table:
        return
    _check_erased(ledger, made.table, made.key, chosen, before, made.seq, is_covered=is_covered)


def _check_erased(
    ledger: BlockingLedger,
    table: str,
    key: str,
    chosen: list[int] | Literal["all"],
    before: Proven,
    erased_seq: int = 0,
    *,
    is_covered: bool = False,
) -> None:
    """Raise VerificationFailed if the history has the content of a chosen version.

    `table` is a name or an id. "all" means the versions up to `before` or block `erased_seq`; later ones get
    a warning. So does a history that cannot be proved, unless the erasure itself has covered the versions.
    """
    name = table.partition("@")[0]
    if table not in (name, before.table):
        complain("warning: for a replaced table, it is not proved that all of these versions are erased")
        return
    later: int | None = None
    try:
        for each in ledger.history(name, key):
            if each.data is None or (chosen != "all" and each.version not in chosen):
                continue
            if chosen != "all" or each.seq < max(erased_seq, before.checkpoint.size):
                raise VerificationFailed(
                    f"the server has not erased version {each.version}. A repeated idempotency key returns "
                    "the earlier erasure; a new key also erases the versions that were written since"
                )
            later = each.version
    except Forbidden:
        if not is_covered:
            complain(
                "warning: it is not proved that all of these versions are erased: the server refuses the "
                "history, which needs the role reader"
            )
    present = ledger.proved_table(name, key).table
    if present != before.table:
        raise VerificationFailed(f"{present} has replaced {before.table} meanwhile: erase by the table's id")
    if later is not None:
        complain(f"warning: version {later} and later ones are newer than the erasure, and are not erased")


def _until_complete(ledger: BlockingLedger, erasure: Erasure, wait_s: float) -> Erasure:
    """Wait until every replica has finished. Raises Unavailable after `wait_s`."""

    def look(bar: Bar) -> Erasure | str:
        found = _present(ledger, erasure)
        done = sum(replica.complete for replica in found.replicas)
        bar.update(done, completed=done)
        return found if found.complete else _state(found)

    late = f"check later with stele erasure show {ledger.name} {erasure.seq}: not every replica finished"
    return wait_until("erasing", "replicas", look, wait_s, late, total=len(erasure.replicas))


def _state(erasure: Erasure) -> str:
    waiting = [each for each in erasure.replicas if not each.complete]
    return ", ".join(f"{each.id} {_waits(each)}" for each in waiting)


def _waits(replica: ErasureReplica) -> str:
    match replica.waiting_for:
        case "block":
            return "has not received it yet"
        case "answer":
            return "does not answer"
        case "copies":
            return "has a former database, which its alarms name: delete that"
        case other:
            return f"still has it in its {other}"


def _print(erasure: Erasure, output: Output) -> None:
    printer = output.printer()
    replicas = [item_of(replica) for replica in erasure.replicas]
    members = item_of(erasure)
    if output.format == "json":
        printer.item(members | {"replicas": replicas})
        return
    if output.format == "table":
        printer.item({name: value for name, value in members.items() if name != "replicas"})
    printer.items(replicas, REPLICA_COLUMNS)
