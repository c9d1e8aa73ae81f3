"""No journal that somebody imports stops the replicas, at once or later: what one cannot apply, none can."""

from __future__ import annotations

from hashlib import sha256

import msgspec
import pytest

from stele.format.block import genesis_header_bytes, header_bytes, parse_header
from stele.format.erasure import Erasure, erasure_information_bytes
from stele.format.merkle import EMPTY_ROOT
from stele.rules.erasure import DAY_US
from storage.commands import (
    CorrectTime,
    CreateLedger,
    DropLedger,
    Erase,
    Import,
    ImportedBlock,
    ImportedRevision,
    Seal,
    SetApprovals,
    SetLedger,
    SetRetention,
)
from storage.errors import InvariantBroken
from storage.journal.blocks import decode_leaf
from storage.limits import IMPORTED_TIME_US_MAX
from storage.outcomes import Committed, Refused
from tests.storage.apply.signing import rule, signers
from tests.storage.index.replica import LEDGER, TABLE, Replica


@pytest.mark.parametrize(
    ("at_us", "information"),
    [
        (-1, b"{}"),
        (IMPORTED_TIME_US_MAX + 1, b"{}"),
        (0, b"[]"),
        (0, b'{"idempotency_key":1}'),
        (0, b'{"x":' + b"[" * 5_000 + b"]" * 5_000 + b"}"),
    ],
    ids=["before 1970", "in the year 8941", "no object", "no key", "nested"],
)
def test_blocks_have_times_and_information_that_later_ones_can_rely_on(
    at_us: int, information: bytes
) -> None:
    header = genesis_header_bytes(
        ledger=bytes(16),
        name="other",
        at_us=at_us,
        tx=bytes(16),
        information_hash=sha256(information).digest(),
    )
    (outcome,) = Replica().apply(Import("other", (ImportedBlock(header, information),)))
    assert isinstance(outcome, Refused)
    assert outcome.reason == "import-refused"


def test_contents_that_expired_elsewhere_are_no_reason_to_doubt_the_leader_s_clock() -> None:
    source = Replica()
    stamps = [(source.random.randbytes(16), 0, "tester", bytes(32)) for _ in range(2)]
    guard = rule("erase", 1, signers("alice"))
    source.apply(
        source.write(("a", {})),
        SetRetention(LEDGER, TABLE, 0, 1, *stamps[0]),
        SetApprovals(LEDGER, TABLE, (guard,), None, *stamps[1]),
    )
    copy = Replica(source=source)
    source.now += 9_000 * DAY_US
    (erased,) = source.apply(
        Erase(LEDGER, TABLE, "a", None, "expired", source.random.randbytes(16), 0, "tester")
    )
    assert isinstance(erased, Committed)

    def check(at_us: int) -> None:
        if at_us > copy.now:
            raise InvariantBroken("the time is yet to come")

    copy.machine.check_time = check
    (outcome,) = copy.apply(Import(LEDGER, (source.exported(erased.seq),)))
    assert isinstance(outcome, Committed)


def test_an_erasure_that_names_all_versions_there_could_be_takes_no_memory() -> None:
    source = Replica()
    source.apply(source.write(("a", {})))
    copy = Replica(source=source)
    erasure = Erasure("a", "x", copy.state.tables[TABLE].id, ((0, 2**50),))
    information = erasure_information_bytes("mallory", erasure)
    header = header_bytes(
        ledger=copy.state.row.id,
        seq=copy.state.size,
        prev=copy.state.head,
        at_us=copy.state.last_at + 1,
        tx=bytes(16),
        information_hash=sha256(information).digest(),
        revision_count=0,
        revision_root=EMPTY_ROOT,
        kind="erasure",
    )
    (outcome,) = copy.apply(Import(LEDGER, (ImportedBlock(header, information),)))
    assert isinstance(outcome, Refused)
    assert "more than" in outcome.detail


@pytest.mark.parametrize("is_created_again", [False, True])
def test_a_deleted_ledger_cannot_be_imported_right_after_it(is_created_again: bool) -> None:
    """The cluster may have signed checkpoints of it, which the import could contradict."""
    replica = Replica()
    again = Import(LEDGER, (replica.exported(0),))
    drop, create = DropLedger(LEDGER), CreateLedger(LEDGER, bytes(16), bytes(16), 0, "tester", False)
    others = (create, drop) if is_created_again else ()
    outcomes = replica.apply(SetLedger(LEDGER, deletion_protection=False), drop, *others, again)
    outcomes += replica.apply(again)
    for outcome in (outcomes[-2], outcomes[-1]):
        assert isinstance(outcome, Refused)
        assert "was deleted from this cluster" in outcome.detail


def test_an_erased_revision_has_no_content() -> None:
    """It would count as stored, and never be erased."""
    source = Replica()
    copy = Replica(source=source)
    written, _ = source.apply(
        source.write(("a", {})),
        Erase(LEDGER, TABLE, "a", None, "x", source.random.randbytes(16), 0, "tester"),
    )
    assert isinstance(written, Committed)
    block = source.exported(written.seq)
    (revision,) = block.revisions
    forged = msgspec.structs.replace(revision, payload=b"{}")
    outcomes = copy.apply(
        Import(LEDGER, (msgspec.structs.replace(block, revisions=(forged,)),)), Import(LEDGER, (block,))
    )
    assert [isinstance(each, Committed) for each in outcomes] == [False, True]


def test_a_ledger_that_was_corrected_by_thousands_of_years_can_be_asked_to_go() -> None:
    source = Replica()
    now = source.now
    source.apply(SetRetention(LEDGER, TABLE, 1, None, source.random.randbytes(16), now, "tester", bytes(32)))
    for _ in range(2):
        source.now = IMPORTED_TIME_US_MAX - 10_000
        source.apply(source.write(("a", {})))
        source.now = now = now + DAY_US
        source.apply(CorrectTime(LEDGER, source.random.randbytes(16), "mallory", "x"))
    copy = Replica(source=source)
    *_, outcome = copy.apply(SetLedger(LEDGER, deletion_protection=False), DropLedger(LEDGER))
    assert isinstance(outcome, Refused)
    assert outcome.reason == "retained"


def test_a_seal_names_the_corrections_of_its_journal() -> None:
    """Readers learn from them when earlier blocks were committed."""
    source = Replica()
    source.now += DAY_US
    source.apply(source.write(("a", {})))
    source.now -= DAY_US
    source.apply(CorrectTime(LEDGER, source.random.randbytes(16), "tester", "the clock was a day ahead"))
    copy = Replica(source=source)
    (sealed,) = source.apply(
        Seal(LEDGER, source.state.row.id, source.random.randbytes(16), 0, "stele", 0, bytes(32))
    )
    assert isinstance(sealed, Committed)
    block = source.exported(sealed.seq)
    start, _, rest = block.header.partition(b'"corrections":')
    forged = msgspec.structs.replace(block, header=start + rest.partition(b"]],")[2])
    outcomes = copy.apply(Import(LEDGER, (forged,)), Import(LEDGER, (block,)))
    assert [isinstance(each, Committed) for each in outcomes] == [False, True]


def _forged(source: Replica, seq: int, leaf: bytes, tx: str) -> ImportedBlock:
    """Block `seq` with one erased revision, which has this leaf, and with this transaction id."""
    block = source.exported(seq)
    header = msgspec.structs.replace(
        parse_header(block.header), tx=tx, revision_root=sha256(b"\0" + leaf).hexdigest()
    )
    revisions = (ImportedRevision(leaf, b"", b"", seq + 1),)
    return ImportedBlock(msgspec.json.encode(header, order="sorted"), block.information, revisions)


@pytest.mark.parametrize("change", ["id", "commitment"])
def test_what_a_block_stores_gives_back_what_was_hashed(change: str) -> None:
    """Ids and commitments are stored as bytes. Hex digits in another form would not come back from them."""
    source = Replica()
    copy = Replica(source=source)
    (written,) = source.apply(source.write(("a", {})))
    assert isinstance(written, Committed)
    (revision,) = source.exported(written.seq).revisions
    digits = decode_leaf(revision.leaf).commitment
    leaf, tx = revision.leaf, written.tx.hex()
    if change == "id":
        tx += "\n"
    else:
        leaf = leaf.replace(digits.encode(), digits.upper().encode())
    (outcome,) = copy.apply(Import(LEDGER, (_forged(source, written.seq, leaf, tx),)))
    assert isinstance(outcome, Refused)
    (outcome,) = copy.apply(Import(LEDGER, (_forged(source, written.seq, revision.leaf, written.tx.hex()),)))
    assert isinstance(outcome, Committed)


@pytest.mark.parametrize("earlier", [0, 2])
def test_no_block_has_the_transaction_id_of_an_earlier_one(earlier: int) -> None:
    source, other = Replica(), Replica(seed=2)
    source.apply(source.write(("a", {})), source.write(("b", {})))
    blocks = [source.exported(seq) for seq in range(source.state.size)]
    tx = parse_header(blocks[earlier].header).tx
    header = msgspec.structs.replace(parse_header(blocks[3].header), tx=tx)
    forged = msgspec.structs.replace(blocks[3], header=msgspec.json.encode(header, order="sorted"))
    other.apply(SetLedger(LEDGER, deletion_protection=False), DropLedger(LEDGER))
    outcomes = other.apply(Import(LEDGER, (*blocks[:3], forged)), Import(LEDGER, tuple(blocks)))
    assert [isinstance(each, Committed) for each in outcomes] == [False, True]


@pytest.mark.parametrize("change", [{"payload": b'{"n":2}'}, {"salt": bytes(32)}], ids=["payload", "salt"])
def test_a_revision_has_the_content_that_its_leaf_commits_to(change):
    source = Replica()
    copy = Replica(source=source)
    (written,) = source.apply(source.write(("a", {"n": 1})))
    block = source.exported(written.seq)
    revisions = (msgspec.structs.replace(block.revisions[0], **change),)
    forged = msgspec.structs.replace(block, revisions=revisions)
    outcomes = copy.apply(Import(LEDGER, (forged,)), Import(LEDGER, (block,)))
    assert [isinstance(each, Committed) for each in outcomes] == [False, True]


def test_an_erasure_without_its_approvals_is_invalid_and_not_to_be_retried():
    source, guard = Replica(), rule("erase", 1, signers("alice"))
    approvals = SetApprovals(
        LEDGER, TABLE, (guard,), None, source.random.randbytes(16), 0, "tester", bytes(32)
    )
    source.apply(source.write(("a", {})), approvals)
    copy = Replica(source=source)
    information = erasure_information_bytes(
        "mallory", Erasure("a", "x", copy.state.tables[TABLE].id, ((0, 0),))
    )
    header = header_bytes(
        ledger=copy.state.row.id,
        seq=copy.state.size,
        prev=copy.state.head,
        at_us=copy.state.last_at + 1,
        tx=bytes(16),
        information_hash=sha256(information).digest(),
        revision_count=0,
        revision_root=EMPTY_ROOT,
        kind="erasure",
    )
    (outcome,) = copy.apply(Import(LEDGER, (ImportedBlock(header, information),)))
    assert outcome.reason == "import-refused"
