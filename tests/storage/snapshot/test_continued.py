"""A follower recomputes what it has missed of a ledger with rules, and so cosigns no forged state."""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from storage import keys, limits, rows
from storage.apply import catalogue
from storage.check import fsck
from storage.command_versions import STRICT_VERSION
from storage.commands import CorrectTime, CreateLedger, Erase, RequireVersion, SetRetention
from storage.errors import InvariantBroken, RulesViolated
from storage.ledger_state import CatalogueEntry, LedgerState
from storage.retention import DAY_US
from storage.store import Store
from tests.storage.apply.signing import signed_operation, write
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.snapshot.test_protected import (
    ADA,
    install,
    keep,
    leader_of,
    require,
    stamps,
    without_rules,
)

Forge = Callable[[Driver], None]


def state_of(driver: Driver) -> LedgerState:
    return driver.store.machine.ledgers[LEDGER]


def put(driver: Driver, table: str, key: str, n: int = 0) -> None:
    committed(driver.one(driver.transact(driver.put(table, key, {"n": n}))))


def set_row(driver: Driver, key: bytes, row: bytes | None) -> None:
    batch = driver.store.engine.batch()
    if row is None:
        batch.delete(key)
    else:
        batch.put(key, row)
    driver.store.engine.write(batch)


def newest_row(driver: Driver, table: str, key: str) -> tuple[bytes, bytes]:
    prefix = state_of(driver).tables[table].revisions_prefix + key.encode() + b"\0"
    return next(driver.store.engine.scan(prefix, keys.end_of(prefix)))


def put_approved(driver: Driver, version: int) -> None:
    operation = driver.put("cars", "a", {"n": version})
    committed(write(driver, operation, signed_operation(driver, operation, [ADA], version)))


def hide_a_revision_from_the_seal(leader: Driver) -> None:
    """Proofs then show the earlier version as the present one."""
    put_approved(leader, 1)
    state_of(leader).unsealed.clear()
    put(leader, "notes", "x")
    committed(leader.one(leader.seal()))


def seal_a_revision_of_no_block(leader: Driver) -> None:
    put(leader, "notes", "x")
    unsealed = state_of(leader).unsealed
    place, entry = unsealed.popitem()
    unsealed[place] = entry
    unsealed[place + b"y"] = entry
    committed(leader.one(leader.seal()))


def repeat_a_version(leader: Driver) -> None:
    """The approvals of version 1 would be valid again."""
    key = state_of(leader).tables["cars"].current_prefix + b"a"
    current = leader.store.engine.get(key)
    put_approved(leader, 1)
    set_row(leader, key, current)
    leader.reopen()
    put_approved(leader, 1)


def point_to_an_earlier_revision(leader: Driver) -> None:
    key = state_of(leader).tables["cars"].current_prefix + b"a"
    current = leader.store.engine.get(key)
    put_approved(leader, 1)
    set_row(leader, key, current)


def alter_approved_content(leader: Driver) -> None:
    put_approved(leader, 1)
    key, row = newest_row(leader, "cars", "a")
    set_row(leader, key, row.replace(b'{"n":1}', b'{"n":9}'))


def remove_content_without_an_erasure(leader: Driver) -> None:
    put_approved(leader, 1)
    key, row = newest_row(leader, "cars", "a")
    set_row(leader, key, rows.erased_revision(row, state_of(leader).size - 1))


def remove_old_content_without_an_erasure(leader: Driver) -> None:
    put(leader, "notes", "x")
    key, row = newest_row(leader, "notes", "n0")
    set_row(leader, key, rows.erased_revision(row, state_of(leader).size - 1))


def add_a_revision_of_no_block(leader: Driver) -> None:
    key, row = newest_row(leader, "cars", "a")
    set_row(leader, key.replace(b"a\0\xff", b"b\0\xff"), row)


def alter_an_old_block(leader: Driver) -> None:
    key = keys.block(state_of(leader).number, 5)
    set_row(leader, key, leader.store.engine.get(keys.block(state_of(leader).number, 6)))


def alter_a_missed_block(leader: Driver) -> None:
    """The tiles keep the true hashes."""
    seq = state_of(leader).size
    for n in range(300):
        put(leader, "notes", "x", n)
    number = state_of(leader).number
    set_row(leader, keys.block(number, seq), leader.store.engine.get(keys.block(number, seq + 1)))


def write_under_another_table_name(leader: Driver) -> None:
    table = state_of(leader).tables["cars"]
    without_rules(leader)
    table.id = table.id.replace("cars", "vans")
    put(leader, "cars", "a", 9)


def reuse_the_number_for_the_next_ledger(leader: Driver) -> None:
    """Deleting that ledger would delete this one's rows."""
    set_row(leader, keys.NEXT_LEDGER, rows.U64.pack(state_of(leader).number))


def give_the_ledger_a_second_name(leader: Driver) -> None:
    row = msgspec.structs.replace(state_of(leader).row, importing=True)
    set_row(leader, keys.ledger_row("twin"), rows.encode(row))


def prepare_rows_of_the_next_ledger(leader: Driver) -> None:
    set_row(leader, keys.revisions_of_table(state_of(leader).number + 1, 0) + b"cars", b"")


def give_the_table_a_second_name(leader: Driver) -> None:
    """An erasure under that name would find no rules."""
    entry = CatalogueEntry("vans", (), "active", state_of(leader).tables["cars"].number)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(catalogue, "CatalogueEntry", lambda *_, **__: entry)
        committed(leader.one(leader.create_table("vans")))


@pytest.mark.parametrize(
    "forge",
    [
        give_the_table_a_second_name,
        reuse_the_number_for_the_next_ledger,
        give_the_ledger_a_second_name,
        prepare_rows_of_the_next_ledger,
        hide_a_revision_from_the_seal,
        seal_a_revision_of_no_block,
        repeat_a_version,
        point_to_an_earlier_revision,
        alter_approved_content,
        remove_content_without_an_erasure,
        remove_old_content_without_an_erasure,
        add_a_revision_of_no_block,
        alter_an_old_block,
        alter_a_missed_block,
        write_under_another_table_name,
    ],
)
def test_a_forged_database_is_refused(tmp_path: Path, forge: Forge) -> None:
    follower = Driver(tmp_path / "follower")
    follower.create("cars", "notes")
    put(follower, "cars", "a")
    for n in range(260):
        put(follower, "notes", f"n{n}")
    require(follower)
    committed(follower.one(follower.seal()))
    leader = leader_of(follower, tmp_path)
    forge(leader)
    leader.store.machine.write_back()
    with pytest.raises(RulesViolated):
        install(leader, follower)


def test_a_retention_is_not_shortened_in_the_row_of_a_missed_change(tmp_path: Path) -> None:
    follower = Driver(tmp_path / "follower")
    follower.create("cars")
    keep(follower)
    leader = leader_of(follower, tmp_path)
    committed(leader.one(SetRetention(LEDGER, "cars", 90, None, *stamps(leader))))
    key, row = newest_row(leader, "$tables", "cars")
    set_row(leader, key, row.replace(b'"keep_days":90', b'"keep_days":30'))
    with pytest.raises(InvariantBroken, match="not what its leaf commits to"):
        install(leader, follower)


def shorten_the_ledgers_retention(leader: Driver) -> None:
    row = msgspec.structs.replace(state_of(leader).row, keep_days=0)
    set_row(leader, keys.ledger_row(LEDGER), rows.encode(row))


def hide_the_retention(leader: Driver) -> None:
    shorten_the_ledgers_retention(leader)
    key, row = newest_row(leader, "$tables", "cars")
    set_row(leader, key, row.replace(b'"keep_days":30', b'"keep_days":0'))


def hide_the_table(leader: Driver) -> None:
    set_row(leader, state_of(leader).tables["$tables"].current_prefix + b"cars", None)


def undo_the_prolongation(leader: Driver) -> None:
    """The ledger could then be deleted 30 days after the earlier time."""
    leader.now -= 40 * DAY_US
    committed(leader.one(CorrectTime(LEDGER, leader.random_bytes(16), "tester", "wrong clock")))
    row = msgspec.structs.replace(state_of(leader).row, keep_days=30)
    set_row(leader, keys.ledger_row(LEDGER), rows.encode(row))


@pytest.mark.parametrize("has_ledger", [True, False])
@pytest.mark.parametrize(
    "forge", [shorten_the_ledgers_retention, hide_the_retention, hide_the_table, undo_the_prolongation]
)
def test_a_retention_that_arrives_by_a_snapshot_is_in_force(
    tmp_path: Path, forge: Forge, has_ledger: bool
) -> None:
    """The follower's cosignature tells the client that it has the rule."""
    follower = Driver(tmp_path / "follower")
    follower.one(RequireVersion(STRICT_VERSION))
    follower.one(CreateLedger("other", bytes(16), bytes(16), follower.tick(), "tester", True))
    if has_ledger:
        follower.create("cars")
    leader = leader_of(follower, tmp_path)
    if not has_ledger:
        leader.create("cars")
    keep(leader)
    forge(leader)
    with pytest.raises(RulesViolated):
        install(leader, follower)


STEPS = st.lists(
    st.tuples(
        st.sampled_from(["put", "many", "delete", "erase", "seal", "restart", "replace", "correct"]),
        st.integers(0, 3),
    ),
    max_size=12,
)


def take(driver: Driver, step: str, n: int) -> None:
    """A step may be refused, as by a real leader."""
    if step == "put":
        put(driver, "cars", f"k{n}", n)
    elif step == "many":
        driver.one(driver.transact(*(driver.put("cars", f"m{n}-{each}", {}) for each in range(40))))
    elif step == "delete":
        driver.one(driver.transact(driver.delete("cars", f"k{n}")))
    elif step == "erase":
        driver.now += 31 * DAY_US
        driver.one(Erase(LEDGER, "cars", f"k{n}", None, "asked for", *stamps(driver)[:3]))
    elif step == "seal":
        driver.one(driver.seal())
    elif step == "correct":
        driver.now -= n * DAY_US
        driver.one(CorrectTime(LEDGER, driver.random_bytes(16), "tester", "wrong clock"))
    elif step == "restart":
        driver.reopen()
    else:
        driver.one(driver.drop_table("cars"))
        driver.one(driver.create_table("cars"))


@settings(max_examples=30, deadline=None)
@given(before=STEPS, missed=STEPS, has_ledger=st.booleans())
def test_an_honest_database_is_installed_and_sound(
    before: list[tuple[str, int]], missed: list[tuple[str, int]], has_ledger: bool
) -> None:
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "STATE_BUCKETS_KEPT_MAX", 4)
        patch.setattr(limits, "STATE_WRITE_BACK_MIN", 1)
        follower = Driver(Path(folder, "follower"))
        follower.one(RequireVersion(STRICT_VERSION))
        follower.one(CreateLedger("other", bytes(16), bytes(16), follower.tick(), "tester", True))
        leader = leader_of(follower, Path(folder))
        leader.create("cars")
        keep(leader)
        for step in before:
            take(leader, *step)
        # Each node writes its buckets back at its own pace.
        for entry in leader.entries if has_ledger else ():
            follower.store.machine.apply(follower.store.machine.applied_index + 1, entry)
        for step in missed:
            take(leader, *step)
        root = state_of(leader).map.root
        install(leader, follower)
        follower.store.close()
        assert fsck.check(leader.path).findings == []
        installed = Store.open(leader.path)
        assert installed.machine.ledgers[LEDGER].map.root == root
        installed.close()
