"""Commands that the state machine refuses are repeated as it says, and then take effect once."""

import json
from contextlib import closing

import pytest
from msgspec.structs import astuple, replace

from stele.format.signing import sign_statement
from stele.rules.declaration import Declaration, Field, Reference
from storage import commands, limits
from storage.commands import Condition, Erase, Import, SignApproval
from storage.versions.command_versions import LATEST_VERSION
from tests.advice.following import advised
from tests.storage.apply.signing import rule, set_rules, signed_operation, signers
from tests.storage.apply.test_approval_requests import ask_to_put, sign
from tests.storage.conftest import driver
from tests.storage.driver import LEDGER, Driver, committed, refused
from tests.storage.index.replica import Replica
from tests.storage.index.test_provable import Books

__all__ = ["driver"]

(ADA,) = signers("ada")


def blocks_of(replica):
    return tuple(replica.exported(seq) for seq in range(replica.state.size))


def exported(driver):
    reader = Replica()
    reader.disk, reader.machine = driver.store.engine, driver.store.machine
    return blocks_of(reader)


def numbers(blocks):
    """The member n of every revision of the table cars, in order. None stands for erased content."""
    revisions = [each for block in blocks for each in block.revisions if b'"cars@' in each.leaf]
    return [json.loads(each.payload)["n"] if each.payload else None for each in revisions]


def newest_seq(driver):
    return driver.store.view(LEDGER).seq


def put(driver, key, n, **options):
    return driver.transact(driver.put("cars", key, {"n": n}), **options)


def conditional_put(driver, key):
    return put(driver, key, 1, conditions=[Condition("cars", key, None, None, "present")])


def signed_put(driver, key, version=1, expires=None):
    plain = put(driver, key, 1)
    return replace(plain, signed=(signed_operation(driver, *plain.operations, [ADA], version, expires),))


def increment(driver, key):
    update = replace(driver.put("cars", key, {"add": [[["n"], 1]]}), op="update")
    return commands.Updating(*astuple(driver.transact(update)))


def erasure(driver, key):
    origin = driver.random_bytes(16), driver.tick(), "tester"
    return Erase(LEDGER, "cars", key, None, "asked", *origin, ignores_deletions=True)


@pytest.mark.parametrize(
    ("command", "limit", "room_for_one", "expected"),
    [
        (conditional_put, "CONDITIONS_PER_ENTRY_MAX", 1, [0, 0, 1, 1]),
        (signed_put, "SIGNATURES_PER_ENTRY_MAX", 1, [0, 0, 1, 1]),
        (increment, "UPDATED_PER_ENTRY_SIZE_BYTES_MAX", 10, [0, 0, 1, 1]),
        (erasure, "ERASURE_WALK_ROWS_MAX", 2 * limits.ERASURE_ROWS_EACH - 1, [None, None]),
    ],
)
def test_a_command_of_a_full_entry_is_repeated(driver, monkeypatch, command, limit, room_for_one, expected):
    driver.apply(put(driver, "a", 0), put(driver, "b", 0))
    monkeypatch.setattr(limits, limit, room_for_one)
    first, second = driver.apply(command(driver, "a"), command(driver, "b"))
    advised("(repeat this one)", refused(second).detail)
    assert committed(driver.one(command(driver, "b"))).seq == committed(first).seq + 1
    assert numbers(exported(driver)) == expected


def test_an_approval_in_a_full_entry_is_repeated(driver, monkeypatch):
    committed(set_rules(driver, rule("put", 1, [ADA])))
    approvals = [
        SignApproval(LEDGER, tx, sign_statement(driver.store.approval_request(LEDGER, tx).statement, ADA))
        for tx in (ask_to_put(driver, 1, "a"), ask_to_put(driver, 2, "b"))
    ]
    monkeypatch.setattr(limits, "SIGNATURES_PER_ENTRY_MAX", 2)
    advised("(repeat this one)", refused(driver.apply(*approvals)[1]).detail)
    committed(driver.one(approvals[1]))
    assert numbers(exported(driver)) == [1, 2]


@pytest.mark.parametrize("cause", ["not a block", "not ready", "range of index", "keys with prefix"])
def test_a_transaction_reads_again(driver, monkeypatch, cause):
    for limit in ("INDEX_CONDITION_CHANGES_MAX", "CONDITION_CHANGES_MAX", "CONDITION_SCAN_ROWS_MAX"):
        monkeypatch.setattr(limits, limit, 2)
    driver.apply(driver.create_index("cars", "by_n", "n"), *[put(driver, f"a{n}", 0) for n in range(5)])
    read_seq = newest_seq(driver)
    driver.apply(*[put(driver, "b", 1) for _ in range(5)])
    first = second = Condition("cars", None, "a", None, "unchanged")
    by_index = replace(first, prefix=None, index="by_n", low=b"\xfe", high=b"\xff")
    match cause:
        case "not a block":
            read_seq += 100
        case "not ready":
            first = by_index
            committed(driver.one(driver.drop_index("cars", "by_n")))
        case "range of index":
            first = second = by_index
    outcome = driver.one(put(driver, "c", 2, conditions=[first], read_seq=read_seq))
    advised(f"{cause}.*(read again)", refused(outcome).detail)
    committed(driver.one(put(driver, "c", 2, conditions=[second], read_seq=newest_seq(driver))))
    assert numbers(exported(driver)) == [0] * 5 + [1] * 5 + [2]


@pytest.mark.parametrize(("changed", "cause"), [("cars", "table 'cars'"), ("people", "referenced table")])
def test_a_declaration_is_tried_again(driver, changed, cause):
    wanted = Declaration((Field("STRING", "owner"),), references=(Reference("r", (("owner",),), "people"),))
    late = driver.declare("cars", wanted, checked_seq=newest_seq(driver))
    other = committed(driver.one(driver.transact(driver.put(changed, "a", {}))))
    advised(f"{cause}.*(try again)", refused(driver.one(late)).detail)
    assert committed(driver.one(driver.declare("cars", wanted, checked_seq=other.seq))).seq == other.seq + 1
    assert driver.store.declaration(LEDGER, "cars") == wanted


def test_an_import_with_too_many_signatures_is_repeated(driver, monkeypatch, tmp_path):
    driver.apply(*[signed_put(driver, key, 0) for key in "abc"])
    blocks, copy = exported(driver), Driver(tmp_path / "copy")
    monkeypatch.setattr(limits, "SIGNATURES_PER_ENTRY_MAX", 2)
    command = Import(LEDGER, blocks, finish=True)
    with closing(copy.store):
        advised("(repeat it)", refused(copy.one(command)).detail)
        committed(copy.one(command))
        assert exported(copy) == blocks


def test_an_import_is_finished_when_its_provable_index_is_ready():
    source = Books()
    source.apply(source.provable(), source.post("a"))
    source.apply(source.seal())
    copy, finish = Books(2, source), Import(LEDGER, (), finish=True)
    advised("(repeat this when)", refused(*copy.apply(finish)).detail)
    copy.apply(copy.build("p"))
    assert [each.state for each in copy.view().indexes("cars")] == ["ready"]
    committed(*copy.apply(finish))
    assert blocks_of(copy) == blocks_of(source)


def test_a_write_is_repeated_when_its_unique_index_is_ready():
    source = Replica()
    source.apply(source.create_index("u", "n", unique=True), source.write(("a", {"n": 1})))
    copy = Replica(2, source)
    copy.apply(commands.RequireVersion(LATEST_VERSION), Import(LEDGER, (), finish=True))
    advised("(repeat this when)", refused(*copy.apply(copy.write(("b", {"n": 2})))).detail)
    copy.apply(copy.build("u"))
    assert [each.state for each in copy.view().indexes("cars")] == ["ready"]
    committed(*copy.apply(copy.write(("b", {"n": 2}))))
    assert numbers(blocks_of(copy)) == [1, 2]


def test_a_write_with_an_expired_signature_is_signed_again(driver):
    outcome = driver.one(signed_put(driver, "a", 0, "2020-01-01T00:00:00.000000Z"))
    advised("expired.*(sign again)", refused(outcome).detail)
    committed(driver.one(signed_put(driver, "a", 0)))
    assert numbers(exported(driver)) == [1]


@pytest.mark.parametrize(
    ("cause", "event", "expected"),
    [
        ("has changed", lambda driver: signed_put(driver, "a"), [0, 1, 2]),
        ("were erased", lambda driver: erasure(driver, "a"), [None, 2]),
        ("was recovered", lambda _: commands.SeparateCopies(b"n" * 16), [0, 2]),
    ],
)
def test_approvals_are_asked_for_again(driver, cause, event, expected):
    committed(driver.one(put(driver, "a", 0)))
    committed(set_rules(driver, rule("put", 1, [ADA])))
    request = ask_to_put(driver)
    driver.one(event(driver))
    refused(sign(driver, request, ADA))
    advised(f"{cause}.*(ask for approvals again)", driver.store.transaction(LEDGER, request).detail)
    committed(sign(driver, ask_to_put(driver), ADA))
    refused(sign(driver, request, ADA))
    assert numbers(exported(driver)) == expected
