"""A ledger can be imported whatever was done with its tables: dropped, brought back, indexed, kept, held."""

from __future__ import annotations

from contextlib import nullcontext

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from stele.format.block import parse_header
from stele.format.erasure import erasure_information_bytes
from stele.format.hold import release_key, release_text
from stele.format.signed_write import Approvals
from stele.format.signing import sign_statement
from stele.rules.erasure import DAY_US
from stele.verify.approval_history import ApprovalHistory
from stele.verify.shape import Leaf
from storage import keys, limits
from storage.approval_requests import Wanted, decode_request
from storage.commands import (
    ChangeApprovals,
    Command,
    CorrectTime,
    CreateTable,
    DropLedger,
    DropTable,
    Erase,
    Import,
    ImportedBlock,
    Operation,
    PlaceHold,
    PlaceHoldById,
    ReleaseHold,
    RequestApprovalOnce,
    RequireVersion,
    SetApprovals,
    SetLedger,
    SetRetention,
    SignApproval,
    SignedRelease,
    Transact,
    UndropTable,
)
from storage.errors import InvariantBroken
from storage.outcomes import Committed, Refused
from storage.versions.command_versions import LATEST_VERSION
from tests.storage.apply.signing import rule, signers
from tests.storage.driver import forge_entry
from tests.storage.index.replica import LEDGER, TABLE, Replica

CHANGES = (
    "create",
    "drop",
    "undrop",
    "index",
    "no index",
    "keep",
    "hold",
    "hold first",
    "release",
    "guard",
    "write",
)


def change(replica: Replica, kind: str) -> Command:
    table, at, by = replica.state.tables[TABLE], replica.now, "tester"
    tx, salt = replica.random.randbytes(16), replica.random.randbytes(32)
    match kind:
        case "create":
            return CreateTable(LEDGER, TABLE, tx, at, by, salt)
        case "drop":
            return DropTable(LEDGER, TABLE, tx, at, by, salt)
        case "undrop":
            return UndropTable(LEDGER, TABLE, table.id, tx, at, by, salt)
        case "index":
            return replica.create_index("by_n", "n")
        case "no index":
            return replica.drop_index("by_n")
        case "keep":
            return SetRetention(LEDGER, TABLE, replica.random.randrange(3), None, tx, at, by, salt)
        case "hold":
            return PlaceHold(LEDGER, TABLE, "a", None, "lawsuit", (), 0, tx, at, by, salt)
        case "hold first":
            hold = None, "a", "lawsuit", (), 0
            return PlaceHoldById(LEDGER, TABLE, *hold, tx, at, by, salt, table_id=f"{TABLE}@1")
        case "release":
            return ReleaseHold(
                LEDGER, TABLE, table.entry.holds[0].id if table.entry.holds else 0, (), tx, at, by, salt
            )
        case "guard":
            rules = tuple(
                [rule("delete", 1, keys) for keys in [signers("alice")] if replica.random.random() < 0.5]
            )
            return SetApprovals(LEDGER, TABLE, rules, None, tx, at, by, salt)
    return replica.write(("a", {"n": replica.state.size}))


@settings(max_examples=60, deadline=None)
@given(st.lists(st.sampled_from(CHANGES), max_size=14))
def test_all_changes_of_tables_can_be_imported(kinds: list[str]) -> None:
    source = Replica()
    for kind in kinds:
        source.apply(change(source, kind))
    copy = Replica(source=source)
    assert isinstance(copy.imported, Committed), copy.imported
    for name, table in source.state.tables.items():
        found = copy.state.tables[name]
        assert found.definition == table.definition
        assert found.indexes.keys() == table.indexes.keys()
    assert copy.state.row.keep_days == source.state.row.keep_days


@pytest.mark.system
@settings(max_examples=200, deadline=None)
@given(st.lists(st.sampled_from(CHANGES), min_size=8, max_size=30))
def test_the_verifier_accepts_all_changes_of_tables(kinds: list[str]) -> None:
    source = Replica()
    for kind in kinds:
        source.apply(change(source, kind))
    history = ApprovalHistory(source.state.row.id.hex())
    for seq in range(source.state.size):
        block = source.exported(seq)
        for each in block.revisions:
            leaf = msgspec.json.decode(each.leaf, type=Leaf)
            history.append(leaf, seq, parse_header(block.header).at, each.payload)
    assert history.tables[TABLE].id == source.state.tables[TABLE].id


def test_a_revision_without_its_approvals_is_not_imported() -> None:
    """Somebody writes without a rule, and puts the rule into the journal before the write."""
    source = Replica()
    source.apply(change(source, "write"))
    copy = Replica(source=source)
    table = copy.state.tables[TABLE]
    forge_entry(table, approvals=Approvals(0, (rule("put", 1, signers("alice")),)))
    source.apply(change(source, "write"))
    (outcome,) = copy.apply(Import(LEDGER, (source.exported(source.state.size - 1),)))
    assert isinstance(outcome, Refused)
    assert outcome.reason == "import-refused"
    assert "approvals" in outcome.detail


def test_reserved_holds_are_imported_once_all_replicas_know_them() -> None:
    source = Replica()
    source.apply(RequireVersion(LATEST_VERSION))
    for number in range(limits.HOLDS_PER_TABLE_MAX + 1):
        tx, salt = source.random.randbytes(16), source.random.randbytes(32)
        hold = None, None, "lawsuit", (), 0, tx, source.now, f"tester{number}", salt
        assert isinstance(source.apply(PlaceHold(LEDGER, TABLE, *hold))[0], Committed)
    copy = Replica(source=source)
    assert isinstance(copy.imported, Refused)
    last = source.exported(source.state.size - 1)
    _, outcome = copy.apply(RequireVersion(LATEST_VERSION), Import(LEDGER, (last,)))
    assert isinstance(outcome, Committed), outcome
    assert copy.state.tables[TABLE].entry.holds == source.state.tables[TABLE].entry.holds


@pytest.mark.parametrize(
    ("kind", "is_signed"), [(ReleaseHold, True), (SignedRelease, True), (SignedRelease, False)]
)
def test_a_released_hold_is_imported_unless_its_signatures_are_wrong(
    kind: type[ReleaseHold], is_signed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nodes of version 4 check signatures, and do not record them."""
    source, (judge,) = Replica(), signers("judge")
    stamps = source.now, "tester", bytes(32)
    key = judge.verifier_key()
    source.apply(PlaceHold(LEDGER, TABLE, "a", None, "lawsuit", (key,), 1, bytes(16), *stamps))
    (hold,) = source.state.tables[TABLE].entry.holds
    text = release_text(source.state.row.id.hex(), source.state.tables[TABLE].id, hold.id)
    signed = release_key(key), judge.sign_bytes(text.encode() if is_signed else b"")
    if not is_signed:
        monkeypatch.setattr("storage.apply.catalogue.check_release", lambda *release: None)
        monkeypatch.setattr("storage.apply.catalogue.check_change", lambda *_: None)
    source.apply(kind(LEDGER, TABLE, hold.id, (signed,), b"r" * 16, *stamps))
    assert source.state.tables[TABLE].entry.holds == ()
    copy = Replica(source=source)
    assert isinstance(copy.imported, Committed) == is_signed, copy.imported
    assert (copy.state.tables[TABLE].entry.holds == ()) == is_signed


def test_what_requests_have_written_is_imported() -> None:
    """Their signatures count in the journal, although no request waits any more."""
    source, (alice,) = Replica(), signers("alice")
    rules = rule("put", 1, [alice]), rule("erase", 1, [alice])
    source.apply(SetApprovals(LEDGER, TABLE, rules, None, bytes(16), source.now, "tester", bytes(32)))
    requested: tuple[Wanted, ...] = (
        source.write(("a", {"n": 1})),
        Erase(LEDGER, TABLE, "a", None, "asked for", b"e" * 16, source.now, "tester"),
        ChangeApprovals(LEDGER, TABLE, rules[:1], None, b"c" * 16, source.now, "tester", bytes(32)),
    )
    for wanted in requested:
        source.apply(RequestApprovalOnce(LEDGER, wanted, source.now + DAY_US))
        row = source.disk.get(keys.approval_request(source.state.number, wanted.tx))
        signature = sign_statement(decode_request(row or b"").statement, alice)
        (made,) = source.apply(SignApproval(LEDGER, wanted.tx, signature))
        assert isinstance(made, Committed), made
    copy = Replica(source=source)
    assert isinstance(copy.imported, Committed), copy.imported
    assert copy.state.tables[TABLE].entry.approvals == source.state.tables[TABLE].entry.approvals


def test_a_copy_of_a_ledger_with_a_corrected_time_is_kept_as_long() -> None:
    source = Replica()
    source.apply(
        SetRetention(LEDGER, TABLE, 30, None, source.random.randbytes(16), source.now, "tester", bytes(32))
    )
    source.now += 10 * DAY_US
    source.apply(change(source, "write"))
    source.now -= 10 * DAY_US
    source.apply(CorrectTime(LEDGER, source.random.randbytes(16), "tester", "the clock was ten days ahead"))
    copy = Replica(source=source)
    assert copy.state.row.keep_days == source.state.row.keep_days == 40


@pytest.mark.parametrize("deleted", ["never", "before", "in the same entry"])
def test_an_import_cannot_take_the_id_of_another_ledger(deleted: str) -> None:
    replica = Replica()
    replica.apply(RequireVersion(LATEST_VERSION))
    genesis = replica.exported(0)
    renamed = replace(genesis, header=genesis.header.replace(f'"{LEDGER}"'.encode(), b'"sandbox"'))
    deletion = (SetLedger(LEDGER, deletion_protection=False), DropLedger(LEDGER))
    if deleted == "before":
        replica.apply(*deletion)
    *_, outcome = replica.apply(
        *(deletion if deleted == "in the same entry" else ()), Import("sandbox", (renamed,))
    )
    assert (LEDGER in replica.machine.ledgers) == (deleted == "never")
    assert isinstance(outcome, Refused)
    assert "had the id" in outcome.detail


def test_an_imported_unique_index_holds_from_the_first_write_on() -> None:
    source = Replica()
    source.apply(source.create_index("u", "n", unique=True), source.write(("a", {"n": 1})))
    copy = Replica(seed=2, source=source)
    copy.apply(RequireVersion(LATEST_VERSION), Import(LEDGER, (), finish=True))
    copy.restart()
    outcomes = copy.apply(copy.write(("b", {"n": 1})), copy.build("u"), copy.write(("b", {"n": 1})))
    assert [each.reason for each in outcomes if isinstance(each, Refused)] == [
        "overloaded",
        "unique-violation",
    ]
    assert isinstance(copy.apply(copy.write(("b", {"n": 2})))[0], Committed)


def blocks_with_an_erasure(*, is_honest: bool) -> tuple[ImportedBlock, ...]:
    """A journal that erases one of two documents. A dishonest one lacks the contents of both."""
    source = Replica()
    source.apply(source.write(("a", {"n": 1}), ("b", {"n": 2})))
    source.apply(Erase(LEDGER, TABLE, "a", None, "asked for", b"e" * 16, source.now, "tester"))
    blocks = [source.exported(seq) for seq in range(source.state.size)]
    erased, kept = blocks[-2].revisions
    if not is_honest:
        withheld = replace(kept, salt=b"", payload=b"", erased_by=erased.erased_by)
        blocks[-2] = replace(blocks[-2], revisions=(erased, withheld))
    return tuple(blocks)


@pytest.mark.parametrize("is_honest", [True, False])
@pytest.mark.parametrize("old_blocks", [0, -2, -1, None])
def test_an_import_ends_only_if_erasures_account_for_all_missing_contents(
    is_honest: bool, old_blocks: int | None
) -> None:
    """Also if its first `old_blocks` came while a member claimed an old version."""
    blocks = blocks_with_an_erasure(is_honest=is_honest)
    copy = Replica(seed=2, source=Replica())
    copy.apply(Import(LEDGER, blocks[:old_blocks]), RequireVersion(LATEST_VERSION))
    (outcome,) = copy.apply(Import(LEDGER, blocks, finish=True))
    assert isinstance(outcome, Committed) == is_honest
    assert copy.state.size == len(blocks)


@pytest.mark.parametrize("is_honest", [True, False])
def test_a_node_stops_rather_than_finish_an_import_as_old_versions_do(is_honest: bool) -> None:
    copy = Replica(seed=2, source=Replica())
    with nullcontext() if is_honest else pytest.raises(InvariantBroken, match="1 revisions lack contents"):
        copy.apply(Import(LEDGER, blocks_with_an_erasure(is_honest=is_honest), finish=True))
        assert not copy.state.row.importing


def test_no_erasure_of_a_document_on_hold_is_imported(monkeypatch: pytest.MonkeyPatch) -> None:
    source = Replica()
    source.apply(source.write(("a", {"n": 1})))
    source.apply(
        PlaceHold(LEDGER, TABLE, "a", None, "a case", (), 0, b"h" * 16, source.now, "tester", bytes(32))
    )
    monkeypatch.setattr("storage.apply.erasure.contents_kept", lambda *_: None)
    source.apply(Erase(LEDGER, TABLE, "a", None, "asked for", b"e" * 16, source.now, "tester"))
    copy = Replica(seed=2, source=Replica())
    blocks = tuple([source.exported(seq) for seq in range(source.state.size)])
    _, outcome = copy.apply(RequireVersion(LATEST_VERSION), Import(LEDGER, blocks))
    assert isinstance(outcome, Refused)
    assert "on hold" in outcome.detail


@pytest.mark.parametrize("name", ["1", "2", "2024", "cars"])
def test_an_imported_erasure_names_the_id_of_its_table(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """A name that is a number must not be taken for that of a table."""
    source = Replica()
    source.apply(CreateTable(LEDGER, name, b"c" * 16, source.now, "tester", bytes(32)))
    written = Operation("put", name, "a", b"{}", bytes(32))
    source.apply(Transact(LEDGER, b"w" * 16, source.now, "tester", (written,)))
    monkeypatch.setattr(
        "storage.apply.erasure.erasure_information_bytes",
        lambda by, erasure, *rest: erasure_information_bytes(by, replace(erasure, table=name), *rest),
    )
    source.apply(Erase(LEDGER, name, "a", None, "asked for", b"e" * 16, source.now, "tester"))
    blocks = tuple([source.exported(seq) for seq in range(source.state.size)])
    (outcome,) = Replica(seed=2, source=Replica()).apply(Import(LEDGER, blocks))
    assert isinstance(outcome, Refused)
    assert "not the id of a table" in outcome.detail


def test_no_imported_block_replaces_a_table_with_a_hold() -> None:
    source = Replica()
    for kind in ("drop", "hold"):
        source.apply(change(source, kind))
    copy = Replica(source=source)
    forge_entry(source.state.tables[TABLE], holds=())
    source.apply(change(source, "create"))
    created = source.exported(source.state.size - 1)
    _, outcome = copy.apply(RequireVersion(LATEST_VERSION), Import(LEDGER, (created,)))
    assert isinstance(outcome, Refused)
    assert "not a valid change" in outcome.detail
