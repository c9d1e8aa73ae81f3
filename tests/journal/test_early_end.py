"""An import ends at any block, and repeats the later erasures of its contents."""

import re
import shutil
import time
from contextlib import closing, contextmanager
from functools import partial
from itertools import count

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.upkeep.attachment_cleanup import AttachmentCleanup
from node.upkeep.clocks import Clocks
from stele.client import (
    BlockingClient,
    BlockingLedger,
    Conflict,
    Gone,
    InProcessMemory,
    NotFound,
    TrustPolicy,
)
from stele.common.errors import InputError
from stele.common.observer import LOGGING, Observer
from stele.format.note import SigningKey
from stele.format.signed_write import ApprovalRule
from stele.journal import Until, VerifiedExport, export_journal, import_export, importing, verify_journal
from stele.journal.early_end import EarlyEnd
from storage.check import fsck
from storage.erasure.retention import DAY_US
from storage.store import Store
from tests.journal import test_moving
from tests.journal.test_moving import Killed, key_of
from tests.node.plain_holds import place_plain_holds
from tests.node.served import ServedNode
from tests.releases import python, tree_of
from tests.storage.snapshot import install_in_place
from tests.waiting import eventually

pytestmark = pytest.mark.system

nodes, pair = test_moving.nodes, test_moving.pair
KEY = SigningKey("judge", Ed25519PrivateKey.from_private_bytes(bytes(32)))
RULE = ApprovalRule("erase", 1, (KEY.verifier_key(),))


@pytest.fixture
def exported(tmp_path):
    numbers = count()

    def export(ledger):
        path = tmp_path / f"export-{next(numbers)}.ndjson"
        export_journal(ledger, path)
        return VerifiedExport(path, TrustPolicy(ledger.verifier_key()))

    return export


@contextmanager
def cluster(folder):
    """A new cluster. At the end, its store must pass fsck, and as a snapshot for its own first state."""
    folder.mkdir()
    with ServedNode(folder) as first:
        first.until_idle()
    shutil.copytree(first.config.data_dir, folder / "follower")
    with (
        ServedNode(folder, {"http_port": first.port, "raft_port": first.config.raft_port}) as node,
        BlockingClient(node.url, trust=TrustPolicy(key_of(node)), memory=InProcessMemory()) as client,
    ):
        yield client
    assert fsck.check(node.config.data_dir).findings == []
    with closing(Store.open(folder / "follower")) as follower:
        install_in_place(node.config.data_dir, follower)


def erasures(ledger):
    return [each["info"]["erasure"] for each in ledger.blocks() if "erasure" in each["info"]]


def two_erasures(ledger):
    ledger.put("t", "a", {"n": 0})
    end = ledger.put("t", "good", {"n": 1})
    ledger.put("t", "a", {"n": 2})
    ledger.put("t", "good", {"n": "mistake"})
    ledger.put("t", "b", {})
    ledger.erase("t", "b", "all", reason="b asked")
    ledger.erase("t", "a", "all", reason="a asked: ü")
    return end


def mixed(ledger):
    """Returns a block before all erasures."""
    ledger.query("CREATE TABLE p (account STRING, amount DECIMAL(38, 2))")
    ledger.query("CREATE PROVABLE INDEX by_account ON p (account) SUM (amount)")
    for key in "ab":
        ledger.with_context({"who": key}).put("p", key, {"account": "x", "amount": "1.50"})
    ledger.attach("t", "a", b"file", name="f", data={})
    ledger.create_table("old")
    ledger.put("old", "a", {})
    former = ledger.retention("old").table_id
    ledger.drop_table("old")
    dropped = ledger.place_hold("old", reason="dropped")
    hold = ledger.place_hold("p", reason="court", release_keys=[KEY.verifier_key()], release_quorum=1)
    ledger.release_hold("old", dropped.id)
    ledger.create_table("old")
    replaced = ledger.place_hold(former, reason="replaced")
    ledger.delete("p", "a")
    ledger.release_hold("p", hold.id, [ledger.sign_release("p", hold, KEY)])
    ledger.release_hold(former, replaced.id)
    for table in ("p", "t", former):
        ledger.erase(table, "a", "all", reason="asked")
    eventually(lambda: len(erasures(ledger)) == 7)
    return hold.id


@pytest.mark.parametrize("by_time", [False, True])
def test_an_erasure_keeps_its_reason_and_loses_later_versions(pair, exported, by_time):
    end = two_erasures(pair.old)
    until = Until(at=pair.old.block(end.seq)["header"]["at"]) if by_time else Until(end.seq)
    export = exported(pair.old)
    for _ in range(2):
        done = import_export(pair.target, export, until)
        assert (done.proved, done.later_erasures) == (True, 1)
    assert erasures(pair.new) == [{**erasures(pair.old)[1], "versions": [[0, 0]]}]
    assert pair.new.get("t", "good").data == {"n": 1}
    with pytest.raises(Gone):
        pair.new.get("t", "a")
    pair.new.put("t", "a", {"n": "new"})
    plan = pair.new.plan_repeat([pair.old.erasure_list().proof], trust=TrustPolicy(key_of(pair.nodes[0])))
    assert not pair.new.erase_subject(plan, wait_s=None).kept
    assert pair.new.get("t", "a").data == {"n": "new"}
    assert verify_journal(pair.new).erased == 1


def test_all_features_together(pair, exported, tmp_path):
    end_seq = mixed(pair.old)
    assert import_export(pair.target, exported(pair.old), Until(end_seq)).later_erasures == 7
    rows = pair.new.query("SELECT COUNT(*) AS n FROM p WHERE account = 'x'", complete=True)
    assert (rows, rows.erased) == ([{"n": 1}], 1)
    again = exported(pair.new)
    program = "import sys; from stele.cli.main import run; sys.exit(run(sys.argv[1:]))"
    python(
        tree_of("4deb6e8f"),
        "-c",
        program,
        "verify",
        "--file",
        again.path,
        "--verifier-key",
        pair.new.verifier_key(),
    )
    with cluster(tmp_path / "third") as third:
        assert import_export(third, again).proved
        assert erasures(third.ledger(pair.name)) == erasures(pair.new)


@pytest.mark.slow
def test_every_block_is_an_end(pair, exported, tmp_path):
    mixed(pair.old)
    export = exported(pair.old)
    for seq in range(export.report.size):
        with cluster(tmp_path / str(seq)) as target:
            assert import_export(target, export, Until(seq)).proved
            assert verify_journal(target.ledger(pair.name)).withheld == 0


def test_a_released_hold_protects_the_other_documents_again(pair, exported):
    for key in ("a1", "a2"):
        pair.old.put("t", key, {})
    hold = pair.old.place_hold(
        "t", prefix="a", reason="court", release_keys=[KEY.verifier_key()], release_quorum=1
    )
    other = pair.old.place_hold("t", key="z", reason="other", future=True)
    note = pair.old.sign_release("t", hold, KEY)
    later = pair.old.place_hold("t", key="y", reason="later", future=True)
    pair.old.release_hold("t", other.id)
    pair.old.release_hold("t", hold.id, [note])
    pair.old.erase("t", "a1", "all", reason="asked")
    warnings = []
    import_export(pair.target, exported(pair.old), Until(other.id), observer=Observer(warn=warnings.append))
    kept, again = pair.new.retention("t").holds
    assert (kept.id, again.prefix, again.reason, again.release_quorum) == (other.id, "a", "court", 1)
    assert re.findall(r"hold (\d+)", " ".join(warnings)) == [str(each.id) for each in (later, hold, again)]
    assert b"court" not in pair.new.receipt("t", "a2")
    with pytest.raises(Conflict, match="hold"):
        pair.new.erase("t", "a2", "all", reason="asked")
    pair.new.release_hold("t", again.id, [pair.new.sign_release("t", again, KEY)])
    assert "place it again" in warnings[0]
    pair.new.place_hold("t", key=later.key, reason=later.reason, future=True)
    pair.new.put("t", "y", {})
    with pytest.raises(Conflict, match="hold"):
        pair.new.erase("t", "y", "all", reason="asked")


@pytest.mark.parametrize(("quorum", "step"), [(0, 0), (1, 1), (1, 2)])
def test_a_plain_hold_that_was_concealed_and_released(pair, exported, monkeypatch, quorum, step):
    place_plain_holds(monkeypatch)
    pair.old.put("t", "a", {})
    plain = pair.old.place_hold(
        "t", reason="court", release_keys=[KEY.verifier_key()] * quorum, release_quorum=quorum
    )
    (hold,) = pair.old.conceal_holds("t")
    pair.old.release_hold("t", hold.id, [pair.old.sign_release("t", hold, KEY) for _ in range(quorum)])
    pair.old.erase("t", "a", "all", reason="asked")
    export = exported(pair.old)
    if quorum:
        with pytest.raises(Conflict, match=rf"--until-seq {plain.id - 1} .* --until-seq {hold.id}\b"):
            import_export(pair.target, export, Until(plain.id))
    import_export(pair.target, export, Until(hold.id - 1 + step))
    assert [(each.reason, each.release_quorum) for each in pair.new.retention("t").holds] == [
        ("court", quorum)
    ]
    assert verify_journal(pair.new).unsigned_releases == 0


def test_a_context_that_was_erased_after_the_release_of_its_document(pair, exported):
    written = pair.old.with_context({"who": "ada"}).put("t", "a", {"n": 1})
    hold = pair.old.place_hold("t", key="a", reason="court")
    pair.old.release_hold("t", hold.id)
    pair.old.erase("_stele_contexts", written.tx, "all", reason="asked")
    assert import_export(pair.target, exported(pair.old), Until(hold.id)).later_erasures == 1
    assert [each.key for each in pair.new.retention("t").holds] == ["a"]


@pytest.mark.parametrize("versions", ["all", [0]], ids=["file-erased", "file-kept"])
def test_an_upload_that_was_unfinished_ends_with_its_document(pair, exported, versions):
    pair.old.put("t", "a", {})
    pair.old.attach("t", "a", b"file", name="f")
    end_seq = pair.old.get("t", "a").seq - 1
    pair.old.erase("t", "a", versions, reason="asked")
    eventually(lambda: len(erasures(pair.old)) == (4 if versions == "all" else 1))
    export = exported(pair.old)
    for _ in range(2):
        assert import_export(pair.target, export, Until(end_seq)).proved
        eventually(lambda: sorted(each["key"][0] for each in erasures(pair.new)) == ["a", "c", "u"])


def test_contents_that_expired_later_need_no_approval(pair, exported, tmp_path, monkeypatch):
    with cluster(tmp_path / "source") as source:
        with monkeypatch.context() as patch:
            patch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 - 6 * DAY_US)
            source.create_ledger("expired")
            old = source.ledger("expired")
            old.create_table("t")
            old.set_retention("t", keep_days=5, erase_after_days=5)
            old.set_approval_rules("t", [RULE])
            end_seq = old.put("t", "a", {}).seq
            old.put("t", "a", {})
        old.erase("t", "a", "all", reason="expired")
        assert import_export(pair.target, exported(old), Until(end_seq)).later_erasures == 1
    assert verify_journal(pair.target.ledger("expired")).early_erasures == ()


def test_an_erasure_by_a_wrong_clock_brings_its_correction(pair, exported, tmp_path, monkeypatch):
    with cluster(tmp_path / "source") as source:
        source.create_ledger("ahead")
        old = source.ledger("ahead")
        old.create_table("t")
        end_seq = old.put("t", "a", {}).seq
        with monkeypatch.context() as patch:
            patch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 + 10 * DAY_US)
            old.erase("t", "a", "all", reason="asked")
        source.correct_time("ahead", reason="ahead")
        import_export(pair.target, exported(old), Until(end_seq))
    assert [seq for seq, _ in verify_journal(pair.target.ledger("ahead")).corrections] == [end_seq + 2]


def test_approvals_count_only_for_what_was_signed(pair, exported):
    pair.old.set_approval_rules("t", [RULE])
    seqs = [pair.old.put("t", key, {}).seq for key in "ababzc"]
    for key in "ab":
        pair.old.approve(pair.old.request_erasure("t", key, reason="asked"), KEY)
    pair.old.approve(pair.old.set_approval_rules("t", []), KEY)
    unruled_seq = pair.old.approval_rules("t").since
    pair.old.erase("t", "c", "all", reason="asked")
    export = exported(pair.old)
    for first, stop in ((seqs[0], seqs[3]), (seqs[5], unruled_seq)):
        for seq in range(first, stop):
            with pytest.raises(Conflict, match=rf"--until-seq {first - 1} .* --until-seq {stop}\b"):
                import_export(pair.target, export, Until(seq))
        for seq in (first - 1, stop):
            EarlyEnd(export, seq, LOGGING)
    with pytest.raises(NotFound):
        pair.new.info()
    assert import_export(pair.target, export, Until(seqs[3])).later_erasures == 2
    assert verify_journal(pair.new).erased == 4
    assert list(pair.new.approval_rules("t").rules) == [RULE]


def test_an_interrupted_import_goes_on_only_to_the_same_end(pair, exported, monkeypatch):
    end_seq = two_erasures(pair.old).seq
    run, send = partial(import_export, pair.target, exported(pair.old)), BlockingLedger.import_blocks
    monkeypatch.setattr(importing, "CHUNK_SIZE_BYTES", 1)
    for size in (end_seq + 1, end_seq + 2):

        def interrupted(*arguments, size=size):
            if send(*arguments) == size:
                raise Killed

        with monkeypatch.context() as patch:
            patch.setattr(BlockingLedger, "import_blocks", interrupted)
            with pytest.raises(Killed):
                run(Until(end_seq))
        for other in (None, Until(end_seq + 2)):
            with pytest.raises(Conflict):
                run(other)
        assert pair.new.info().size == size
    assert run(Until(end_seq)).proved
    assert verify_journal(pair.new).erased == 1


def test_a_file_without_the_erasure_is_refused(pair, tmp_path):
    end_seq = two_erasures(pair.old).seq
    (tmp_path / "part").write_bytes(b"\n".join(pair.old.export(0, end_seq + 2)))
    with pytest.raises(InputError):
        import_export(pair.target, VerifiedExport(tmp_path / "part", None), Until(end_seq))
    with pytest.raises(NotFound):
        pair.new.info()


@pytest.mark.parametrize("ends_early", [False, True])
def test_the_target_may_finish_the_erasure_of_a_file(pair, exported, monkeypatch, ends_early):
    async def idle(*_):
        return False

    end = pair.old.attach("t", "a", b"file", name="f", data={})
    with monkeypatch.context() as patch:
        patch.setattr(AttachmentCleanup, "_sweep", idle)
        pair.old.erase("t", "a", "all", reason="asked")
        export = exported(pair.old)
    for _ in range(2):
        assert import_export(pair.target, export, Until(end.seq) if ends_early else None).proved
        eventually(lambda: len(erasures(pair.new)) == 4)
