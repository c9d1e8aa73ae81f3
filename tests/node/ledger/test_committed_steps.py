"""The committer gives a run of steps the start of an entry, and converts each step's documents."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from node.ledger.committer import CommandTooLarge, Committer
from node.ledger.converting import Converting
from stele.rules.declaration import Declaration, Field
from storage.commands import CreateTable, Operation, Steps, Transact
from storage.limits import STEPS_MAX
from tests.node.ledger.test_committer import HeldProposer, command
from tests.storage import conftest
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.runs import steps

driver = conftest.driver
PUT = Operation("put", "t", "k", b"{}", bytes(32))


def run(name: str) -> Steps:
    """A run that writes to the table `t` in a step. `HeldProposer` shows it by its ledger's name."""
    listed = Transact(name, b"", 0, "", (PUT,)), CreateTable(name, "u", b"", 0, "", bytes(32))
    return Steps(name, bytes(16), 0, "me", (), steps=listed)


async def entries_after(proposer: HeldProposer, *futures) -> list[list[str]]:
    """Answer each proposal until the futures are done. Returns the entries that have commands."""
    while not all(each.done() for each in futures):
        await asyncio.sleep(0.001)
        for index, (_, proposed) in enumerate(proposer.proposed):
            if not proposed.done():
                proposer.answer(index)
    return [names for names, _ in proposer.proposed if names]


@pytest.mark.virtual_time
async def test_each_run_begins_an_entry() -> None:
    committer = Committer(proposer := HeldProposer())
    plain = replace(run("plain"), steps=(), operations=(PUT,))
    futures = [*map(committer.submit, (command("a"), plain, run("first"), run("second")))]
    assert await entries_after(proposer, *futures) == [["first", "a", "plain"], ["second"]]


@pytest.mark.virtual_time
async def test_a_run_waits_for_a_locked_table_and_still_begins_an_entry() -> None:
    committer = Committer(proposer := HeldProposer())

    async def under_lock():
        async with committer.locked("waiting", ["t"]) as submit:
            waiting = committer.submit(run("waiting"))
            await asyncio.gather(submit(command("a")), submit(run("holder")))
            later = committer.submit(command("b"))
        await asyncio.gather(waiting, later)

    entries = await entries_after(proposer, asyncio.ensure_future(under_lock()))
    assert entries == [["holder", "a"], ["waiting", "b"]]


def test_documents_get_the_form_of_their_step(driver: Driver) -> None:
    declared = driver.declare("cars", Declaration((Field("DECIMAL", "n", precision=5, scale=2),)))
    before, after = (driver.put("cars", key, {"n": 1.5}) for key in "ab")
    wanted = steps(driver, driver.transact(before), declared, then=(after,))
    committed(driver.one(Converting(driver.store).converted(wanted)))
    view = driver.store.view(LEDGER)
    assert [view.get("cars", key).payload for key in "ab"] == [b'{"n":1.5}', b'{"n":"1.50"}']


def test_too_many_steps_are_refused_before_they_are_proposed(driver: Driver) -> None:
    with pytest.raises(CommandTooLarge):
        Converting(driver.store).converted(steps(driver, *[driver.create_table("t")] * (STEPS_MAX + 1)))
