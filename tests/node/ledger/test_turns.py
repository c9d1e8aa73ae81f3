"""The rules of the queues for busy documents, under a simulated clock."""

import asyncio
import random

import pytest

from node.ledger.turns import LONG_TURN_PAUSE_S, LONG_TURN_S_MAX, TURN_S_MAX, TURN_WAIT_S_MAX, Turns, Waiter
from node.qldb.sessions import QLDB_TRANSACTION_LIFETIME_S
from node.qldb.statements import QLDB_TURN_WAIT_S_MAX
from stele.client.limits import ATTEMPT_TIMEOUT_S
from storage.commands import Condition, Transact

pytestmark = pytest.mark.virtual_time

QUICK_S = 0.01


def now_s():
    return asyncio.get_running_loop().time()


def read_of(key):
    return Condition("t", key, None, None, "unchanged")


def commit_of(key):
    return Transact("books", b"", 0, "", (), (read_of(key),))


class Books:
    """Versions of documents, and optimistic transactions that queue for them as the leader's do."""

    def __init__(self, *contended):
        self.turns, self.versions, self.commits = Turns(), {}, 0
        for key in contended:
            self.turns.note_conflict(commit_of(key), 0)

    async def take(self, key, waiter=None, wait_s_max=TURN_WAIT_S_MAX):
        waiter = waiter or Waiter()
        await self.turns.take(waiter, ("books", read_of(key)), wait_s_max)
        return waiter

    async def run(self, keys, work_s, wait_s_max=TURN_WAIT_S_MAX):
        """Read each key and work on it, and then commit. Return whether the commit succeeds."""
        waiter, read = Waiter(), {}
        for key in keys:
            await self.take(key, waiter, wait_s_max)
            read[key] = self.versions.get(key, 0)
            await asyncio.sleep(work_s)
        for key in keys:
            if self.versions.get(key, 0) != read[key]:
                await self.turns.refuse(waiter, commit_of(key), 0)
                return False
        self.versions |= {key: version + 1 for key, version in read.items()}
        self.commits += 1
        self.turns.release(waiter)
        return True

    async def transact(self, keys, work_s, wait_s_max=TURN_WAIT_S_MAX):
        """Return the number of runs until the commit."""
        for runs in range(1, 20):
            if await self.run(keys, work_s, wait_s_max):
                return runs
        raise AssertionError("the transaction starves")

    async def loop(self, work_s, until_s):
        runs = []
        while now_s() < until_s:
            runs.append(await self.transact("a", work_s))
        return runs

    async def offer_long_turn(self):
        slow = await self.take("a")
        await asyncio.sleep(2 * TURN_S_MAX)
        await self.turns.refuse(slow, commit_of("a"), 0)

    async def delay_by_stalled_holder_s(self):
        await self.take("a")
        began_s = now_s()
        self.turns.release(await self.take("a"))
        return now_s() - began_s


async def test_a_turn_does_not_expire_in_another_queue():
    books, chance = Books("b", *"0123456789"), random.Random(1)

    async def client():
        return [await books.transact([chance.choice("0123456789"), "b"], 0.05) for _ in range(3)]

    assert await asyncio.gather(*(client() for _ in range(32))) == [[1, 1, 1]] * 32


@pytest.mark.parametrize("wait_s_max", [0.1, TURN_WAIT_S_MAX])
async def test_a_turn_goes_on_after_a_wait_with_the_time_that_was_left(wait_s_max):
    books = Books("a", "b")
    first = await books.take("a")
    await asyncio.sleep(0.15)
    await books.take("b")
    await asyncio.gather(books.take("b", first, wait_s_max), books.take("a"))
    assert now_s() == pytest.approx(TURN_S_MAX + min(wait_s_max, TURN_S_MAX))


@pytest.mark.parametrize("quick_clients", [1, 4])
@pytest.mark.parametrize("work_s", [0.25, 1.0, 1.9])
async def test_a_slow_client_commits_and_leaves_half_of_the_time_to_the_others(work_s, quick_clients):
    books, until_s = Books(), 10
    quick = [books.loop(QUICK_S, until_s) for _ in range(quick_clients)]
    slow, *others = await asyncio.gather(books.loop(work_s, until_s), *quick)
    assert max(slow) <= 3
    assert sum(map(len, others)) >= until_s / QUICK_S / 2


async def test_slow_clients_do_not_take_the_long_turns_of_each_other():
    books = Books("a")
    runs = await asyncio.gather(*(books.loop(work_s, 20) for work_s in (0.3, 0.5, 0.7, QUICK_S, QUICK_S)))
    assert max(map(max, runs)) <= 4


async def test_a_stalled_holder_gets_a_long_turn_only_if_one_is_offered():
    books = Books("a")
    assert await books.delay_by_stalled_holder_s() == pytest.approx(TURN_S_MAX)
    await books.offer_long_turn()
    await books.offer_long_turn()  # It claims the first offer, so its refusal makes none.
    assert await books.delay_by_stalled_holder_s() == pytest.approx(TURN_S_MAX)
    await books.offer_long_turn()
    assert await books.delay_by_stalled_holder_s() == pytest.approx(LONG_TURN_S_MAX)


async def test_a_long_turn_is_not_for_a_transaction_that_queued_before_the_offer():
    books = Books("a")
    offering = asyncio.create_task(books.offer_long_turn())
    await asyncio.sleep(2.5 * TURN_S_MAX)
    assert await books.delay_by_stalled_holder_s() == pytest.approx(TURN_S_MAX)
    await offering


@pytest.mark.parametrize("work_s", [QUICK_S, LONG_TURN_S_MAX + 0.1])
async def test_a_refusal_is_not_delayed_if_a_long_turn_would_not_help(work_s):
    books = Books("a")
    waiter = await books.take("a")
    await asyncio.sleep(work_s)
    await books.turns.refuse(waiter, commit_of("a"), 0)
    assert now_s() == pytest.approx(work_s)
    assert await books.delay_by_stalled_holder_s() == pytest.approx(TURN_S_MAX)


@pytest.mark.parametrize(("used_s", "pause_s"), [(0, TURN_S_MAX), (0.3, 0.6), (5, LONG_TURN_PAUSE_S)])
async def test_a_refusal_is_delayed_only_while_others_use_the_document(used_s, pause_s):
    books, work_s = Books("a"), 2 * TURN_S_MAX

    async def use():
        await asyncio.sleep(work_s + QUICK_S)
        await books.loop(QUICK_S, work_s + used_s)

    using = asyncio.create_task(use())
    await books.offer_long_turn()
    assert now_s() == pytest.approx(work_s + pause_s)
    await using


async def test_a_refusal_is_delayed_while_another_holds_a_long_turn():
    books = Books("a")
    slow = await books.take("a")
    await books.offer_long_turn()
    holder = await books.take("a")
    slow.lost_turn_s, began_s = slow.own_time_s(), now_s()
    await books.turns.refuse(slow, commit_of("a"), 0)
    assert now_s() - began_s == pytest.approx(LONG_TURN_PAUSE_S)
    books.turns.release(holder)


async def test_a_long_queue_of_qldb_drivers_holds():
    books = Books("a")
    runs = await asyncio.gather(*(books.transact("a", 0.15, QLDB_TURN_WAIT_S_MAX) for _ in range(120)))
    assert runs == [1] * 120


async def test_all_waits_of_a_transaction_end_before_its_client_gives_up():
    books = Books("a", "b")
    for key in "ab":
        (await books.take(key)).is_committing = True
    waiter = await books.take("b", await books.take("a"))
    assert not waiter.held
    assert now_s() == pytest.approx(TURN_WAIT_S_MAX)
    assert TURN_WAIT_S_MAX < ATTEMPT_TIMEOUT_S
    assert QLDB_TURN_WAIT_S_MAX + LONG_TURN_S_MAX < QLDB_TRANSACTION_LIFETIME_S


async def test_a_cycle_of_waits_is_refused_at_once():
    books = Books(*"abc")
    first, second, third = [await books.take(key) for key in "abc"]
    waits = [asyncio.create_task(books.take(*each)) for each in (("b", first), ("c", second))]
    await asyncio.sleep(0)
    await books.take("a", third)
    assert now_s() == 0
    await asyncio.gather(*waits)
    assert now_s() <= 2 * TURN_S_MAX


async def test_a_transaction_that_has_ended_leaves_its_queue_and_joins_no_other():
    books = Books("a", "b")
    await books.take("a")
    waiter = Waiter()
    waiting = asyncio.create_task(books.take("a", waiter))
    await asyncio.sleep(0)
    books.turns.release(waiter)
    await waiting
    await books.take("b", waiter)
    assert (now_s(), waiter.held) == (0, {})
