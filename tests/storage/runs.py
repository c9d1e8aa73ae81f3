"""Builds commands `Steps` for a `Driver`."""

from __future__ import annotations

from msgspec.structs import astuple

from storage.commands import Operation, Step, Steps
from tests.storage.driver import Driver


def steps(driver: Driver, *listed: Step, then: tuple[Operation, ...] = (), checked=(), **options) -> Steps:
    """The steps, followed by the operations `then`. The tables `checked` count as validated just now."""
    own = driver.transact(*then, **options)
    newest = driver.store.journal(own.ledger).size - 1
    return Steps(*astuple(own), steps=listed, checked_seq=newest, checked_tables=tuple(checked))


def migration(driver: Driver, table: str = "orders", **options) -> Steps:
    """A run of four blocks: a table, two rows, a unique index, and a third row."""
    return steps(
        driver,
        driver.create_table(table),
        driver.transact(driver.put(table, "a", {"n": 1}), driver.put(table, "b", {"n": 2})),
        driver.create_index(table, "by_n", "n", unique=True),
        then=(driver.put(table, "c", {"n": 3}),),
        **options,
    )
