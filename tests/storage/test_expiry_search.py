"""The search for expired contents: what its cursor passes, where it returns, and what it reads."""

import random

import pytest
from msgspec.structs import astuple, replace

from stele.rules.erasure import DAY_US
from stele.rules.system import CONTEXTS_TABLE
from storage import limits
from storage.check import fsck
from storage.commands import (
    CorrectTime,
    CreateSystemTable,
    Erase,
    Expiry,
    PlaceHold,
    ReleaseHold,
    RequireVersion,
    SetRetention,
    SignedRelease,
)
from storage.upkeep.expiry_cursor import ExpiryCursor, load_cursors, save_cursors
from storage.upkeep.expiry_search import SearchStep
from storage.versions.command_versions import LATEST_VERSION
from tests.storage.counted import CountedReads
from tests.storage.driver import LEDGER, Driver, committed


class Searcher:
    """Searches the one table whose contents expire."""

    def __init__(self, driver):
        self.driver = driver
        (table,) = driver.store.tables_that_expire()
        self.cursor = ExpiryCursor.at(table.ledger_id, table.id, 0)

    def step(self, count_max=50, refused=(), days_later=0):
        store, now_us = self.driver.store, self.driver.tick() + days_later * DAY_US
        (table,) = store.tables_that_expire()
        state = store.machine.ledgers[LEDGER]
        search = SearchStep(store.engine, state, self.cursor, table.erase_after_days * DAY_US, now_us)
        return search.find(count_max, refused)

    def due(self, days_later=0):
        return [each.key for each in self.step(days_later=days_later).documents]

    def expire(self):
        """Erase all that the search finds, which apply must accept. Returns the keys."""
        driver, erased = self.driver, []
        while (found := self.step()).documents or not found.is_complete:
            (table,) = driver.store.tables_that_expire()
            for key, version in found.documents:
                erasure = Erase(LEDGER, table.id, key, None, "expired", *stamps(driver)[:3])
                expiry = Expiry(table.erase_after_days, version)
                committed(driver.one(replace(erasure, ignores_deletions=True, expiry=expiry)))
                erased.append(key)
        assert found.oldest_due_us is None
        return erased

    def restart(self):
        save_cursors(self.driver.store.engine, [self.cursor])
        self.driver.reopen()
        (self.cursor,) = load_cursors(self.driver.store.engine)


def stamps(driver):
    return driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)


def retain(driver, keep_days, erase_after_days, table="cars"):
    driver.one(SetRetention(LEDGER, table, keep_days, erase_after_days, *stamps(driver)))


def hold(driver, key=None, prefix=None):
    return committed(driver.one(PlaceHold(LEDGER, "cars", key, prefix, "case", (), 0, *stamps(driver)))).seq


def release(driver, hold_id):
    release = ReleaseHold(LEDGER, "cars", hold_id, (), *stamps(driver))
    committed(driver.one(SignedRelease(*astuple(release))))


def put(driver, *names, table="cars"):
    return committed(driver.one(driver.transact(*[driver.put(table, each, {}) for each in names])))


@pytest.fixture
def driver(tmp_path):
    made = Driver(tmp_path)
    made.create("cars", "boats")
    made.one(RequireVersion(LATEST_VERSION))
    yield made
    made.store.close()
    assert fsck.check(made.path).findings == []


@pytest.mark.system
@pytest.mark.parametrize("seed", range(6))
def test_the_cursor_forgets_nothing_and_finds_nothing_early(driver, monkeypatch, seed):
    rng = random.Random(seed)
    monkeypatch.setattr(limits, "EXPIRY_ROWS_MAX", rng.choice([2, 5, 500]))
    days, today, changed, holds = 2, 0, {}, {}
    retain(driver, 0, days)
    searcher, names = Searcher(driver), [a + b for a in "abc" for b in "0123"]
    for _ in range(150):
        match rng.choice(["put", "put", "delete", "other", "hold", "release", "rule", "look", "day", "day"]):
            case "put":
                put(driver, *(written := rng.choices(names, k=3)))
                changed |= dict.fromkeys(written, today)
            case "delete" if driver.store.view(LEDGER).scan("cars").revisions:
                key = rng.choice(driver.store.view(LEDGER).scan("cars").revisions).key
                committed(driver.one(driver.transact(driver.delete("cars", key))))
                changed[key] = today
            case "other":
                put(driver, rng.choice(names), table="boats")
            case "hold" if len(holds) < 3:
                prefix = rng.choice(names)[: rng.choice([1, 2])]
                holds[hold(driver, prefix=prefix)] = prefix
            case "release" if holds:
                release(driver, released := rng.choice([*holds]))
                del holds[released]
            case "rule":
                retain(driver, 0, days := rng.randint(1, 4))
            case "look":
                searcher.step(count_max=0)
                if rng.random() < 0.1:
                    searcher.restart()
            case "day":
                driver.now, today = driver.now + DAY_US, today + 1
                free = [each for each in changed if not each.startswith((*holds.values(),))]
                due = sorted(each for each in free if changed[each] + days <= today)
                assert sorted(searcher.expire()) == due
                changed = {key: day for key, day in changed.items() if key not in due}


def test_the_oldest_document_that_no_hold_keeps_is_overdue(driver):
    retain(driver, 0, 1)
    held, first, second = hold(driver, key="a"), put(driver, "a"), put(driver, "b")
    searcher = Searcher(driver)
    assert searcher.step(count_max=0).oldest_due_us is None
    driver.now += 5 * DAY_US
    assert searcher.step(count_max=0) == ([], second.at + DAY_US, True)
    release(driver, held)
    assert searcher.step(count_max=0).oldest_due_us == first.at + DAY_US


def test_a_document_passes_from_one_hold_to_another_that_keeps_a_later_document(driver):
    retain(driver, 0, 1)
    first = hold(driver, key="a")
    put(driver, "a")
    put(driver, "ab")
    searcher = Searcher(driver)
    second = hold(driver, prefix="a")
    driver.now += DAY_US
    assert searcher.expire() == []
    release(driver, first)
    assert searcher.expire() == []
    release(driver, second)
    assert searcher.expire() == ["a", "ab"]


def test_a_refused_document_stays_overdue_and_blocks_no_other(driver):
    retain(driver, 0, 1)
    first, _ = put(driver, "a"), put(driver, "b")
    driver.now += DAY_US
    searcher = Searcher(driver)
    assert searcher.step(refused=[("a", 0)]) == ([("b", 0)], first.at + DAY_US, True)
    assert searcher.due() == ["b"]
    searcher.cursor.retry()
    assert sorted(searcher.expire()) == ["a", "b"]


def test_a_context_waits_for_the_rules_of_its_transaction(driver):
    committed(driver.one(CreateSystemTable(LEDGER, CONTEXTS_TABLE, *stamps(driver))))
    retain(driver, 0, 1, CONTEXTS_TABLE)
    retain(driver, 10, None, "boats")
    contexts, held = {}, hold(driver, key="held")
    for table, key in (("boats", "kept"), ("cars", "held"), ("cars", "free")):
        write = driver.transact(driver.put(table, key, {}))
        contexts[key] = [write.tx.hex()]
        committed(driver.one(replace(write, system=(driver.put(CONTEXTS_TABLE, write.tx.hex(), {}),))))
    searcher = Searcher(driver)
    driver.now += DAY_US
    assert searcher.expire() == contexts["free"]
    retain(driver, 12, None, "boats")
    driver.now += 10 * DAY_US
    assert searcher.expire() == []
    release(driver, held)
    assert searcher.expire() == contexts["held"]
    driver.now += DAY_US
    assert searcher.expire() == contexts["kept"]
    assert len(searcher.cursor.stretches) == 1


def test_a_waiting_context_of_a_large_transaction_leaves_the_search_idle(driver, monkeypatch):
    monkeypatch.setattr(limits, "EXPIRY_ROWS_MAX", 10)
    committed(driver.one(CreateSystemTable(LEDGER, CONTEXTS_TABLE, *stamps(driver))))
    retain(driver, 0, 1, CONTEXTS_TABLE)
    write = driver.transact(*[driver.put("cars", f"k{number}", {}) for number in range(20)])
    block = committed(driver.one(replace(write, system=(driver.put(CONTEXTS_TABLE, write.tx.hex(), {}),))))
    searcher = Searcher(driver)
    searcher.step(count_max=0, days_later=1)
    assert searcher.step(count_max=0, days_later=1) == ([], block.at + DAY_US, True)


def test_a_document_with_a_future_date_is_kept_from_that_date(driver):
    retain(driver, 1, 1)
    driver.now += 10 * DAY_US
    put(driver, "future")
    driver.now -= 10 * DAY_US
    committed(driver.one(CorrectTime(LEDGER, driver.random_bytes(16), "tester", "the clock was ahead")))
    put(driver, "later")
    searcher = Searcher(driver)
    driver.now += 2 * DAY_US
    assert searcher.expire() == ["later"]
    driver.now += 10 * DAY_US
    assert searcher.expire() == ["future"]


def test_the_search_reads_as_much_as_there_is_to_do(driver, monkeypatch):
    retain(driver, 0, 2)
    searcher, held = Searcher(driver), [hold(driver, key="k007"), hold(driver, prefix="h")]
    for number in range(300):
        put(driver, f"k{number:03}", f"h{number}")
    driver.now += 2 * DAY_US
    for number in range(100):
        put(driver, f"young{number}")
    assert len(searcher.expire()) == 299
    searcher.restart()
    release(driver, held[0])
    counted = CountedReads(driver.store.engine, monkeypatch)
    assert searcher.due() == ["k007"]
    assert counted.rows < 10


def test_a_step_is_bounded_also_in_a_long_history(driver, monkeypatch):
    monkeypatch.setattr(limits, "EXPIRY_ROWS_MAX", 10)
    retain(driver, 0, 1)
    put(driver, *["a"] * 100)
    committed(driver.one(Erase(LEDGER, "cars", "a", (*range(1, 100),), "wrong", *stamps(driver)[:3])))
    driver.now += DAY_US
    searcher, counted = Searcher(driver), CountedReads(driver.store.engine, monkeypatch)
    while not (found := searcher.step()).documents:
        assert counted.rows < 25
        assert not found.is_complete
        counted.reset()
    assert found.documents == [("a", 99)]


def test_the_erasure_of_a_document_with_one_version_needs_no_seek(driver, monkeypatch):
    retain(driver, 0, 1)
    names = [f"k{number}" for number in range(40)]
    put(driver, *names)
    driver.now += DAY_US
    batch = [
        Erase(LEDGER, "cars@1", each, (0,), "old", *stamps(driver)[:3], expiry=Expiry(1, 0)) for each in names
    ]
    counted = CountedReads(driver.store.engine, monkeypatch)
    for method in ("frozen", "cursor"):
        monkeypatch.setattr(driver.store.engine, method, lambda *_: pytest.fail("an erasure seeks"))
    assert [committed(each).versions for each in driver.apply(*batch)] == [(0,)] * 40
    assert counted.rows < 4 * len(names)
