"""Retention and holds: no erasure, and no deletion of the ledger, gets around them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, get_args

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.format.canonical import canonicalize
from stele.format.hold import release_text
from stele.format.limits import (
    NAME_LENGTH_MAX,
    PASSKEY_DATA_SIZE_BYTES_MAX,
    SIGNATURES_PER_WRITE_MAX,
    VERIFIER_KEY_LENGTH_MAX,
)
from stele.format.note import SigningKey
from stele.format.signed_write import ApprovalRule, Approvals, Guarded, Signature, Signed
from stele.rules.erasure import DAY_US
from stele.rules.holds import replaced_id
from stele.rules.table import IndexDefinition, Retention, TableEntry
from storage import limits
from storage.check import fsck
from storage.commands import (
    Command,
    ConcealHold,
    CorrectTime,
    DropLedger,
    Erase,
    Expiry,
    PlaceHold,
    PlaceHoldById,
    ReleaseHold,
    RequireVersion,
    SetLedger,
    SetRetention,
    SignedRelease,
    decode_group,
)
from storage.errors import InvariantBroken
from storage.outcomes import Committed, LedgerChanged, Outcome
from storage.versions.command_versions import LATEST_VERSION
from tests.storage.driver import LEDGER, Driver, committed, refused
from tests.storage.test_expiry_search import Searcher


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    made = Driver(tmp_path)
    made.create("cars")
    committed(made.one(made.transact(made.put("cars", "a", {"n": 1}), made.put("cars", "b", {"n": 2}))))
    yield made
    made.store.close()
    assert fsck.check(made.path).findings == []


def stamped(driver: Driver, kind: Callable[..., Command], *values: Any, table_id: str = "") -> Outcome:
    stamps = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
    return driver.one(kind(LEDGER, "cars", *values, *stamps, b"", table_id))


def erase(driver: Driver, key: str = "a", table: str = "cars", *, ignores_deletions: bool = True) -> Outcome:
    tx, at, by = driver.random_bytes(16), driver.tick(), "tester"
    return driver.one(
        Erase(LEDGER, table, key, None, "asked for", tx, at, by, ignores_deletions=ignores_deletions)
    )


def hold(driver: Driver, key: str | None = None, prefix: str | None = None) -> int:
    return committed(stamped(driver, PlaceHold, key, prefix, "lawsuit", (), 0)).seq


def test_contents_are_kept_until_the_retention_is_over(driver: Driver) -> None:
    committed(stamped(driver, SetRetention, 30, None))
    assert refused(erase(driver)).reason == "retained"
    driver.reopen()
    driver.now += 29 * DAY_US
    assert refused(erase(driver)).reason == "retained"
    driver.now += DAY_US
    committed(erase(driver))


def test_a_deletion_does_not_prolong_the_retention(driver: Driver) -> None:
    committed(stamped(driver, SetRetention, 30, None))
    driver.now += 29 * DAY_US
    committed(driver.one(driver.transact(driver.delete("cars", "a"))))
    assert refused(erase(driver)).reason == "retained"
    driver.now += DAY_US
    assert refused(erase(driver, ignores_deletions=False)).reason == "retained", "as older nodes apply it"
    committed(erase(driver))
    committed(driver.one(driver.transact(driver.delete("cars", "b"))))
    hold(driver, "b")
    assert refused(erase(driver, "b")).reason == "held"


def test_a_retention_is_made_longer_and_never_shorter(driver: Driver) -> None:
    committed(stamped(driver, SetRetention, 30, None))
    assert refused(stamped(driver, SetRetention, 29, None)).reason == "rule-refused"
    assert refused(stamped(driver, SetRetention, 30, 29)).reason == "rule-refused"
    committed(stamped(driver, SetRetention, 31, 31))


def test_of_two_changes_at_once_none_undoes_the_other(driver: Driver) -> None:
    stamps = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
    longer = SetRetention(LEDGER, "cars", 31, None, *stamps, keeps_expiry=True)
    committed(driver.one(longer))
    committed(stamped(driver, SetRetention, 31, 60))
    assert driver.one(longer) == LedgerChanged(created=False)
    assert driver.store.table_rules(LEDGER, "cars").retention == Retention(31, 60)
    beyond = msgspec.structs.replace(longer, keep_days=61)
    assert "erase_after_days must be" in refused(driver.one(beyond)).detail


@pytest.mark.parametrize("is_dropped", [False, True])
def test_an_expiry_ends_with_a_change_of_the_document_or_the_retention(
    driver: Driver, is_dropped: bool
) -> None:
    """The leader looks for expired documents long before it erases them."""
    committed(stamped(driver, SetRetention, 0, 30))
    driver.now += 30 * DAY_US

    def expire(days: int, version: int, key: str) -> Outcome:
        tx, at = driver.random_bytes(16), driver.tick()
        expiry = Expiry(days, version)
        return driver.one(Erase(LEDGER, "cars@1", key, (0,), "expired", tx, at, "stele", expiry=expiry))

    committed(driver.one(driver.transact(driver.put("cars", "a", {"n": 3}))))
    if is_dropped:
        driver.apply(driver.drop_table("cars"), driver.create_table("cars"))
    assert refused(expire(30, 0, "a")).reason == "retained"
    assert refused(expire(29, 0, "b")).reason == "retained"
    committed(expire(30, 0, "b"))
    if not is_dropped:
        committed(stamped(driver, SetRetention, 0, None))
        assert refused(expire(30, 1, "a")).reason == "retained"


def test_a_table_that_takes_the_name_does_not_lift_the_retention(driver: Driver) -> None:
    committed(stamped(driver, SetRetention, 30, None))
    (old,) = (each.id for each in driver.store.view(LEDGER).tables()[0] if each.name == "cars")
    driver.apply(driver.drop_table("cars"), driver.create_table("cars"))
    assert refused(erase(driver, table=old)).reason == "retained"


def test_a_dropped_table_on_hold_keeps_its_name(driver: Driver) -> None:
    driver.apply(driver.drop_table("cars"))
    placed = hold(driver)
    assert refused(erase(driver, table="cars@1")).reason == "held"
    assert refused(driver.one(driver.create_table("cars"))).reason == "held"
    committed(stamped(driver, ReleaseHold, placed, ()))
    committed(driver.one(driver.create_table("cars")))


def test_a_hold_by_id_reaches_a_dropped_table_whose_name_is_reused(driver: Driver) -> None:
    committed(stamped(driver, SetRetention, 0, 1))
    driver.apply(driver.drop_table("cars"), driver.create_table("cars"))
    judge = Ed25519PrivateKey.generate()
    key = SigningKey("judge", judge).verifier_key()
    held = "a", None, "lawsuit", (key,), 1
    for unknown in ("cars@2", "cars@999", "boats@1", "cars"):
        assert refused(stamped(driver, PlaceHoldById, *held, table_id=unknown)).reason == "table-unknown"
    placed = committed(stamped(driver, PlaceHoldById, *held, table_id="cars@1")).seq

    committed(driver.one(driver.transact(driver.put("cars", "a", {"n": 3}))))
    committed(erase(driver))  # The hold is not on the table that has the name now.
    driver.apply(driver.drop_table("cars"), driver.create_table("cars"))
    for step in (driver.reopen, lambda: None):
        assert refused(erase(driver, table="cars@1")).reason == "held"
        assert Searcher(driver).due(days_later=2) == ["b"]
        step()
    driver.one(SetLedger(LEDGER, deletion_protection=False))
    assert refused(driver.one(DropLedger(LEDGER))).reason == "held"

    signed = release(driver, "cars@1", placed, judge)
    assert refused(stamped(driver, ReleaseHold, placed, ())).reason == "rule-refused"
    committed(stamped(driver, ReleaseHold, placed, (signed,)))
    committed(erase(driver, table="cars@1"))


def test_a_hold_keeps_what_it_covers(driver: Driver) -> None:
    placed = hold(driver, key="a")
    assert refused(erase(driver)).reason == "held"
    committed(erase(driver, "b"))
    assert refused(driver.one(driver.drop_table("cars"))).reason == "held"
    driver.reopen()
    committed(stamped(driver, ReleaseHold, placed, ()))
    committed(erase(driver))


def test_a_ledger_is_not_deleted_while_something_is_kept(driver: Driver) -> None:
    driver.one(SetLedger(LEDGER, deletion_protection=False))
    placed = hold(driver, prefix="a")
    assert refused(driver.one(DropLedger(LEDGER))).reason == "held"
    committed(stamped(driver, ReleaseHold, placed, ()))
    committed(stamped(driver, SetRetention, 1, None))
    assert refused(driver.one(DropLedger(LEDGER))).reason == "retained"
    driver.now += DAY_US
    assert not isinstance(refused_or(driver), Committed)


def test_replicas_name_the_same_reason_after_a_restart(driver: Driver) -> None:
    driver.one(SetLedger(LEDGER, deletion_protection=False))
    for table in ("zebras", "ants"):
        committed(driver.one(driver.create_table(table)))
        stamps = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
        committed(driver.one(PlaceHold(LEDGER, table, None, None, "lawsuit", (), 0, *stamps)))
    before = driver.one(DropLedger(LEDGER))
    driver.reopen()
    assert driver.one(DropLedger(LEDGER)) == before


def refused_or(driver: Driver) -> Outcome:
    """Deletes the ledger, and leaves one of its name for fsck."""
    outcome = driver.one(DropLedger(LEDGER))
    driver.create("cars")
    return outcome


def test_a_release_needs_the_signatures_that_the_hold_names(driver: Driver) -> None:
    signers = [Ed25519PrivateKey.generate() for _ in range(3)]
    names = tuple(SigningKey(f"judge{n}", key).verifier_key() for n, key in enumerate(signers))
    placed = committed(stamped(driver, PlaceHold, None, None, "lawsuit", names, 2)).seq
    (table,) = (each.id for each in driver.store.view(LEDGER).tables()[0] if each.name == "cars")
    signed = [release(driver, table, placed, key) for key in signers]
    for wrong in (
        (),
        (signed[0],),
        (signed[0], signed[0]),
        (signed[0], (signed[1][0], signed[0][1])),
        (signed[0], release(driver, table, placed, Ed25519PrivateKey.generate())),
        (signed[0], release(driver, table, placed + 1, signers[1])),
    ):
        for kind in (ReleaseHold, SignedRelease):
            assert refused(stamped(driver, kind, placed, wrong)).reason == "rule-refused"
    committed(stamped(driver, SignedRelease, placed, (signed[2], signed[0], signed[0])))
    assert [each["key"] for each in newest_entry(driver)["released_by"]] == [names[2], names[0]]


def test_an_entry_of_version_4_releases_a_hold_as_that_version_does(driver: Driver) -> None:
    """It has no signatures in the journal, and a key may sign twice."""
    before = newest_entry(driver)
    judge = Ed25519PrivateKey.generate()
    keys = (SigningKey("judge", judge).verifier_key(),)
    placed = committed(stamped(driver, PlaceHold, None, None, "lawsuit", keys, 1)).seq
    signed = list(release(driver, "cars@1", placed, judge))
    at, stamps = driver.tick(), (driver.random_bytes(16), driver.random_bytes(32))
    fields = [LEDGER, "cars", placed, [signed, signed], stamps[0], at, "tester", stamps[1], b"", ""]
    (command,) = decode_group(msgspec.msgpack.encode([at, [["release-hold", *fields]]])).commands
    committed(driver.one(command))
    assert newest_entry(driver) == {**before, "created_seq": 1}


def newest_entry(driver: Driver) -> Any:
    """The document of table cars in the catalogue."""
    revision = driver.store.view(LEDGER).get("$tables", "cars")
    assert revision is not None
    return msgspec.json.decode(revision.payload)


def release(driver: Driver, table: str, hold: int, key: Ed25519PrivateKey) -> tuple[bytes, bytes]:
    text = release_text(driver.store.id_of(LEDGER).hex(), table, hold).encode()
    return key.public_key().public_bytes_raw(), key.sign(text)


def delete_ledger(driver: Driver) -> Outcome:
    return driver.one(DropLedger(LEDGER))


@pytest.mark.parametrize("act", [erase, delete_ledger])
def test_a_replica_keeps_contents_when_its_own_clock_disagrees(
    driver: Driver, act: Callable[[Driver], Outcome]
) -> None:
    """A leader in wrong hands says that thirty years have passed."""
    driver.one(SetLedger(LEDGER, deletion_protection=False))
    committed(stamped(driver, SetRetention, 30, None))
    now = driver.now

    def check(at: int) -> None:
        if at > now + DAY_US:
            raise InvariantBroken("the time is yet to come")

    driver.store.machine.check_time = check
    driver.now += 10_000 * DAY_US
    with pytest.raises(InvariantBroken):
        act(driver)
    driver.now = now
    driver.reopen()
    assert driver.store.view(LEDGER).get("cars", "a") is not None


def test_a_leader_that_takes_the_time_back_cannot_delete_the_ledger_sooner(driver: Driver) -> None:
    driver.one(SetLedger(LEDGER, deletion_protection=False))
    committed(stamped(driver, SetRetention, 30, None))
    now, driver.now = driver.now, 0
    committed(driver.one(CorrectTime(LEDGER, driver.random_bytes(16), "mallory", "it is 1970")))
    driver.now = now
    assert refused(delete_ledger(driver)).reason == "retained"


def test_a_ledger_is_kept_from_its_latest_time_if_that_was_taken_back_before(driver: Driver) -> None:
    driver.apply(RequireVersion(LATEST_VERSION), SetLedger(LEDGER, deletion_protection=False))
    driver.now = written_at = driver.now + 100 * DAY_US
    committed(driver.one(driver.transact(driver.put("cars", "c", {}))))
    for days in (40, 50):  # The second correction hides the first one from `corrections`.
        driver.now -= days * DAY_US
        committed(driver.one(CorrectTime(LEDGER, driver.random_bytes(16), "mallory", "it is earlier")))
    committed(stamped(driver, SetRetention, 30, None))
    driver.reopen()
    driver.now = written_at + 29 * DAY_US
    assert refused(delete_ledger(driver)).reason == "retained"
    driver.now = written_at + 31 * DAY_US
    assert delete_ledger(driver) == LedgerChanged(created=False)


@pytest.mark.parametrize("rows_max", [1, 2, 3, 500])
@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize("left", [(), (0,), (2,), (4,), (5,)])
def test_a_document_expires_whichever_versions_were_erased_before(
    driver: Driver, monkeypatch: pytest.MonkeyPatch, left: tuple[int, ...], is_deleted: bool, rows_max: int
) -> None:
    monkeypatch.setattr("storage.limits.EXPIRY_ROWS_MAX", rows_max)
    committed(stamped(driver, SetRetention, 0, 1))
    for _ in range(4):
        committed(driver.one(driver.transact(driver.put("cars", "a", {}))))
    if is_deleted:
        committed(driver.one(driver.transact(driver.delete("cars", "a"))))
    versions = tuple([each for each in range(5 + is_deleted) if each not in left])
    committed(driver.one(Erase(LEDGER, "cars", "a", versions, "wrong", b"e" * 16, driver.tick(), "tester")))
    driver.now += 2 * DAY_US
    assert sorted(Searcher(driver).expire()) == (["a", "b"] if len(versions) < 5 + is_deleted else ["b"])


def test_contents_of_dropped_tables_expire_too(driver: Driver) -> None:
    """Also once another table has the name, and after a restart."""
    committed(stamped(driver, SetRetention, 0, 1))
    committed(driver.one(driver.drop_table("cars")))
    for step in (lambda: driver.one(driver.create_table("cars")), driver.reopen, driver.reopen):
        (table,) = driver.store.tables_that_expire()
        assert table.id == "cars@1"
        assert Searcher(driver).due(days_later=2) == ["a", "b"]
        step()


def test_what_a_table_says_of_itself_fits_into_a_document(driver: Driver) -> None:
    """Otherwise nobody could verify the ledger, or import it from a backup."""
    long = "x" * 400_000
    hold(driver, key=long)
    hold(driver, key=long)
    refusal = refused(stamped(driver, PlaceHold, long, None, "lawsuit", (), 0))
    assert refusal.reason == "rule-refused"


def test_no_single_account_can_keep_others_from_holding_a_table(driver: Driver) -> None:
    driver.one(RequireVersion(LATEST_VERSION))
    for number in range(limits.HOLDS_PER_TABLE_MAX):
        hold(driver, key=f"none{number}")
    for key, prefix in (("a", None), (None, "a")):
        assert "on the whole table" in refused(place(driver, "tester", key=key, prefix=prefix)).detail
    for _ in range(limits.HOLDS_RESERVED_PER_PRINCIPAL_MAX):
        committed(place(driver, "tester"))
    assert "ask another administrator" in refused(place(driver, "tester")).detail
    committed(place(driver, "court"))
    assert refused(erase(driver)).reason == "held"


def test_the_reserved_holds_of_a_table_are_bounded(driver: Driver) -> None:
    driver.one(RequireVersion(LATEST_VERSION))
    most = limits.HOLDS_PER_TABLE_MAX + limits.HOLDS_RESERVED
    for number in range(most):
        committed(place(driver, f"tester{number}"))
    assert "the most it can have" in refused(place(driver, "court")).detail


def test_replicas_of_earlier_versions_know_no_reserved_holds(driver: Driver) -> None:
    for _ in range(limits.HOLDS_PER_TABLE_MAX):
        committed(place(driver, "tester"))
    assert refused(place(driver, "court")).reason == "rule-refused"


def test_holds_leave_room_for_the_other_rules_of_a_table(driver: Driver) -> None:
    """The largest document of a table that the limits allow is one that verifiers accept."""
    driver.one(RequireVersion(LATEST_VERSION))
    wide = "\N{MATHEMATICAL DOUBLE-STRUCK CAPITAL X}"
    names = [SigningKey(wide * 100 + str(n), Ed25519PrivateKey.generate()).verifier_key() for n in range(9)]
    assert "shorten" in refused(place(driver, "tester", keys=tuple(names))).detail

    field = "\x01" * limits.INDEX_FIELD_LENGTH_MAX
    index = IndexDefinition("i" * NAME_LENGTH_MAX, 1 << 52, (field,) * limits.INDEX_FIELDS_MAX, True)
    key, data = wide * VERIFIER_KEY_LENGTH_MAX, "A" * PASSKEY_DATA_SIZE_BYTES_MAX
    rules = [ApprovalRule(each, 1, (key,) * SIGNATURES_PER_WRITE_MAX) for each in get_args(Guarded)]
    signatures = (Signature(key, data, data, data),) * SIGNATURES_PER_WRITE_MAX
    entry = TableEntry(
        "t" * NAME_LENGTH_MAX,
        "active",
        indexes=(index,) * limits.LEGACY_INDEXES_PER_TABLE_MAX,
        retention=Retention(limits.RETENTION_DAYS_MAX, limits.RETENTION_DAYS_MAX),
        approvals=Approvals(1 << 52, tuple(rules), Signed(signatures)),
    )
    # A table with more indexes has smaller definitions.
    assert len(canonicalize(msgspec.to_builtins(entry.indexes))) >= limits.INDEXES_SIZE_BYTES_MAX
    size_bytes = len(canonicalize(msgspec.to_builtins(entry)))
    holds = limits.HOLDS_PER_TABLE_MAX + limits.HOLDS_RESERVED
    assert size_bytes + holds * (limits.HOLD_SIZE_BYTES_MAX + 1) < limits.PAYLOAD_SIZE_BYTES_MAX


def place(
    driver: Driver,
    by: str,
    reason: str = "lawsuit",
    keys: tuple[str, ...] = (),
    *,
    key: str | None = None,
    prefix: str | None = None,
) -> Outcome:
    stamps = driver.random_bytes(16), driver.tick(), by, driver.random_bytes(32)
    return driver.one(PlaceHold(LEDGER, "cars", key, prefix, reason, keys, min(len(keys), 1), *stamps))


def test_concealing_a_hold_keeps_its_protection_and_the_other_holds(driver):
    concealed_id, other_id = hold(driver, "a"), hold(driver, "b")
    stamps = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
    committed(driver.one(ConcealHold(LEDGER, "cars", concealed_id, *stamps, terms_salt=bytes(32))))
    other, copy = driver.store.machine.ledgers[LEDGER].tables["cars"].entry.holds
    assert (other.id, replaced_id(copy)) == (other_id, concealed_id)
    assert refused(erase(driver)).reason == "held"
