"""fsck and a follower refuse a ledger that could be deleted too soon, and accept every genuine ledger."""

import random
from contextlib import closing
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from stele.rules.erasure import DAY_US
from storage import keys, rows
from storage.check import fsck
from storage.commands import (
    CorrectTime,
    CreateLedger,
    Import,
    MoveLedger,
    PlaceHold,
    ReleaseHold,
    RequireVersion,
    SetRetention,
)
from storage.versions.command_versions import LATEST_VERSION
from tests.storage.check.test_fsck import rows_of, store_row
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.index.replica import TABLE, Replica
from tests.storage.snapshot import install_in_place, refused_for
from tests.storage.snapshot.test_continued import state_of
from tests.storage.snapshot.test_missed import erasure, fill, started
from tests.storage.snapshot.test_protected import leader_of, stamps


def keep(driver, days):
    return driver.one(SetRetention(LEDGER, TABLE, days, None, *stamps(driver)))


def write(driver, key="a"):
    return driver.one(driver.transact(driver.put(TABLE, key, {"account": "ada", "amount": 1})))


def correct(driver, days):
    driver.now -= days * DAY_US
    return driver.one(CorrectTime(LEDGER, driver.random_bytes(16), "tester", "the clock was ahead"))


def move(driver):
    driver.one(driver.seal())
    for step in ("paused", "committed", "moved"):
        driver.one(MoveLedger(LEDGER, state=step, target="other", size=state_of(driver).size))


def forge(path, name=LEDGER, end=None, **changes):
    """Change members of a ledger's row, and those in `end` of its journal's end."""
    row = rows.decode_ledger(rows_of(path, keys.ledger_row(name))[0][1])
    store_row(path, keys.ledger_row(name), rows.encode(replace(row, **changes)))
    [(key, stored)] = rows_of(path, keys.journal_end(row.number))
    store_row(path, key, rows.encode_journal_end(replace(rows.decode_journal_end(stored), **end or {})))


def dropped_table(driver):
    committed(driver.one(driver.drop_table(TABLE)))
    committed(driver.one(driver.create_table(TABLE)))
    return {"keep_days": 0}


def earlier_write(driver):
    return {"end": {"written_at": committed(write(driver)).at - DAY_US}}


def forgotten_correction(driver):
    committed(correct(driver, 50))
    return {"corrected_from": 0}


def forgotten_correction_after_its_time_has_passed(driver):
    committed(correct(driver, 50))
    committed(write(driver))
    driver.now += 60 * DAY_US
    committed(driver.one(driver.seal()))
    return {"corrected_from": 0}


def forgotten_correction_before_a_larger_one(driver):
    committed(correct(driver, 5))
    corrected_from_us = state_of(driver).last_at
    committed(correct(driver, 50))
    return {"corrected_from": corrected_from_us}


def move_before_a_write(driver):
    end = rows.SharedEnd(state_of(driver).size, state_of(driver).last_at)
    driver.now += DAY_US
    committed(write(driver))
    move(driver)
    return {"shared_end": end}


def move_beyond_the_end(driver):
    move(driver)
    return {"shared_end": rows.SharedEnd(state_of(driver).size + 1, 0)}


def move_without_a_target(driver):
    return {"shared_end": rows.SharedEnd(state_of(driver).size, state_of(driver).last_at)}


@pytest.mark.system
@pytest.mark.parametrize(
    "forgery",
    [
        dropped_table,
        earlier_write,
        forgotten_correction,
        forgotten_correction_after_its_time_has_passed,
        forgotten_correction_before_a_larger_one,
        move_before_a_write,
        move_beyond_the_end,
        move_without_a_target,
    ],
)
def test_a_shortened_retention_is_found_by_fsck_and_by_a_follower(tmp_path, forgery):
    follower = fill(started(tmp_path / "follower"), 4)
    leader = leader_of(follower, tmp_path)
    committed(keep(leader, 30))
    changes = forgery(leader)
    leader.store.close()
    assert fsck.check(leader.path).findings == []
    forge(leader.path, **changes)
    assert [each.is_of_settings for each in fsck.check(leader.path).findings] == [True]
    with closing(follower.store), refused_for("retention"):
        install_in_place(leader.path, follower.store)


@pytest.mark.parametrize(
    ("name", "changes"),
    [
        ("$access", {"quota_size_bytes": 1}),
        ("$access", {"importing": True}),
        (LEDGER, {"end": {"closed_at": 1 << 62}}),
        (LEDGER, {"importing": True, "end": {"replayed": 1}}),
    ],
)
def test_a_setting_that_no_command_gives_is_found(tmp_path, name, changes):
    driver = started(tmp_path)
    driver.create(TABLE)
    committed(keep(driver, 30))
    driver.one(CreateLedger("$access", b"a" * 16, b"t" * 16, driver.tick(), "stele", True))
    driver.store.close()
    forge(tmp_path, name, **changes)
    assert [each.is_of_settings for each in fsck.check(tmp_path).findings] == [True]


def import_into(path, source):
    target, exporter = started(path), SimpleNamespace(disk=source.store.engine, state=state_of(source))
    with closing(target.store):
        for seq in range(exporter.state.size):
            committed(target.one(Import(LEDGER, (Replica.exported(exporter, seq),))))


def some_step(driver, chosen):
    """It may be refused, as by a real leader."""
    driver.now += chosen.choice([0, 0, DAY_US // 2, 40 * DAY_US])
    holds = state_of(driver).tables[TABLE].entry.holds
    release = ReleaseHold(LEDGER, TABLE, holds[0].id if holds else 0, (), *stamps(driver))
    steps = {
        lambda: write(driver, chosen.choice("abc")): 6,
        lambda: keep(driver, chosen.choice([0, 1, 30, 3650])): 4,
        lambda: correct(driver, chosen.choice([1, 50])): 4,
        lambda: driver.one(driver.seal()): 4,
        lambda: driver.one(erasure(driver, chosen.choice(["a", "k1", "k2"]))): 3,
        lambda: driver.one(PlaceHold(LEDGER, TABLE, "b", None, "case", (), 0, *stamps(driver))): 1,
        lambda: driver.one(release): 2,
        lambda: driver.apply(driver.drop_table(TABLE), driver.create_table(TABLE)): 1,
        lambda: driver.one(RequireVersion(LATEST_VERSION)): 1,
        lambda: move(driver): 0.5,
    }
    chosen.choices(list(steps), list(steps.values()))[0]()


@pytest.mark.system
@pytest.mark.parametrize(
    "seed", [*range(6), *(pytest.param(n, marks=pytest.mark.slow) for n in range(6, 150))]
)
def test_a_genuine_history_passes_fsck_and_a_follower_and_after_an_import(tmp_path, seed):
    chosen, follower = random.Random(seed), Driver(tmp_path / "follower")
    follower.one(RequireVersion([0, 8, LATEST_VERSION][seed % 3]))
    fill(follower, 4)
    for _ in range(chosen.randrange(20)):
        some_step(follower, chosen)
    leader = leader_of(follower, tmp_path)
    for _ in range(30):
        some_step(leader, chosen)
    import_into(tmp_path / "target", leader)
    leader.store.close()
    assert fsck.check(tmp_path / "target").findings == fsck.check(leader.path).findings == []
    with closing(follower.store):
        install_in_place(leader.path, follower.store)


@pytest.mark.system
def test_a_later_table_without_retention_does_not_hide_a_forgotten_correction(tmp_path):
    driver = fill(started(tmp_path), 4)
    committed(keep(driver, 30))
    committed(driver.one(driver.create_table("later")))
    committed(correct(driver, 50))
    driver.store.close()
    assert fsck.check(tmp_path).findings == []
    forge(tmp_path, corrected_from=0)
    assert [each.is_of_settings for each in fsck.check(tmp_path).findings] == [True]
