"""The source of a move erases contents and releases holds, with blocks that the target lacks."""

import base64
import io
import random
from contextlib import closing
from datetime import UTC, datetime

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.checkers.traces import files_with
from stele.cli.main import run
from stele.client import (
    ApprovalRule,
    BlockingClient,
    Conflict,
    Gone,
    InProcessMemory,
    Invalid,
    LedgerReadOnly,
    Rollback,
    SigningKey,
    SplitView,
    TrustPolicy,
)
from stele.common.observer import Observer
from stele.journal import VerifiedExport, export_journal, import_export, verify_journal
from stele.rules.system import ATTACHMENTS_TABLE
from stele.wire.journal import Departure
from storage.check import fsck
from storage.journal.blocks import Journal
from tests.background_work import until_erased
from tests.journal.test_moving import Pair, before, key_of, newest
from tests.node.guarded import DAY_US, now_us
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system

RANDOM = random.Random(0)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    a, b = (ServedNode(tmp_path_factory.mktemp(name), {"cluster": name}) for name in "ab")
    with a, b:
        yield a, b
    for each in (a, b):
        assert fsck.check(each.config.data_dir).findings == []


@pytest.fixture
def pair(nodes):
    with closing(Pair(nodes)) as made:
        yield made


def record(ledger, key):
    """Write a document with a file and a context. Returns the texts that they store."""
    data, content, name, context = texts = [base64.b32encode(RANDOM.randbytes(30)).decode() for _ in range(4)]
    ledger.attach("t", key, content.encode(), name=name, data={"text": data}, context={"why": context})
    return texts


def stored(node, texts):
    return [each for each in texts if files_with(node.config.data_dir, each.encode())]


def planned(pair):
    return pair.old.plan_repeat(
        [pair.new.erasure_list().proof], trust=TrustPolicy(key_of(pair.nodes[1])).offline()
    )


def diverge(pair):
    """Move a ledger, and erase in both clusters. Returns the size of the move."""
    record(pair.old, "k")
    size = pair.move().size
    pair.new.erase("t", "k", "all", reason="asked")
    pair.old.erase_subject(planned(pair))
    return size


def of_both(pair, place, memory):
    trust = TrustPolicy.any_of(*(TrustPolicy(key_of(each)) for each in pair.nodes))
    return BlockingClient(pair.nodes[place].url, trust=trust, memory=memory)


def test_a_move_finishes_an_erasure_that_its_pause_has_interrupted(pair, monkeypatch):
    gone, kept, erasures = record(pair.old, "gone"), record(pair.old, "kept"), []
    with monkeypatch.context() as unswept:
        unswept.setattr(pair.nodes[0].node.services.store, "ledgers_with_files", list)
        before(monkeypatch, "commit", lambda: erasures.append(pair.old.erase("t", "gone", "all", reason="r")))
        pair.move(switch=unswept.undo)
    assert pair.old.erasure(erasures[0].seq).complete
    until_erased(pair.new, erasures[0].seq)
    assert [stored(each, gone + kept) for each in pair.nodes] == [kept, kept]


def test_the_erasures_of_the_target_are_repeated_under_the_rules_of_the_source(pair):
    gone, held, kept = (record(pair.old, key) for key in ("gone", "held", "kept"))
    key = SigningKey("counsel", Ed25519PrivateKey.generate())
    hold = pair.old.place_hold(
        "t", reason="case", key="held", release_keys=[key.verifier_key()], release_quorum=1
    )
    pair.old.set_approval_rules("t", [ApprovalRule("erase", 1, (key.verifier_key(),))])
    pair.move(keep_source=True)

    def approved(ledger, plan):
        return ledger.erase_subject(plan, approvals=[ledger.approve_plan(plan, key)])

    of_target = pair.new.sign_release("t", hold.id, key)
    pair.new.release_hold("t", hold.id, [of_target])
    for prefix in ("gone", "held"):
        approved(pair.new, pair.new.plan_erasure(reason="asked", prefix=prefix))
    assert not [each for each in pair.old.erase_subject(planned(pair)).erased if each.table.startswith("t@")]
    approved(pair.old, planned(pair))
    assert stored(pair.nodes[0], gone + held[:3]) == held[:3]
    for notes, error in (([], Conflict), ([of_target], Invalid)):
        with pytest.raises(error):
            pair.old.release_hold("t", hold.id, notes)
    pair.old.release_hold("t", hold.id, [pair.old.sign_release("t", hold.id, key)])
    approved(pair.old, planned(pair))
    assert stored(pair.nodes[0], gone + held + kept) == kept
    assert pair.writable() == [False, True]
    assert verify_journal(pair.old).erased == verify_journal(pair.new).erased


def test_the_commands_erase_in_a_source_with_a_provable_index_and_back_it_up(pair, tmp_path, monkeypatch):
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    name, (a, b) = pair.name, (f"--endpoints {each.url}" for each in pair.nodes)
    pair.old.declare_table("t", ["text STRING"])
    pair.old.query("CREATE PROVABLE INDEX by_text ON t (text)", verify=False)
    gone, kept = record(pair.old, "gone"), record(pair.old, "kept")
    hold = pair.old.place_hold("t", reason="case", key="gone")
    for command in (
        f"policy make {name} -o a.policy {a}",
        f"backup create backups {a}",
        f"ledger move {name} --to {pair.nodes[1].url} --keep-source --round-s-max 60 {a}",
        f"policy make {name} -o b.policy {b}",
        *(f"hold release {name} t {hold.id} {each}" for each in (a, b)),
        f"erasure subject {name} --prefix gone --reason asked --list-file list.json --yes {b}",
        f"erasure repeat {name} list.json --list-policy b.policy --policy a.policy --yes {a}",
        f"verify {name} --policy a.policy {a}",
        f"backup create backups {a}",
        "backup verify backups",
    ):
        assert run(command.split()) == 0, command
    assert stored(pair.nodes[0], gone + kept) == kept
    query, seq = "SELECT VALUE text FROM t WHERE text >= ''", pair.old.info().size - 1
    assert list(pair.old.query(query, as_of_seq=seq, verify=False)) == kept[:1]


def test_a_new_erasure_that_reaches_the_source_does_not_look_done(pair):
    pair.old.put("t", "k", {})
    pair.old.put("t", "early", {})
    first = pair.old.erase("t", "early", "all", reason="r", idempotency_key="once")
    pair.move()
    assert pair.old.erase("t", "early", "all", reason="r", idempotency_key="once").seq == first.seq
    with pytest.raises(LedgerReadOnly):
        pair.old.erase_subject(pair.old.plan_erasure(reason="asked", prefix="k"))
    assert newest(pair.old, "k").data == {}


def test_contents_and_uploads_expire_in_the_source(pair, monkeypatch):
    node, services = pair.nodes[0], pair.nodes[0].node.services
    record(pair.old, "k")
    upload = {"name": "a", "size_bytes": 1, "sha256": "0" * 64}
    assert node.ask("POST", f"{pair.path}/tables/t/documents/other/uploads", upload).status == 201
    pair.old.set_retention("t", keep_days=0, erase_after_days=1)
    pair.move()
    monkeypatch.setattr("node.upkeep.retention_expiry.DAY_US", -DAY_US)
    node.run(services.expiring._expire(*services.store.tables_that_expire()))
    node.run(services.sweeping.end_abandoned(now_us() + DAY_US))
    eventually(
        lambda: not list(pair.old.scan(ATTACHMENTS_TABLE, as_of_seq=pair.old.info().size - 1)),
        "all parts are erased",
    )
    with pytest.raises(Gone):
        newest(pair.old, "k")


def test_retention_needs_consent_also_in_a_table_that_was_replaced(pair):
    pair.old.set_retention("t", keep_days=3650)
    for change in (pair.old.drop_table, pair.old.create_table, pair.old.table):
        with pytest.raises(Conflict, match="--keep-source"):
            pair.move(consent=lambda fact: "3650" not in fact)
        change("t")
    assert pair.writable() == [True, False]
    warnings = []
    pair.move(observer=Observer(warn=warnings.append))
    assert sum("3650" in each for each in warnings) == 1


def test_streams_times_and_repeated_moves_end_where_the_ledger_has_moved(pair):
    pair.old.put("t", "k", {})
    size, moved_at = pair.move().size, datetime.now(UTC)
    pair.new.erase("t", "k", "all", reason="asked")
    pair.old.erase_subject(planned(pair))
    assert pair.old.info().size > size == pair.move().size
    seen = []
    with pytest.raises(LedgerReadOnly):
        seen.extend(pair.old.changes(from_seq=0))
    assert [each.seq for each in seen] == list(range(size))
    with closing(pair.new.changes(after=seen[-1].position)) as changes:
        following = next(changes)
    assert following.seq == size
    for start in ({}, {"after": following.position}, {"from_seq": size}, {"from_seq": size + 1}):
        with pytest.raises(LedgerReadOnly):
            next(pair.old.changes("t", **start))
    with pytest.raises(LedgerReadOnly):
        pair.old.get("t", "k", as_of=moved_at)


@pytest.mark.parametrize("has_read_before", [True, False])
def test_a_client_with_both_policies_sees_no_fork(pair, has_read_before):
    memory = InProcessMemory()
    pair.old.put("t", "kept", {})
    with of_both(pair, 0, memory) as source:
        old = source.ledger(pair.name)
        if has_read_before:
            old.get("t", "kept")
        diverge(pair)
        newest(old, "kept")
    with of_both(pair, 1, memory) as target:
        assert target.ledger(pair.name).get("t", "kept").data == {}
    with of_both(pair, 0, memory) as source, pytest.raises(Rollback):
        newest(source.ledger(pair.name), "kept")


def test_a_false_departure_hides_no_fork(pair, monkeypatch, tmp_path):
    memory, file = InProcessMemory(), tmp_path / "export"
    pair.old.put("t", "k", {})
    export_journal(pair.old, file)
    shared = pair.old.checkpoint()
    import_export(pair.target, VerifiedExport(file, TrustPolicy(pair.old.info().verifier_key)))
    for _ in range(9):
        pair.new.put("t", "k", {})
    with of_both(pair, 0, memory) as source:
        for stated in (None, Departure(shared.size, shared.root.hex())):
            with monkeypatch.context() as patch:
                patch.setattr(Journal, "departure", stated)
                pair.old.put("t", "k", {})
                source.ledger(pair.name).get("t", "k")
    with of_both(pair, 1, memory) as target, pytest.raises(SplitView):
        target.ledger(pair.name).get("t", "k")


def test_a_superseded_file_stays_so_in_the_target_and_in_an_import_of_the_source(pair, tmp_path):
    files = [pair.old.attach("t", "k", bytes([n]), name=name, data={}) for n, name in enumerate("cabab")]
    pair.old.put("t", "k", {})
    pair.old.erase("t", "k", [files[3].version], reason="r")
    pair.move()
    pair.new.erase("t", "k", [files[4].version], reason="r")
    pair.old.erase_subject(planned(pair))
    export_journal(pair.old, tmp_path / "export")
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as third:
        import_export(third, VerifiedExport(tmp_path / "export", TrustPolicy(pair.old.info().verifier_key)))
        assert pair.old.attachments("t", "k", as_of_seq=pair.old.info().size - 1) == files[:1]
        for ledger in (pair.new, third.ledger(pair.name)):
            assert ledger.attachments("t", "k") == files[:1]
            for name in "ab":
                with pytest.raises(Gone):
                    ledger.download("t", "k", name, io.BytesIO())
