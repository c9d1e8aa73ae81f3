"""`stele erasure`: permanently erase the content of revisions, and show an erasure's progress."""

from __future__ import annotations

from typing import Annotated, Literal

from cyclopts import App, Parameter

from stele.cli.data.key_hints import hinting_at_key
from stele.cli.erasures.previews import announce_effects, show_preview
from stele.cli.options.connection import SESSION, Flag, Output, Session
from stele.cli.process.exits import UsageError, complain
from stele.cli.terminal.output import item_of
from stele.cli.terminal.waiting import Headway, wait_until
from stele.client import BlockingLedger, Erasure, ErasureReplica
from stele.client.erasure.subjects import pause_end_text
from stele.common.observer import Meter

WAIT_S_DEFAULT = 120.0
"""Without --wait-s, a command gives up after this long without progress."""
REWRITING_WAIT_S = 3600.0
"""The extra time while replicas only have to rewrite their files, of which they report no progress."""
VERSIONS_MAX = 1_000
"""The most document versions that one erasure request may name (docs/reference/limits.md)."""

REPLICA_COLUMNS = ("id", "complete", "completed_at", "waiting_for")
DELAY_COLUMNS = ("paused_until", "awaited_members")

AllVersions = Annotated[bool, Parameter(name="--all", negative="")]
WaitS = Annotated[float | None, Parameter(name="--wait-s")]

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
    preview: Flag = False,
    wait: bool = True,
    wait_s: WaitS = None,
    idempotency_key: str | None = None,
    session: Session = SESSION,
) -> None:
    """Erase the content of revisions on every replica, permanently.

    Erasing a version also erases the files that it attached, even if later versions list them. The command
    names those files first, and waits until every replica has removed the content. With a policy or key, the
    erasure is proved. Proofs of the revisions remain valid.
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
    preview
        Only show the versions and files that would be erased, and the rules that keep them.
    wait
        Wait until every replica has finished.
    wait_s
        Timeout for --wait, in seconds. By default, it gives up when the nodes make no progress.
    """
    if (versions is None) != all_versions:
        raise UsageError("give either --versions or --all")
    with session.open() as client, hinting_at_key(client, ledger, table, key):
        reached = client.ledger(ledger)
        chosen: list[int] | Literal["all"] = "all" if versions is None else parse_versions(versions)
        if preview:
            plan = reached.plan_versions(table, key, chosen, reason=reason)
            if any(each.kept or each.approval for each in plan.documents):
                complain(
                    "warning: this command erases all of these versions or none, and a rule protects some"
                )
            show_preview(plan, session)
            return
        announce_effects(reached, table, key, chosen)
        made = reached.erase(
            table,
            key,
            chosen,
            reason=reason,
            idempotency_key=idempotency_key,
            verify=session.trusts,
            warn=lambda text: complain(f"warning: {text}"),
        )
        complain(f"erased: block {made.seq} of ledger {ledger}")
        if wait:
            made = _until_complete(reached, made, wait_s)
    if made.archived is not None:
        complain("the archive keeps the content until stele backup prune deletes its bases and segments")
    _print(made, session)


@erasure_app.command(name="show")
def show_erasure(
    ledger: str,
    seq: int,
    /,
    *,
    wait: Flag = False,
    wait_s: WaitS = None,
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
        Timeout for --wait, in seconds. By default, it gives up when the nodes make no progress.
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
            raise UsageError(f"--versions: {part!r} is not a range of 1 to {VERSIONS_MAX} versions")
        chosen += range(begin, end + 1)
    return list(dict.fromkeys(chosen))


def _until_complete(ledger: BlockingLedger, erasure: Erasure, wait_s: float | None) -> Erasure:
    late = f"check later with stele erasure show {ledger.name} {erasure.seq}: not every replica finished"
    return wait_for_replicas(ledger, erasure.seq, wait_s, late)


def wait_for_replicas(ledger: BlockingLedger, seq: int, wait_s: float | None, late: str) -> Erasure:
    """Wait until every replica has finished the erasure in block `seq`. Raises as `wait_until`."""
    headway = Headway(WAIT_S_DEFAULT)

    def look(bar: Meter) -> Erasure | str:
        found = ledger.erasure(seq)
        for each in found.replicas:
            headway.note((each.id, each.waiting_for, each.awaited_members, each.paused_until is None))
        if all(each.complete or each.waiting_for == "files" for each in found.replicas):
            headway.excuse(REWRITING_WAIT_S)
        done = sum(replica.complete for replica in found.replicas)
        bar.update(done, completed=done / max(1, len(found.replicas)))
        return found if found.complete else _state(found)

    erasure = wait_until("erasing", "replicas", look, wait_s, late, headway=headway)
    if erasure.archived is False:
        complain(
            "warning: the archiver has not confirmed this erasure, so a restore may bring the contents back: "
            "see stele cluster check"
        )
    return erasure


def _state(erasure: Erasure) -> str:
    waiting = [each for each in erasure.replicas if not each.complete]
    return ", ".join(f"{each.id} {_waits(each)}" for each in waiting)


def _waits(replica: ErasureReplica) -> str:
    if replica.paused_until is not None:
        return f"pauses after its previous pass until {pause_end_text(replica.paused_until)}"
    awaited = " and ".join(replica.awaited_members or ())
    match replica.waiting_for:
        case "log" if awaited:
            return f"keeps it in its log for {awaited} to catch up (see the setting erasure_wait_s)"
        case "files" if awaited:
            return f"clears its files after {awaited}"
        case "files":
            return "still has it in its files (if that lasts, see stele cluster check)"
        case "block":
            return "has not received it yet"
        case "answer":
            return "does not answer"
        case "copies":
            return (
                "has a former database, which its alarms name: delete that once you know that the cluster "
                "has all its writes (docs/runbooks/damage.md)"
            )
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
    delays = [name for name in DELAY_COLUMNS if any(getattr(each, name) for each in erasure.replicas)]
    printer.items(replicas, (*REPLICA_COLUMNS, *delays) if output.format == "table" else REPLICA_COLUMNS)
