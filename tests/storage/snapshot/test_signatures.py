"""A snapshot uses no signature for anything that the log would refuse it for."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from stele.format.block import commitment
from stele.format.hold import release_key, release_text
from stele.format.signed_write import (
    ApprovalRule,
    Signed,
    SignerKey,
    erasure_statement,
    rules_statement,
    transaction_nonce,
    write_statement,
)
from stele.format.signing import sign_statement
from stele.rules.erasure import DAY_US
from storage.approval_requests import nonce_prefix
from storage.commands import (
    ChangeApprovals,
    Command,
    Erase,
    Operation,
    RequestApprovalOnce,
    RequireVersion,
    SignApproval,
    SignedOperation,
    SignedRelease,
    Transact,
)
from storage.errors import RulesViolated
from storage.ledger_state import LedgerState
from storage.versions.command_versions import LATEST_VERSION, MARKED_REQUEST_VERSION
from storage.versions.legacy import legacy_at
from tests.storage.apply.signing import rule, set_rules
from tests.storage.driver import LEDGER, Driver, committed, refused
from tests.storage.snapshot import refused_for
from tests.storage.snapshot.test_protected import ADA, hold, install, leader_of, stamps

OTHER_COPY = "c" * 32


@pytest.fixture
def follower(tmp_path: Path) -> Driver:
    driver = Driver(tmp_path / "follower")
    driver.create("cars")
    committed(driver.one(driver.transact(driver.put("cars", "a", {}), driver.put("cars", "b", {}))))
    driver.one(RequireVersion(LATEST_VERSION))
    return driver


def state_of(driver: Driver) -> LedgerState:
    return driver.store.machine.ledgers[LEDGER]


def statement(driver: Driver, new: Operation, nonce: str | None, expires: str | None = None) -> bytes:
    content = commitment(new.salt, new.payload).hex()
    return write_statement(
        state_of(driver).row.id.hex(), "cars@1", new.key, 0, "put", content, expires, nonce
    )


def signed(text: bytes, nonce: str | None, expires: str | None = None) -> Signed:
    return Signed((sign_statement(text, ADA),), expires, nonce)


def transaction(
    driver: Driver, operations: Sequence[Operation], nonce: str | None, expires: str | None = None
) -> Transact:
    signatures = [signed(statement(driver, each, nonce, expires), nonce, expires) for each in operations]
    return replace(driver.transact(*operations), signed=tuple([SignedOperation(0, s) for s in signatures]))


def transfer(driver: Driver, count: int) -> Transact:
    """The first `count` of two writes that are signed together."""
    both = driver.put("cars", "credit", {"n": 100}), driver.put("cars", "debit", {"n": -100})
    return transaction(driver, both[:count], transaction_nonce([statement(driver, e, None) for e in both]))


def erasure(driver: Driver, nonce: str | None) -> Command:
    text = erasure_statement(state_of(driver).row.id.hex(), "cars@1", "b", [(0, 0)], "why", None, nonce)
    return Erase(LEDGER, "cars", "b", (0,), "why", *stamps(driver)[:3], signed=signed(text, nonce))


def removal(driver: Driver, nonce: str | None) -> Command:
    since = committed(set_rules(driver, rule("delete", 1, [ADA]))).seq
    text = rules_statement(state_of(driver).row.id.hex(), "cars@1", since, (), None, nonce)
    return ChangeApprovals(LEDGER, "cars", (), signed(text, nonce), *stamps(driver))


def release(driver: Driver, copy_id: str | None) -> Command:
    hold(driver)
    held = state_of(driver).tables["cars"].entry.holds[0].id
    signature = ADA.sign_bytes(release_text(state_of(driver).row.id.hex(), "cars@1", held, copy_id).encode())
    return SignedRelease(
        LEDGER, "cars", held, ((release_key(ADA.verifier_key()), signature),), *stamps(driver)
    )


def put(driver: Driver, nonce: str | None, expires: str | None = None) -> Command:
    return transaction(driver, [driver.put("cars", "new", {})], nonce, expires)


def forged(driver: Driver) -> Command:
    command = transaction(driver, [driver.put("cars", "new", {"n": 1})], None)
    return replace(command, operations=(driver.put("cars", "new", {"n": 2}),))


def relabelled(driver: Driver, act: Callable[[Driver, None], Command]) -> Command:
    """Ada signs, and the rules give her key another name."""
    as_ben = str(SignerKey.parse(ADA.verifier_key())._replace(name="ben"))
    command = act(driver, None)
    committed(set_rules(driver, ApprovalRule("delete", 1, (as_ben,))))
    return command


MISUSED: dict[str, Callable[[Driver], Command]] = {
    "half of a transaction": lambda d: transfer(d, 1),
    "write in another copy": lambda d: put(d, OTHER_COPY),
    "request in another copy": lambda d: put(d, nonce_prefix(OTHER_COPY) + "0" * 32),
    # A leader can search for a copy id whose short prefix begins any given nonce.
    "short prefix": lambda d: put(
        d, legacy_at(MARKED_REQUEST_VERSION).nonce(nonce_prefix(None)).ljust(32, "0")
    ),
    "erasure in another copy": lambda d: erasure(d, OTHER_COPY),
    "rules in another copy": lambda d: removal(d, OTHER_COPY),
    "expired": lambda d: put(d, None, "2001-01-01T00:00:00.000000Z"),
    "other content": forged,
    "write under another name": lambda d: relabelled(d, put),
    "erasure under another name": lambda d: relabelled(d, erasure),
}


@pytest.mark.parametrize("misused", MISUSED)
def test_misused_signatures_are_not_installed(
    follower: Driver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, misused: str
) -> None:
    leader = leader_of(follower, tmp_path)
    command = MISUSED[misused](leader)
    refused(leader.one(command))
    monkeypatch.setattr("storage.apply.signature_checks._check_nonce", lambda *_: None)
    monkeypatch.setattr("storage.apply.signature_checks.signers_of", lambda *_: ())
    committed(leader.one(command))
    # The check of revisions comes first, and refuses these two.
    first = {"expired": "the signatures expired", "other content": "is not of this write"}
    with pytest.raises(RulesViolated, match=first.get(misused, "lacks valid signatures")):
        install(leader, follower)


def test_a_release_for_another_copy_is_not_installed(follower: Driver, tmp_path: Path) -> None:
    leader = leader_of(follower, tmp_path)
    state_of(leader).row = replace(state_of(leader).row, copy_id=OTHER_COPY)
    committed(leader.one(release(leader, OTHER_COPY)))
    with refused_for("signatures", "copy"):
        install(leader, follower)


def test_a_request_with_the_nonce_of_a_transaction_is_not_installed(
    follower: Driver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The log would accept a part of the transaction while the request waits."""
    set_rules(follower, rule("put", 1, [ADA]))
    leader = leader_of(follower, tmp_path)
    (half,) = transfer(leader, 1).signed
    assert half is not None
    monkeypatch.setattr("storage.apply.approval_requests._nonce", lambda *_: half.signed.nonce)
    ask(leader, "any")
    with refused_for("nonce"):
        install(leader, follower)


def ask(driver: Driver, key: str) -> SignApproval:
    """Request a write, and return its approval."""
    wanted = driver.transact(driver.put("cars", key, {}))
    driver.one(RequestApprovalOnce(LEDGER, wanted, driver.now + DAY_US))
    request = driver.store.approval_request(LEDGER, wanted.tx)
    assert request is not None
    return SignApproval(LEDGER, wanted.tx, sign_statement(request.statement, ADA))


def test_rightful_signatures_are_installed(tmp_path: Path) -> None:
    follower = Driver(tmp_path / "follower")
    follower.create("cars")
    committed(follower.one(follower.transact(follower.put("cars", "b", {}))))
    since = committed(set_rules(follower, rule("put", 1, [ADA]))).seq
    before_upgrade = ask(follower, "earlier")
    follower.one(RequireVersion(LATEST_VERSION))
    leader = leader_of(follower, tmp_path)
    for command in (before_upgrade, ask(leader, "later"), transfer(leader, 2), put(leader, None)):
        committed(leader.one(command))
    ask(leader, "waiting")
    committed(set_rules(leader, keys=[ADA], since=since))
    committed(leader.one(erasure(leader, None)))
    committed(leader.one(release(leader, None)))
    install(leader, follower)


def test_requests_from_before_and_after_a_missed_upgrade_are_installed(tmp_path: Path) -> None:
    follower = Driver(tmp_path / "follower")
    follower.create("cars")
    follower.one(RequireVersion(MARKED_REQUEST_VERSION))
    committed(set_rules(follower, rule("put", 1, [ADA])))
    leader = leader_of(follower, tmp_path)
    committed(leader.one(ask(leader, "earlier")))
    ask(leader, "waiting")
    leader.one(RequireVersion(LATEST_VERSION))
    committed(leader.one(ask(leader, "later")))
    install(leader, follower)
