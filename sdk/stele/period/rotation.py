"""Rotate a series of ledgers: open the current one, close earlier ones, and delete expired ones.

The records in `<series>-periods` are authoritative, and a run makes the ledgers and their rules match them.
Ledgers are opened and closed by setting a quota, which has no compare-and-swap, so a slow run may close or
open the wrong ledger. Each stage therefore repeats until no other run has added a record during a pass.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial

from stele.client import (
    BlockingClient,
    Conflict,
    LedgerInfo,
    NotFound,
    SteleError,
    Unavailable,
    VerificationFailed,
)
from stele.common.errors import InputError, UsageError
from stele.common.observer import LOGGING, Observer
from stele.encryption import Recipients
from stele.journal.verifying import present_checkpoint
from stele.period.copying import copy_definitions, copy_grants, define_first
from stele.period.deletion import Archive, delete_period, deletion_of_missing, why_kept
from stele.period.export_folder import ExportFolder
from stele.period.journals import tally_from
from stele.period.listing import Overtaken, SeriesList, Step
from stele.period.names import (
    CLOSED_QUOTA_SIZE_BYTES,
    Unit,
    is_open,
    is_period_name,
    list_name,
    period_name,
    periods_among,
)
from stele.period.plan import Plan, warn_of_long_retentions
from stele.period.records import Beginning, End, Period, Settings
from stele.period.settings import Options, describe, warnings_of
from stele.verify.errors import VerificationError

_PASSES_MAX = 20
_FAILURES = (SteleError, VerificationError, InputError)


def rotate(
    client: BlockingClient,
    series: str,
    *,
    unit: Unit | None = None,
    keep_days: int | None = None,
    delete_after_days: int | None = None,
    archive: Archive | None = None,
    adopts: bool = False,
    resets_retention: bool = False,
    missing: Sequence[str] = (),
    previews: bool = False,
    now: datetime | None = None,
    observer: Observer = LOGGING,
    on_step: Callable[[Step], None] = lambda _: None,
) -> str:
    """Open a series' ledger for the current period, close earlier ledgers, and delete expired ones.

    This implements `stele period rotate`. Returns the name of the open ledger.

    `client` needs a trust policy. `now` chooses the period in place of the cluster's time, and has no effect
    on deletions. Raises UsageError, InputError, SteleError and VerificationError; a repeat is always safe.
    `missing` names periods to record as gone. With `previews`, the steps are only reported.
    """
    listed = SeriesList(client, series)
    if not client.ledger(series).verifies:
        raise UsageError("a rotation verifies checkpoints: give the client a trust policy")
    recipients = archive.recipients if archive else ()
    options = Options(unit, keep_days, delete_after_days, archive is not None, bool(recipients))
    if archive is not None:  # A wrong key or URL must not wait for the first export.
        Recipients.parse(recipients)
        ExportFolder(archive.folder)
    exists = listed.exists()
    settings, ledgers = options.settings_for(listed.series), client.ledgers()
    if settings != listed.series.settings or settings.keep_days:
        for warning in warnings_of(settings, len(ledgers) - len(periods_among(series, ledgers))):
            observer.warn(f"warning: {warning}")
    run = _Rotation(client, listed, archive, observer, on_step, resets_retention=resets_retention)
    if previews:
        return run.preview(settings, now or (listed.cluster_time() if exists else datetime.now(UTC)), missing)
    if not exists:
        listed.create()
        listed.read()
    run.until_settled(partial(run.configure, options))
    run.complete(lambda: run.advance(now or listed.cluster_time(), adopts=adopts), missing)
    for fault in listed.series.faults:
        observer.warn(f"warning: {fault}")
    newest = next(reversed(listed.series.periods))
    warn_of_long_retentions(client, newest, listed.settings, observer)
    return newest


class _Rotation:
    """The state and stages of one call of `rotate()`."""

    def __init__(
        self,
        client: BlockingClient,
        listed: SeriesList,
        archive: Archive | None,
        observer: Observer,
        on_step: Callable[[Step], None],
        *,
        resets_retention: bool,
    ) -> None:
        self._resets_retention = resets_retention
        self._client, self._list, self._archive = client, listed, archive
        self._observer, self._on_step = observer, on_step
        self._name = listed.series.name
        # How the ledgers and exports differ from the list. That counts only if the list is still current.
        self._differences: list[str] = []

    def until_settled(self, stage: Callable[[], None]) -> None:
        """Call `stage` until it completes without a concurrent rotation changing the series' records."""
        for _ in range(_PASSES_MAX):
            self._differences.clear()
            with suppress(Overtaken):
                try:
                    stage()
                except _FAILURES:
                    self._confirm_pass()
                    raise
                self._confirm_pass()
                return
        raise Unavailable(f"other runs keep changing series {self._name!r}: repeat the command")

    def _confirm_pass(self) -> None:
        """Emit the deferred warnings, or raise Overtaken if a concurrent rotation changed the series."""
        self._list.confirm()
        for warning in self._differences:
            self._observer.warn(warning)

    def _attempt(self, stage: Callable[[], None]) -> list[Exception]:
        """Run a stage, and return its failure, if any."""
        try:
            self.until_settled(stage)
        except _FAILURES as error:
            return [error]
        return []

    def complete(self, advance: Callable[[], None], missing: Sequence[str]) -> None:
        """Run all stages of a rotation, even if some fail. Raises the first error, and warns of the rest.

        `advance` opens the current ledger. Later stages apply retention and holds, record the ledgers in
        `missing` as lost, delete expired ledgers, and clean up.
        """
        not_begun = self._attempt(advance)
        before, failures = self._ledgers().keys(), []
        recordings: list[Callable[[], None]] = [partial(self.record_missing, name) for name in missing]
        for stage in (self.apply_plan, *recordings, self.delete_expired, self._settle, self.tidy):
            failures += self._attempt(stage)
        if not_begun and before - self._ledgers().keys():  # A deletion may have made room.
            not_begun = self._attempt(advance)
        if failures := not_begun + failures:
            for error in failures[1:]:
                self._observer.warn(f"warning: {error}")
            raise failures[0]

    def preview(self, settings: Settings, now: datetime, missing: Sequence[str]) -> str:
        """Report a rotation's steps as a dry run. Returns the name of the ledger that would take writes."""
        series = self._list.series
        if settings != series.settings:
            self._on_step(Step(list_name(self._name), "configure", describe(settings)))
            series.settings = settings
        newest = max([period_name(self._name, settings.unit, now), *series.periods])
        info = self._ledgers().get(newest)
        if newest not in series.periods or (info and not is_open(info)):
            self._on_step(Step(newest, "open"))
        for name in missing:
            if deletion_of_missing(self._client, self._list, name):
                self._on_step(Step(name, "record", "as missing"))
        if not series.periods:
            return newest
        plan, due = Plan(self._client, series), self._due()
        for period, info in self._remaining():
            if period.end is None and period.name != newest:
                self._on_step(Step(period.name, "end"))
            for change in plan.changes(period, info):
                self._on_step(Step(period.name, "change", change.text))
            if period.name in due:
                ledger = self._client.ledger(period.name)
                reason = why_kept(self._client, self._list, period, ledger, self._archive)
                self._on_step(Step(period.name, "keep" if reason else "delete", reason or ""))
        return newest

    def configure(self, options: Options) -> None:
        wanted = options.settings_for(self._list.series)
        if wanted != self._list.series.settings:
            self._list.append(wanted)

    def advance(self, now: datetime, *, adopts: bool) -> None:
        """Repair what an interrupted run has left, then begin the period of `now`."""
        settings = self._list.settings
        self._settle()
        name, newest = period_name(self._name, settings.unit, now), self._list.series.newest
        if newest is None or newest.name < name:
            self._begin(name, settings, adopts=adopts)
            self._settle()
        elif self._ledger_of(newest, self._ledgers()) is None:
            raise VerificationFailed(f"the open period {newest.name} is missing, or was replaced")
        elif newest.name != name:
            self._observer.warn(f"warning: {newest.name} has begun before its time, and stays open")

    def _ledgers(self) -> dict[str, LedgerInfo]:
        return {info.name: info for info in periods_among(self._name, self._client.ledgers())}

    @staticmethod
    def _ledger_of(period: Period, ledgers: dict[str, LedgerInfo]) -> LedgerInfo | None:
        info = ledgers.get(period.name)
        return info if info is not None and info.id == period.ledger_id else None

    def _remaining(self) -> list[tuple[Period, LedgerInfo]]:
        ledgers, periods = self._ledgers(), self._list.series.periods.values()
        return [(period, info) for period in periods if (info := self._ledger_of(period, ledgers))]

    def _due(self) -> list[str]:
        now, series = self._list.cluster_time(), self._list.series
        ends = {period.name: series.kept_until(period) for period, _ in self._remaining()}
        return [name for name, until in ends.items() if until is not None and until <= now]

    def _has_documents(self, info: LedgerInfo) -> bool:
        return tally_from(self._client.ledger(info.name), 0, until_write=True).writes > 0

    def _set_quota(self, info: LedgerInfo, quota_size_bytes: int) -> None:
        self._client.create_ledger(info.name, quota_size_bytes=quota_size_bytes, ledger_id=info.id)

    def _begin(self, name: str, settings: Settings, *, adopts: bool) -> None:
        sources = self._remaining()
        if self._list.series.periods and not sources:
            raise VerificationFailed(f"series {self._name!r} has lost all periods, and so its definitions")
        present = self._ledgers().get(name)
        info = present if adopts and present else self._empty_and_closed(name, present)
        target = self._client.ledger(name)
        if sources:
            previous, source = sources[-1]
            reset_days = settings.keep_days if self._resets_retention else None
            copy_definitions(
                self._client.ledger(source.name), target, settings.retention_days, self._observer, reset_days
            )
            copy_grants(self._client, source.name, name, self._observer)
            is_protected = source.deletion_protection and not self._list.series.was_permanent
            quota_size_bytes = source.quota_size_bytes if is_open(source) else previous.quota_size_bytes
        else:
            define_first(target)
            is_protected, quota_size_bytes = False, 0
        is_protected |= settings.keep_days is None
        self._client.create_ledger(name, deletion_protection=is_protected, ledger_id=info.id)
        self._list.append(Beginning(name, info.id, quota_size_bytes))

    def _empty_and_closed(self, name: str, present: LedgerInfo | None) -> LedgerInfo:
        """Create a ledger, or reuse an empty one, with a quota that blocks writes.

        If the ledger has documents, raises Conflict and leaves its quota as it was.
        """
        if present is None or not self._has_documents(present):
            info = self._client.create_ledger(name, quota_size_bytes=CLOSED_QUOTA_SIZE_BYTES)
            has_documents = self._has_documents(info)
            self._list.confirm()
            if not has_documents:
                return info
            self._set_quota(info, 0 if present is None else present.quota_size_bytes)
        raise Conflict(
            f"ledger {name!r} has documents, and series {self._name!r} has not begun it, so the previous "
            "period stays open: give --adopt to make that ledger a period, or export and delete it"
        )

    def _settle(self) -> None:
        """Allow writes to the newest ledger, then block writes to the others and record where they end."""
        ledgers = self._ledgers()
        for period in reversed(list(self._list.series.periods.values())):
            info = self._ledger_of(period, ledgers)
            if period.state == "open":
                if info is None:
                    return  # Writers may still have an earlier period.
                if not is_open(info):
                    for change in Plan(self._client, self._list.series).changes(period, info):
                        change.apply()
                    self._set_quota(info, period.quota_size_bytes)
                    self._on_step(Step(period.name, "opened"))
            elif info is not None:
                if is_open(info):
                    self._set_quota(info, CLOSED_QUOTA_SIZE_BYTES)
                if period.end is None:
                    self._end(period)
                elif is_open(info):
                    self._on_step(Step(period.name, "closed", "it was open after its end"))

    def _end(self, period: Period) -> None:
        ledger = self._client.ledger(period.name)
        info = ledger.info()
        present_checkpoint(ledger)
        voters = sum(member.voter for member in self._client.cluster(of=period.name).members)
        checkpoint = ledger.checkpoint(cosignatures=voters // 2 + 1)
        if info.id != period.ledger_id or is_open(info) or checkpoint.size < info.size:
            raise Unavailable(f"{period.name} is not closed and sealed yet: repeat the command")
        self._list.append(End(period.name, info.id, checkpoint.size, checkpoint.root.hex(), checkpoint.note))
        self._on_step(Step(period.name, "ended", f"with {checkpoint.size} blocks"))

    def apply_plan(self) -> None:
        """Apply the series' settings and holds to each ledger. A failed change does not stop the others."""
        plan, failures = Plan(self._client, self._list.series), []
        for period, info in self._remaining():
            for change in plan.changes(period, info):
                try:
                    change.apply()
                except _FAILURES as error:
                    self._observer.warn(f"warning: {period.name}: cannot {change.text}: {error}")
                    if not info.importing and info.move is None:  # These are read-only for a while.
                        failures.append(error)
                else:
                    self._observer.warn(f"changed {period.name}: {change.text}")
        if failures:
            raise failures[0]

    def record_missing(self, name: str) -> None:
        if record := deletion_of_missing(self._client, self._list, name):
            self._list.append(record)
            self._on_step(Step(name, "recorded", "as missing"))

    def delete_expired(self) -> None:
        """Delete the periods that are due. A failed deletion does not stop the others."""
        failures = []
        for name in self._due():
            period = self._list.series.periods[name]
            try:
                self._on_step(delete_period(self._client, self._list, period, self._archive, self._observer))
            except _FAILURES as error:
                self._list.confirm()
                if name in self._ledgers():  # Otherwise another run has deleted it.
                    self._on_step(Step(name, "kept", str(error)))
                    failures.append(error)
        if failures:
            raise failures[0]

    def tidy(self) -> None:
        """Clean up after deleted ledgers and interrupted runs. Warn of missing or unrecorded ledgers."""
        series, ledgers = self._list.series, self._ledgers()
        gone = {name for name, period in series.periods.items() if period.deletion and name not in ledgers}
        for grant in self._client.grants() if gone else ():
            if grant.ledger in gone:  # A later ledger with that name would get the grant.
                with suppress(NotFound):
                    self._client.remove_grant(
                        grant.principal, grant.role, ledger=grant.ledger, table=grant.table
                    )
        deleted = []
        for period in series.periods.values():
            if self._ledger_of(period, ledgers) is not None:
                del ledgers[period.name]
            elif period.deletion is None:
                self._differences.append(f"warning: period {period.name} is missing: run stele period verify")
            else:
                deleted.append(period)
        for info in ledgers.values():
            with suppress(NotFound):  # Another run has removed it.
                self._remove_if_abandoned(info)
        if self._archive is not None:
            self._archive.tidy(deleted)
            ExportFolder(self._archive.folder).warn_of_unrecorded(series, Observer(self._differences.append))

    def _remove_if_abandoned(self, info: LedgerInfo) -> None:
        """Delete the ledger of a past period that a failed rotation created and never used.

        Such a ledger is closed without documents, or open without tables. A ledger that is in use gets a
        warning.
        """
        settings, newest = self._list.settings, max(self._list.series.periods, default="")
        present = max(newest, period_name(self._name, settings.unit, self._list.cluster_time()))
        has_unit = is_period_name(self._name, settings.unit, info.name)
        is_past = has_unit and info.name < present
        is_prepared = has_unit and info.name > newest and not is_open(info)
        is_used = info.importing or (is_open(info) and self._client.ledger(info.name).tables())
        if not (is_past or is_prepared) or is_used or self._has_documents(info):
            self._differences.append(
                f"warning: ledger {info.name} is named like a period, but was not begun as one"
            )
            return
        if not is_past:  # Another run is beginning this period, or a later run will.
            return
        if info.name > newest:
            self._list.append(settings)  # Any record keeps a slow run from still beginning this period.
        try:
            self._client.create_ledger(info.name, deletion_protection=False, ledger_id=info.id)
            self._client.delete_ledger(info.name, ledger_id=info.id)
        except Conflict as error:
            self._on_step(Step(info.name, "kept", f"it was never opened, but {error}"))
        else:
            self._on_step(Step(info.name, "removed", "it was never opened, and had no documents"))
