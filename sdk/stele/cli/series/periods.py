"""`stele period`: rotate, list and verify a series of ledgers, one per day, month or year."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from datetime import datetime
from typing import Annotated, Any

from cyclopts import App, Parameter

from stele.cli.offline.checks import check_ledger
from stele.cli.options.connection import SESSION, Flag, Session, Unverified
from stele.cli.options.encryption import IdentityFiles, RecipientTexts
from stele.cli.process.exits import UsageError, complain
from stele.cli.proofs.verification import policy_of, verify_export_file
from stele.cli.terminal.progress import TERMINAL
from stele.client import BlockingClient, Forbidden, NotFound, TrustPolicy, VerificationFailed
from stele.client.times import time_text
from stele.encryption import Identities
from stele.format.wording import plural
from stele.period.deletion import Archive, deletable_at, obstacle_of
from stele.period.listing import SeriesList, Step
from stele.period.names import Unit, check_series_name, list_name
from stele.period.plan import warn_of_differences
from stele.period.records import Deletion, Period, Series
from stele.period.rotation import rotate
from stele.period.verifying import Finding, exported_series, proved_series, verify_periods

PERIOD_COLUMNS = ("name", "state", "begun_at", "ended_at", "size_bytes", "deletable_at", "kept_because")

period_app = App(name="period", help="Keep a log in a ledger for each day, month or year.")


def _open_for_periods(session: Session) -> BlockingClient:
    """Open a client that requires no outside witnesses, which would not know a newly created ledger."""
    policy = policy_of(session, session.verifier_key)
    if policy is None or not policy.logs:
        return session.open(first_use=True)
    return session.open_trusting(TrustPolicy.of(policy.of_replicas(policy.logs[0].name)))


@period_app.command(name="rotate")
def rotate_series(
    series: str,
    /,
    *,
    by: Unit | None = None,
    keep_days: int | None = None,
    delete_after_days: int | None = None,
    export_to: str | None = None,
    recipient: RecipientTexts = (),
    adopt: Flag = False,
    reset_retention: Flag = False,
    record_missing: Annotated[tuple[str, ...], Parameter(negative=())] = (),
    preview: Flag = False,
    session: Session = SESSION,
) -> None:
    """Begin the present period, make all periods match the series, and delete those that are due.

    Run it from a timer, with the role admin on the cluster. A repeat is always safe.

    Parameters
    ----------
    series
        Its name. The series audit has the ledgers audit-periods and, for example, audit-2027-02.
    by
        The length of a period, in UTC. The first run needs it.
    keep_days
        Forbid erasures for so many days, and delete a period so many days after its end. The series
        remembers it, and it can only be raised.
    delete_after_days
        Delete a period so many days after its end, without forbidding erasures. It can only be raised.
    export_to
        A folder, or a URL such as s3://bucket/audit, to export each period to before its deletion. From
        then on, deletions need this option.
    record_missing
        Record that this period, which is due for deletion, was deleted by hand.
    preview
        Print what the run would do, and change nothing.
    reset_retention
        In a period that this run begins, a table's retention that equals --delete-after-days becomes that
        of the series.
    adopt
        Accept a ledger that has the present period's name and documents. It gets the series' deletion
        protection in place of its own, and is deleted like any period.
    """
    if recipient and export_to is None:
        raise UsageError("--recipient is for exports: give --export-to")
    archive = None if export_to is None else Archive(export_to, recipient)
    steps: dict[Step, None] = {}
    try:
        with _open_for_periods(session) as client:
            rotate(
                client,
                series,
                unit=by,
                keep_days=keep_days,
                archive=archive,
                adopts=adopt,
                resets_retention=reset_retention,
                delete_after_days=delete_after_days,
                missing=record_missing,
                previews=preview,
                observer=TERMINAL,
                on_step=steps.setdefault,
            )
    finally:
        session.printer().items([step._asdict() for step in steps], Step._fields)


@period_app.command(name="list")
def list_periods(series: str, /, *, unverified: Unverified = False, session: Session = SESSION) -> None:
    """List the periods of a series, and when each may be deleted.

    Parameters
    ----------
    series
        Its name.
    """
    with session.open_unproved("the state of periods", unverified=unverified) as client:
        listed = SeriesList(client, series).read()
        items = [_period_item(client, listed, period) for period in listed.periods.values()]
        warn_of_differences(client, listed, TERMINAL)
    for fault in listed.faults:
        complain(f"warning: {fault}")
    session.printer().items(items, PERIOD_COLUMNS)


def _period_item(client: BlockingClient, series: Series, period: Period) -> dict[str, Any]:
    last = period.deletion or period.end
    item: dict[str, Any] = {
        "name": period.name,
        "state": period.state,
        "ledger_id": period.ledger_id,
        "begun_at": period.begun_at,
        "ended_at": period.ended_at,
        "deleted_at": period.deleted_at,
        "blocks": last and last.size,
        "size_bytes": None,
        "deletable_at": None if period.deletion else series.kept_until(period),
        "kept_because": None,
        "export": period.deletion.export if period.deletion and not period.deletion.was_missing else None,
        "keep_days": None,
        "holds": None,
    }
    try:
        item |= _ledger_item(client, series, period)
    except NotFound:
        item["state"] = "deleted" if period.deletion else "missing"
    except Forbidden as error:
        if period.deletion is None:
            complain(f"warning: {period.name} is shown as the list has it: {error}")
    return {name: time_text(value) if isinstance(value, datetime) else value for name, value in item.items()}


def _ledger_item(client: BlockingClient, series: Series, period: Period) -> dict[str, Any]:
    ledger = client.ledger(period.name)
    info = ledger.info()
    if info.id != period.ledger_id:
        return {"state": "deleted" if period.deletion else "replaced"}
    usage, until = ledger.usage(), deletable_at(series, period, ledger)
    rules = [ledger.retention(table.name, verify=False) for table in ledger.tables()]
    if until and until != series.kept_until(period):
        complain(
            f"warning: a later change or a table's retention keeps {period.name} until {time_text(until)}"
        )
    return {
        "keep_days": min((each.keep_days or 0 for each in rules), default=None),
        "holds": sum(len(each.holds) for each in rules),
        "state": "deleting" if period.deletion else period.state,
        "blocks": info.size,
        "size_bytes": usage.content_size_bytes + usage.blocks_size_bytes,
        "deletable_at": until,
        "kept_because": until and obstacle_of(info, ledger),
    }


@period_app.command(name="verify")
def verify_series(
    series: str,
    /,
    *,
    exports: str | None = None,
    list_file: str | None = None,
    identity: IdentityFiles = (),
    session: Session = SESSION,
) -> None:
    """Verify the ledgers of a series.

    A series has one ledger per period (a day, month or year). Its list, the ledger SERIES-periods, records
    where each period ends. The command verifies the list, and then each period against the list.

    The policy or key is that of the list. Exit code 6: a period is missing, shortened, replaced or altered,
    or was deleted too early. Documents that were appended after a period's end alter nothing before it, so
    they are verified and counted.

    Parameters
    ----------
    series
        Its name.
    exports
        The folder or URL with the exports of deleted periods. Without it, they are not checked.
    list_file
        An export of the list. The exports are then verified against it, without a cluster.
    """
    check_series_name(series)
    if list_file is not None and exports is None:
        raise UsageError("--list-file verifies exports: give --exports")
    identities, name = Identities.read(identity), list_name(series)
    with ExitStack() as stack:
        client = own = None
        if list_file is None:
            own = stack.enter_context(session.open(first_use=True))
            key = session.trusted_key(own, name)
            proved = proved_series(own.ledger(name), TERMINAL)
            trusting = session if session.trusts else replace(session, verifier_key=key)
            client = stack.enter_context(_open_for_periods(trusting))
        else:
            policy = policy_of(session, session.verifier_key)
            if policy is None:
                raise UsageError("--list-file is checked against --policy or --verifier-key")
            export = verify_export_file(list_file, policy, identity=identity)
            check_ledger(export.report.name, name, policy)
            proved = exported_series(export)
        findings = list(verify_periods(proved, client, exports, identities, TERMINAL))
        while own is not None and any(_failures(findings)):
            # Verification can take hours, and a rotation may have deleted a period meanwhile.
            former, proved = proved, proved_series(own.ledger(name), TERMINAL)
            if _deletions(proved) == _deletions(former):
                break
            findings = list(verify_periods(proved, client, exports, identities, TERMINAL))
        if client is not None:
            warn_of_differences(client, proved, TERMINAL)
    session.printer().items([finding._asdict() for finding in findings], Finding._fields[:3])
    for finding in findings:
        if finding.late_writes:
            complain(
                f"warning: {finding.period} was reopened, and has {plural(finding.late_writes, 'document')} "
                "after its end. They are verified too, but exports and receipts from its end lack them"
            )
        if finding.result == "not checked":
            complain(f"warning: {finding.period}: {finding.result}, {finding.detail}")
    if failures := [*proved.faults, *_failures(findings)]:
        raise VerificationFailed("; ".join(failures))


def _deletions(series: Series) -> list[Deletion]:
    return [period.deletion for period in series.periods.values() if period.deletion]


def _failures(findings: list[Finding]) -> Iterator[str]:
    return (f"{finding.period}: {finding.detail}" for finding in findings if finding.result == "FAILED")
