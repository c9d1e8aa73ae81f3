"""No leader removes what a follower's rules protect, by sending a snapshot without it."""

from __future__ import annotations

import shutil
from base64 import b64encode
from collections.abc import Callable
from contextlib import closing, nullcontext
from pathlib import Path

import msgspec
import pytest

from stele.format.hold import Hold
from stele.format.note import checkpoint_text
from stele.format.signed_write import Approvals
from stele.format.signing import sign_statement
from stele.rules.erasure import DAY_US
from storage import keys, rows
from storage.check import fsck
from storage.commands import (
    ChangeApprovals,
    CloseTime,
    Command,
    CorrectTime,
    CreateLedger,
    CreateTable,
    DropLedger,
    DropTable,
    Erase,
    Import,
    PlaceHold,
    PlaceHoldById,
    ReleaseHold,
    RequestApprovalOnce,
    RequireVersion,
    Seal,
    SeparateCopies,
    SetApprovals,
    SetLedger,
    SetRetention,
    SignApproval,
    UndropTable,
)
from storage.errors import InvariantBroken
from storage.journal.checkpoints import Contradiction, Cosignature
from storage.outcomes import Committed, LedgerChanged
from storage.store import Store
from storage.versions.command_versions import LATEST_VERSION, STRICT_VERSION
from tests.storage.apply.signing import rule, set_rules, signed_operation, signers, write
from tests.storage.driver import LEDGER, Driver, committed, forge_entry, refused
from tests.storage.index.replica import LEDGER as IMPORTED
from tests.storage.index.replica import TABLE, Replica
from tests.storage.snapshot import install_in_place, refused_for, replicated_rows

ADA, BEN = signers("ada", "ben")
Protect = Callable[[Driver], object]


def stamps(driver: Driver) -> tuple[bytes, int, str, bytes]:
    return driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)


def keep(driver: Driver) -> object:
    return driver.one(SetRetention(LEDGER, "cars", 30, None, *stamps(driver)))


def hold(driver: Driver) -> object:
    key = ADA.verifier_key()
    return driver.one(PlaceHold(LEDGER, "cars", "a", None, "case 17", (key,), 1, *stamps(driver)))


def hold_simply(driver: Driver) -> object:
    return driver.one(PlaceHold(LEDGER, "cars", "a", None, "case 17", (), 0, *stamps(driver)))


def require(driver: Driver) -> object:
    return set_rules(driver, rule("erase", 1, [ADA]), rule("put", 1, [ADA]))


def erase(driver: Driver) -> object:
    return driver.one(Erase(LEDGER, "cars", "a", None, "asked for", *stamps(driver)[:3]))


def drop_ledger(driver: Driver) -> object:
    driver.one(SetLedger(LEDGER, deletion_protection=False))
    return driver.one(DropLedger(LEDGER))


@pytest.fixture
def follower(tmp_path: Path) -> Driver:
    driver = Driver(tmp_path / "follower")
    driver.create("cars")
    committed(driver.one(driver.transact(driver.put("cars", "a", {"n": 1}))))
    return driver


def leader_of(follower: Driver, tmp_path: Path) -> Driver:
    """A leader with the follower's data."""
    follower.store.close()
    shutil.copytree(follower.path, tmp_path / "leader")
    follower.store = Store.open(follower.path)
    made = Driver(tmp_path / "leader", seed=2)
    made.now = follower.now
    return made


def install(leader: Driver, follower: Driver) -> None:
    """As a follower does with a snapshot. The installed database replaces the leader's."""
    leader.store.close()
    install_in_place(leader.path, follower.store)


def assert_installed_as_by_the_log(leader: Driver, follower: Driver) -> None:
    """The snapshot must give the follower the same rows as the leader's entries do."""
    install(leader, follower)
    assert fsck.check(leader.path).findings == []
    for entry in leader.entries:
        follower.store.machine.apply(follower.store.machine.applied_index + 1, entry)
    with closing(Store.open(leader.path)) as installed:
        assert replicated_rows(installed) == replicated_rows(follower.store)


def without_rules(leader: Driver) -> None:
    """The leader forgets the rules, as its owner can have it do, and so applies what they forbid."""
    for table in leader.store.machine.ledgers[LEDGER].tables.values():
        forge_entry(table, retention=None, holds=(), approvals=None)
    state = leader.store.machine.ledgers[LEDGER]
    state.row = msgspec.structs.replace(state.row, keep_days=0)


def test_an_import_that_fails_stops_no_follower(tmp_path: Path) -> None:
    source, follower = Replica(), Driver(tmp_path / "follower")
    source.apply(SetRetention(IMPORTED, TABLE, 30, None, bytes(16), source.now, "tester", bytes(32)))
    source.apply(Seal(IMPORTED, source.state.row.id, b"s" * 16, source.now, "tester", 0, bytes(32)))
    *blocks, seal = [source.exported(seq) for seq in range(source.state.size)]
    committed(follower.one(Import(IMPORTED, tuple(blocks))))
    leader = leader_of(follower, tmp_path)
    wrong = seal.header.replace(source.state.map.root.hex().encode(), b"0" * 64)
    leader.one(Import(IMPORTED, (msgspec.structs.replace(seal, header=wrong),)))
    assert leader.store.ledger(IMPORTED) is None
    follower.store.machine.check_time = lambda at_us: pytest.fail("the follower relies on a time")
    install(leader, follower)


def test_an_import_that_names_a_wrong_erasure_stops_no_follower(tmp_path: Path) -> None:
    source, follower = Replica(), Driver(tmp_path / "follower")
    source.apply(source.write(("a", {"n": 1})), source.write(("b", {"n": 2})))
    *first, written, last = [source.exported(seq) for seq in range(source.state.size)]
    marked = msgspec.structs.replace(written.revisions[0], salt=b"", payload=b"", erased_by=len(first) + 1)
    blocks = (*first, msgspec.structs.replace(written, revisions=(marked,)), last)
    follower.one(RequireVersion(STRICT_VERSION))
    follower.one(CreateLedger("other", b"o" * 16, b"t" * 16, follower.tick(), "tester", True))
    leader = leader_of(follower, tmp_path)
    committed(leader.one(Import(IMPORTED, blocks)))
    assert refused(leader.one(Import(IMPORTED, (), finish=True))).reason == "import-refused"
    install(leader, follower)
    assert fsck.check(leader.path).findings == []


def test_commands_are_not_checked_less_strictly_after_a_snapshot(follower: Driver, tmp_path: Path) -> None:
    leader = leader_of(follower, tmp_path)
    follower.one(RequireVersion(STRICT_VERSION))
    with refused_for("protocol"):
        install(leader, follower)


@pytest.mark.parametrize(
    ("protect", "act"),
    [
        *[(protect, act) for protect in (keep, hold, require) for act in (erase, drop_ledger)],
        (hold_simply, erase),
    ],
)
def test_protected_contents_are_not_replaced(
    follower: Driver, tmp_path: Path, protect: Protect, act: Protect
) -> None:
    def check_time(at_us: int) -> None:
        if at_us > follower.now:
            raise InvariantBroken("the time is yet to come")

    follower.store.machine.check_time = check_time
    assert isinstance(protect(follower), Committed)
    leader = leader_of(follower, tmp_path)
    follower.store.machine.check_time = check_time
    without_rules(leader)
    assert isinstance(act(leader), Committed | LedgerChanged)
    with pytest.raises(InvariantBroken):
        install(leader, follower)


def test_a_ledger_is_deleted_after_its_holds_were_released(follower: Driver, tmp_path: Path) -> None:
    held = committed(follower.one(PlaceHold(LEDGER, "cars", None, None, "case", (), 0, *stamps(follower))))
    leader = leader_of(follower, tmp_path)
    committed(leader.one(ReleaseHold(LEDGER, "cars", held.seq, (), *stamps(leader))))
    assert isinstance(drop_ledger(leader), LedgerChanged)
    install(leader, follower)


def test_a_deletion_whose_contents_are_due_may_be_erased(follower: Driver, tmp_path: Path) -> None:
    def check_time(at_us: int) -> None:
        if at_us > follower.now:
            raise InvariantBroken("the time is yet to come")

    assert isinstance(keep(follower), Committed)
    follower.now += 30 * DAY_US
    committed(follower.one(follower.transact(follower.delete("cars", "a"))))
    leader = leader_of(follower, tmp_path)
    tx, at, by, _ = stamps(leader)
    wanted = Erase(LEDGER, "cars", "a", None, "asked for", tx, at, by, ignores_deletions=True)
    committed(leader.one(wanted))
    follower.now = leader.now
    follower.store.machine.check_time = check_time
    install(leader, follower)


def test_unapproved_writes_are_not_installed(follower: Driver, tmp_path: Path) -> None:
    """Once the approvers change the rules, no client would look for older approvals."""
    require(follower)
    leader = leader_of(follower, tmp_path)
    without_rules(leader)
    committed(leader.one(leader.transact(leader.put("cars", "a", {"n": 2}))))
    with pytest.raises(InvariantBroken, match="document 'a' of 'cars@1': it lacks approvals"):
        install(leader, follower)


def test_rules_are_not_removed(follower: Driver, tmp_path: Path) -> None:
    require(follower)
    leader = leader_of(follower, tmp_path)
    without_rules(leader)
    committed(leader.one(ChangeApprovals(LEDGER, "cars", (rule("put", 1, [BEN]),), None, *stamps(leader))))
    with pytest.raises(InvariantBroken, match="approvals of a change of the rules"):
        install(leader, follower)


def test_stored_rules_are_not_altered(follower: Driver, tmp_path: Path) -> None:
    """The change of the table stays in the journal, and its row says something else."""
    keep(follower)
    leader = leader_of(follower, tmp_path)
    engine, number = leader.store.engine, leader.store.machine.ledgers[LEDGER].number
    prefix = keys.revisions_of_table(number, 0) + b"cars\0"
    key, row = next(engine.scan(prefix, keys.end_of(prefix)))
    payload = rows.decode_revision(row).payload
    batch = engine.batch()
    batch.put(key, row.replace(payload, payload.replace(b'"keep_days":30', b'"keep_days":0')))
    engine.write(batch)
    assert_installed_as_by_the_log(leader, follower)


def test_what_was_done_by_the_rules_is_installed(follower: Driver, tmp_path: Path) -> None:
    keep(follower)
    held = committed(follower.one(PlaceHold(LEDGER, "cars", None, None, "case", (), 0, *stamps(follower))))
    committed(set_rules(follower, rule("erase", 1, [ADA])))
    since = follower.store.view(LEDGER).seq
    leader = leader_of(follower, tmp_path)
    committed(leader.one(ReleaseHold(LEDGER, "cars", held.seq, (), *stamps(leader))))
    committed(set_rules(leader, keys=[ADA], since=since))
    committed(leader.one(SetRetention(LEDGER, "cars", 30, 31, *stamps(leader))))
    leader.now += 32 * DAY_US
    assert isinstance(erase(leader), Committed)
    committed(leader.one(leader.transact(leader.put("cars", "b", {}))))
    committed(set_rules(leader, rule("put", 1, [ADA])))
    put = leader.put("cars", "b", {"n": 2})
    committed(write(leader, put, signed_operation(leader, put, [ADA], 1)))
    install(leader, follower)


def test_an_erasure_needs_the_approvals_of_its_time(follower: Driver, tmp_path: Path) -> None:
    """Not those that were required afterwards."""
    committed(set_rules(follower, rule("put", 1, [ADA])))
    leader = leader_of(follower, tmp_path)
    assert isinstance(erase(leader), Committed)
    since = leader.store.view(LEDGER).seq - 1
    committed(set_rules(leader, rule("put", 1, [ADA]), rule("erase", 1, [ADA]), keys=[ADA], since=since))
    install(leader, follower)


@pytest.mark.parametrize("is_approved", [False, True])
def test_an_erasure_since_needs_approvals(follower: Driver, tmp_path: Path, is_approved: bool) -> None:
    """Those that the rules required at its time, also if they were added since."""
    committed(set_rules(follower, rule("put", 1, [ADA])))
    since = follower.store.view(LEDGER).seq
    leader = leader_of(follower, tmp_path)
    committed(set_rules(leader, rule("put", 1, [ADA]), rule("erase", 1, [BEN]), keys=[ADA], since=since))
    tx, at, by, _ = stamps(leader)
    wanted = Erase(LEDGER, "cars", "a", (0,), "asked for", tx, at, by)
    if is_approved:
        assert leader.one(RequestApprovalOnce(LEDGER, wanted, at + DAY_US)) == LedgerChanged(created=True)
        request = leader.store.approval_request(LEDGER, tx)
        assert request is not None
        committed(leader.one(SignApproval(LEDGER, tx, sign_statement(request.statement, BEN))))
        install(leader, follower)
        return
    forge_entry(leader.store.machine.ledgers[LEDGER].tables["cars"], approvals=None)
    committed(leader.one(wanted))
    with refused_for("approvals", "version 0"):
        install(leader, follower)


@pytest.mark.parametrize("is_known", [True, False])
@pytest.mark.parametrize("days", [29, 31])
def test_an_erasure_of_contents_that_the_follower_never_had_needs_its_clock(
    follower: Driver, tmp_path: Path, days: int, is_known: bool
) -> None:
    keep(follower)
    leader = leader_of(follower, tmp_path)
    committed(leader.one(leader.transact(leader.put("cars", "new", {"n": 1}))))
    clock_us = leader.now + days * DAY_US
    leader.now += 40 * DAY_US
    committed(leader.one(Erase(LEDGER, "cars", "new", None, "early", *stamps(leader)[:3])))
    receiver = follower if is_known else Driver(tmp_path / "other")
    if not is_known:
        receiver.one(CreateLedger("other", b"o" * 16, b"t" * 16, receiver.tick(), "tester", True))
    asked: list[int] = []
    receiver.store.machine.check_time = asked.append
    install(leader, receiver)
    assert (max(asked) > clock_us) == (days < 30)


def test_a_hold_keeps_contents_that_the_follower_never_had(follower: Driver, tmp_path: Path) -> None:
    follower.one(PlaceHold(LEDGER, "cars", "new", None, "case 17", (), 0, *stamps(follower)))
    leader = leader_of(follower, tmp_path)
    committed(leader.one(leader.transact(leader.put("cars", "new", {"n": 1}))))
    without_rules(leader)
    committed(leader.one(Erase(LEDGER, "cars", "new", None, "early", *stamps(leader)[:3])))
    with refused_for("hold"):
        install(leader, follower)


@pytest.mark.parametrize("expires_days", [None, 30])
def test_an_erasure_of_contents_that_the_follower_never_had_needs_approvals_or_its_clock(
    follower: Driver, tmp_path: Path, expires_days: int | None
) -> None:
    committed(follower.one(SetRetention(LEDGER, "cars", 0, expires_days, *stamps(follower))))
    committed(set_rules(follower, rule("erase", 1, [ADA])))
    leader = leader_of(follower, tmp_path)
    written = committed(leader.one(leader.transact(leader.put("cars", "new", {"n": 1}))))
    without_rules(leader)
    committed(leader.one(Erase(LEDGER, "cars", "new", None, "early", *stamps(leader)[:3])))
    asked: list[int] = []
    follower.store.machine.check_time = asked.append
    if expires_days is None:
        with refused_for("approvals"):
            install(leader, follower)
    else:
        install(leader, follower)
        assert asked == [written.at + 30 * DAY_US]


def expire_soon(driver: Driver) -> object:
    return driver.one(SetRetention(LEDGER, "cars", 0, 1, *stamps(driver)))


def drop_table(driver: Driver) -> object:
    return driver.one(DropTable(LEDGER, "cars", *stamps(driver)))


def unrequire(driver: Driver) -> object:
    return driver.one(ChangeApprovals(LEDGER, "cars", (rule("put", 1, [BEN]),), None, *stamps(driver)))


@pytest.mark.parametrize("known", ["rules", "table", "ledger", "nothing"])
@pytest.mark.parametrize(
    ("protect", "act"),
    [
        (require, expire_soon),
        (require, drop_table),
        (require, unrequire),
        (hold, drop_table),
        (hold, expire_soon),  # Without the hold, which the leader has forgotten.
        (keep, expire_soon),
    ],
)
def test_changes_of_a_table_are_checked_however_far_the_follower_is_behind(
    tmp_path: Path, protect: Protect, act: Protect, known: str
) -> None:
    steps: dict[str, Protect] = {
        "nothing": lambda driver: driver.one(RequireVersion(STRICT_VERSION)),
        "ledger": lambda driver: driver.create(),
        "table": lambda driver: committed(driver.one(CreateTable(LEDGER, "cars", *stamps(driver)))),
        "rules": protect,
    }
    follower, count = Driver(tmp_path / "follower"), list(steps).index(known) + 1
    for step in list(steps.values())[:count]:
        step(follower)
    leader = leader_of(follower, tmp_path)
    for step in list(steps.values())[count:]:
        step(leader)
    without_rules(leader)
    assert isinstance(act(leader), Committed)
    with refused_for("table-change"):
        install(leader, follower)


def test_rules_that_have_ended_since_are_checked_for_their_time(follower: Driver, tmp_path: Path) -> None:
    leader = leader_of(follower, tmp_path)
    since = committed(set_rules(leader, rule("put", 1, [ADA]))).seq
    table = leader.store.machine.ledgers[LEDGER].tables["cars"]
    approvals = table.entry.approvals
    forge_entry(table, approvals=None)
    committed(leader.one(leader.transact(leader.put("cars", "a", {"n": 2}))))
    forge_entry(table, approvals=approvals)
    committed(set_rules(leader, keys=[ADA], since=since))
    with refused_for("block", "approvals"):
        install(leader, follower)


@pytest.mark.parametrize("is_known", [True, False])
def test_tables_that_are_dropped_restored_and_replaced_are_installed(
    follower: Driver, tmp_path: Path, is_known: bool
) -> None:
    keep(follower)
    leader = leader_of(follower, tmp_path)
    former = leader.store.machine.ledgers[LEDGER].tables["cars"].id
    assert isinstance(drop_table(leader), Committed)
    committed(leader.one(UndropTable(LEDGER, "cars", former, *stamps(leader))))
    assert isinstance(drop_table(leader), Committed)
    committed(leader.one(CreateTable(LEDGER, "cars", *stamps(leader))))
    committed(
        leader.one(PlaceHoldById(LEDGER, "cars", None, None, "case", (), 0, *stamps(leader), table_id=former))
    )
    assert isinstance(drop_table(leader), Committed)
    committed(leader.one(CreateTable(LEDGER, "cars", *stamps(leader))))
    install(leader, follower if is_known else Driver(tmp_path / "empty"))


def test_a_snapshot_does_not_make_signatures_for_another_copy_valid(follower: Driver, tmp_path: Path) -> None:
    hold(follower)
    leader = leader_of(follower, tmp_path)
    row = msgspec.structs.replace(leader.store.machine.ledgers[LEDGER].row, copy_id="ab" * 16)
    batch = leader.store.engine.batch()
    batch.put(keys.ledger_row(LEDGER), rows.encode(row))
    leader.store.engine.write(batch)
    with refused_for("copy-id"):
        install(leader, follower)


@pytest.mark.parametrize("is_missed", [False, True])
def test_a_snapshot_does_not_make_a_follower_forget_a_deleted_ledger(
    follower: Driver, tmp_path: Path, is_missed: bool
) -> None:
    """It would cosign another journal with the same origin."""
    ledger_id = follower.store.machine.ledgers[LEDGER].row.id
    if not is_missed:
        drop_ledger(follower)
    leader = leader_of(follower, tmp_path)
    if is_missed:
        drop_ledger(leader)
    batch = leader.store.engine.batch()
    batch.delete(keys.dropped_ledger(LEDGER))
    leader.store.engine.write(batch)
    install(leader, follower)
    leader.store = Store.open(leader.path)
    assert leader.store.engine.get(keys.dropped_ledger(LEDGER)) == ledger_id


def test_a_snapshot_does_not_bring_a_deleted_ledger_back(follower: Driver, tmp_path: Path) -> None:
    leader = leader_of(follower, tmp_path)
    drop_ledger(follower)
    with refused_for("deletion"):
        install(leader, follower)


def test_a_snapshot_does_not_restart_the_versions_of_a_document_without_rules(
    follower: Driver, tmp_path: Path
) -> None:
    leader = leader_of(follower, tmp_path)
    batch = leader.store.engine.batch()
    batch.delete(leader.store.machine.ledgers[LEDGER].tables["cars"].current_prefix + b"a")
    leader.store.engine.write(batch)
    leader.reopen()
    committed(leader.one(leader.transact(leader.put("cars", "a", {"n": 2}))))
    with refused_for("rows", "version 0"):
        install(leader, follower)


@pytest.mark.parametrize("name", ["other", f"{LEDGER}.00"])
def test_a_snapshot_has_no_ledger_that_imitates_another(
    follower: Driver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    follower.one(RequireVersion(STRICT_VERSION))
    leader = leader_of(follower, tmp_path)
    ledger_id = leader.store.machine.ledgers[LEDGER].row.id if name == "other" else bytes(16)
    monkeypatch.setattr("storage.apply.machine.malformed", lambda *_: None)
    monkeypatch.setattr("storage.apply.machine._has_id", lambda ids, wanted: False)
    leader.one(CreateLedger(name, ledger_id, b"t" * 16, leader.tick(), "tester", True))
    with refused_for("identity"):
        install(leader, follower)


@pytest.mark.parametrize("is_imported", [False, True])
@pytest.mark.parametrize("forged", ["hold", "rules"])
def test_a_snapshot_gives_nothing_the_number_of_another_block(
    follower: Driver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, forged: str, is_imported: bool
) -> None:
    """The signatures that end another hold or rule with that number would be valid twice."""
    leader = leader_of(follower, tmp_path)
    if is_imported:
        follower = Driver(tmp_path / "without the ledger")
        leader.one(SeparateCopies(bytes(32)))
    monkeypatch.setattr("storage.apply.catalogue.Hold", lambda _, *rest: Hold(1, *rest))
    monkeypatch.setattr("storage.apply.signature_checks.Approvals", lambda _, *rest: Approvals(1, *rest))
    monkeypatch.setattr("storage.apply.catalogue.check_change", lambda *_: None)
    (hold if forged == "hold" else require)(leader)
    with refused_for("table-change", "number"):
        install(leader, follower)


def test_a_snapshot_adds_no_rule_without_the_approvers(follower: Driver, tmp_path: Path) -> None:
    set_rules(follower, rule("put", 1, [ADA]))
    leader = leader_of(follower, tmp_path)
    follower.one(RequireVersion(STRICT_VERSION))
    rules = rule("put", 1, [ADA]), rule("delete", 1, [BEN])
    committed(leader.one(SetApprovals(LEDGER, "cars", rules, None, *stamps(leader))))
    leader.one(RequireVersion(STRICT_VERSION))
    with refused_for("table-change", "approvals"):
        install(leader, follower)


@pytest.mark.parametrize("is_honest", [True, False])
@pytest.mark.parametrize("version", [STRICT_VERSION, LATEST_VERSION])
def test_a_correction_in_a_snapshot_does_not_let_the_ledger_go_sooner(
    follower: Driver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: int, is_honest: bool
) -> None:
    follower.one(RequireVersion(version))
    if version == STRICT_VERSION:  # Later versions also protect a retention that is yet to be set.
        keep(follower)
    leader = leader_of(follower, tmp_path)
    if not is_honest:
        monkeypatch.setattr("storage.apply.block_times.keep_longer", lambda *_: None)
    for upgraded in (version, LATEST_VERSION):
        leader.one(RequireVersion(upgraded))
        leader.now -= 50 * DAY_US
        committed(leader.one(CorrectTime(LEDGER, leader.random_bytes(16), "mallory", "it is earlier")))
    with nullcontext() if is_honest else refused_for("retention"):
        install(leader, follower)


def test_a_snapshot_does_not_renumber_a_ledger(tmp_path: Path) -> None:
    follower, leader = Driver(tmp_path / "follower"), Driver(tmp_path / "leader")
    leader.one(CreateLedger("other", b"o" * 16, b"t" * 16, leader.now, "tester", True))
    for each in (follower, leader):
        each.one(CreateLedger(LEDGER, b"l" * 16, b"t" * 16, each.now, "tester", True))
    with refused_for("journal"):
        install(leader, follower)


@pytest.mark.parametrize("forged", ["quota", "rules", "time", "request"])
def test_a_snapshot_has_no_results_of_malformed_commands(
    follower: Driver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, forged: str
) -> None:
    require(follower)
    follower.one(CreateLedger("$access", b"a" * 16, b"t" * 16, follower.tick(), "stele", True))
    follower.one(CreateTable("$access", "tokens", *stamps(follower)))
    leader = leader_of(follower, tmp_path)
    monkeypatch.setattr("storage.apply.machine.malformed", lambda *_: None)
    commands: dict[str, Command] = {
        "quota": SetLedger("$access", None, quota_size_bytes=1),
        "rules": ChangeApprovals("$access", "tokens", (rule("put", 1, [BEN]),), None, *stamps(leader)),
        "time": CloseTime("$access", 1 << 62),
        "request": RequestApprovalOnce(
            LEDGER, leader.transact(leader.put("cars", "a\0b", {})), leader.now + DAY_US
        ),
    }
    assert isinstance(leader.one(commands[forged]), Committed | LedgerChanged)
    with refused_for("unwritable"):
        install(leader, follower)


def test_a_snapshot_does_not_delete_the_records_of_access(follower: Driver, tmp_path: Path) -> None:
    leader = leader_of(follower, tmp_path)
    for each, ledger_id in ((follower, b"a" * 16), (leader, b"b" * 16)):
        each.one(CreateLedger("$access", ledger_id, b"t" * 16, each.tick(), "stele", True))
    with refused_for("journal", "access"):
        install(leader, follower)


def test_a_snapshot_does_not_change_the_origin_of_a_ledger(follower: Driver, tmp_path: Path) -> None:
    """A ledger has its id in its origin if a deleted one had its name."""
    leader = leader_of(follower, tmp_path)
    batch = leader.store.engine.batch()
    batch.put(keys.dropped_ledger(LEDGER), bytes(16))
    leader.store.engine.write(batch)
    with refused_for("origin"):
        install(leader, follower)


def test_a_snapshot_confirms_no_keys_in_the_name_of_its_receiver(follower: Driver, tmp_path: Path) -> None:
    follower.one(CreateLedger("$system", b"s" * 16, b"t" * 16, follower.tick(), "stele", True))
    number = follower.store.machine.ledgers["$system"].number

    def cosign_as_n1(driver: Driver) -> None:
        state = driver.store.machine.ledgers["$system"]
        text = checkpoint_text("demo/$system", state.size, state.tree.root(state.size))
        driver.store.checkpoints.keep([(number, state.size, text)])
        line = f"\u2014 demo/n1 {b64encode(b'1234 unverified').decode()}\n"
        driver.store.checkpoints.keep_cosignatures(
            [Cosignature(number, state.size, b"1234", "demo/n1", line)]
        )

    cosign_as_n1(follower)
    leader = leader_of(follower, tmp_path)
    leader.one(CreateTable("$system", "keys", *stamps(leader)))
    cosign_as_n1(leader)
    leader.store.checkpoints.keep_contradiction(
        Contradiction(number, 1, b"1234", "demo/n2", bytes(32), "junk")
    )
    install(leader, follower)
    with closing(Store.open(leader.path)) as installed:
        assert installed.checkpoints.last_cosigned_by(number, "demo/n1") == 1
        assert installed.checkpoints.contradictions(number, 1) == []


def test_a_snapshot_hides_no_statement_about_keys(
    follower: Driver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    follower.one(CreateLedger("$system", b"s" * 16, b"t" * 16, follower.tick(), "stele", True))
    follower.one(CreateTable("$system", "keys", *stamps(follower)))
    leader = leader_of(follower, tmp_path)
    monkeypatch.setattr("storage.apply.machine.malformed", lambda *_: None)
    committed(
        leader.one(msgspec.structs.replace(leader.transact(leader.put("keys", "x0", {})), ledger="$system"))
    )
    committed(leader.one(Erase("$system", "keys", "x0", None, "hide", *stamps(leader)[:3])))
    with refused_for("contents"):
        install(leader, follower)


@pytest.mark.parametrize(("op", "payload"), [("delete", b"{}"), ("put", b""), ("put", b'{},"signers":[]')])
def test_a_snapshot_has_no_content_that_nodes_and_clients_read_differently(
    follower: Driver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, op: str, payload: bytes
) -> None:
    leader = leader_of(follower, tmp_path)
    monkeypatch.setattr("storage.apply.machine.malformed", lambda *_: None)
    operation = msgspec.structs.replace(leader.put("cars", "a", {}), op=op, payload=payload)
    committed(leader.one(leader.transact(operation)))
    with refused_for("rows", "delete"):
        install(leader, follower)


def test_a_snapshot_gives_no_ledger_the_id_of_a_deleted_one(
    follower: Driver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Signatures that were given there would count again."""
    ledger_id = follower.store.id_of(LEDGER)
    follower.one(RequireVersion(STRICT_VERSION))
    drop_ledger(follower)
    leader = leader_of(follower, tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr("storage.apply.machine._has_id", lambda ids, wanted: False)
        leader.one(CreateLedger("other", ledger_id, b"t" * 16, leader.tick(), "tester", True))
    with refused_for("identity"):
        install(leader, follower)
