"""The option --series: run a command on each period (a day's, month's or year's ledger) of a series.

Periods that were deleted, or on which the command fails, are reported.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from stele.cli.options.connection import Connection
from stele.cli.process.exits import Exit, complain
from stele.client import BlockingClient, Forbidden, NotFound, SteleError, VerificationFailed
from stele.period.names import list_name, periods_among

if TYPE_CHECKING:
    from stele.period.records import Series

OfSeries = Annotated[
    bool, Parameter(negative="", help="The ledger's name is that of a series: act on each of its periods.")
]


class Periods:
    """The undeleted ledgers (periods) of a series, oldest first. An error on one does not stop the others."""

    def __init__(self, client: BlockingClient, name: str, proved: Series | None = None) -> None:
        from stele.period.listing import SeriesList  # Commands without --series do not load it.

        self.series = proved or SeriesList(client, name).read()
        if not self.series.periods:
            raise NotFound(f"series {name!r} has no period: run stele period rotate")
        self.names: list[str] = []
        self._failed: dict[str, Exit] = {}
        for fault in self.series.faults:
            complain(f"warning: {fault}")
        ids = {info.name: info.id for info in client.ledgers()}
        for period in self.series.periods.values():
            if ids.get(period.name) == period.ledger_id:
                self.names.append(period.name)
            elif period.deletion is not None:
                has_export = period.deletion.export and not period.deletion.was_missing
                export = f", nor is its export {period.deletion.export}" if has_export else ""
                complain(f"{period.name} was deleted, and is not included{export}")
            else:
                with self.attempt(period.name):
                    if client.ledger(period.name).info().id != period.ledger_id:
                        raise VerificationFailed("it was replaced: run stele period verify")
                    self.names.append(period.name)

    @contextmanager
    def attempt(self, name: str) -> Iterator[None]:
        """Context manager: catch and print an error on ledger `name`, and keep its exit code for `finish`."""
        from stele.cli.process.failures import FAILURES, describe, exit_of  # It is slow to import.

        try:
            yield
        except FAILURES as error:
            complain(f"{name}: {describe(error, takes_key=False)}")
            self._failed[name] = exit_of(error)

    def finish(self) -> Exit:
        """Name the periods that failed, and return the exit code."""
        if not self._failed:
            return Exit.OK
        complain(f"the result is incomplete, because the command failed in {', '.join(self._failed)}")
        codes = list(self._failed.values())
        if Exit.VERIFICATION_FAILED in codes:
            return Exit.VERIFICATION_FAILED
        # Scripts take NOT_FOUND for "nothing matches".
        return Exit.ERROR if codes[0] == Exit.NOT_FOUND else codes[0]


def series_hint(client: BlockingClient, name: str) -> str | None:
    """Advice if `name` is a series, and not a ledger."""
    names = {info.name for info in client.ledgers()}
    return f"{name} is a series: give --series" if list_name(name) in names and name not in names else None


@contextmanager
def naming_periods(connection: Connection, name: str) -> Iterator[None]:
    """Context manager: if a command fails because `name` is a series of ledgers, suggest one of them."""
    try:
        yield
    except (NotFound, Forbidden):
        with suppress(SteleError), connection.open_trusting(None) as client:  # Report the first error.
            ledgers = client.ledgers()
            if all(each.name != name for each in ledgers) and (periods := periods_among(name, ledgers)):
                complain(
                    f"{name!r} is a series: name one of its periods, such as {periods[-1].name}. "
                    f"`stele period list {name}` lists them, and `stele period verify {name}` verifies all"
                )
        raise


@contextmanager
def hinting_at_series(client: BlockingClient, name: str) -> Iterator[None]:
    try:
        yield
    except (NotFound, Forbidden):
        with suppress(SteleError):  # The first error is the one to report.
            if hint := series_hint(client, name):
                complain(hint)
        raise
