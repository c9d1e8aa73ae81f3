"""A ledger moves between two clusters."""

import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import (
    BlockingClient,
    BlockingLedger,
    BulkLine,
    Conflict,
    Gone,
    IdempotencyKeyReused,
    InProcessMemory,
    LedgerReadOnly,
    TrustPolicy,
    Unavailable,
    UniqueViolation,
    VerificationFailed,
)
from stele.common.observer import Observer
from stele.format.note import SigningKey
from stele.format.signed_write import ApprovalRule
from stele.journal import abort_move, move_ledger, moving, verify_journal
from storage.apply import machine
from storage.check import fsck
from tests.commands import stele
from tests.node.guarded import Guarded
from tests.node.served import ServedNode
from tests.releases import PREVIOUS, python, tree_of
from tests.waiting import eventually

pytestmark = pytest.mark.system

NUMBERS = itertools.count()


class Killed(BaseException):
    """No handler of the move catches it."""


def key_of(node):
    return node.ask("GET", "/v1/ledgers/$system").json["verifier_key"]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("a")) as a, ServedNode(tmp_path_factory.mktemp("b")) as b:
        yield a, b
    for each in (a, b):
        assert fsck.check(each.config.data_dir).findings == []


class Pair:
    """A new ledger, and verifying clients of both clusters with one memory."""

    def __init__(self, nodes):
        self.nodes, self.name, memory = nodes, nodes[0].ledger(f"l{next(NUMBERS)}", "t"), InProcessMemory()
        self.source, self.target = (
            BlockingClient(each.url, trust=TrustPolicy(key_of(each)), memory=memory) for each in nodes
        )
        self.old, self.new = self.source.ledger(self.name), self.target.ledger(self.name)
        self.path = f"/v1/ledgers/{self.name}"

    def move(self, **options):
        return move_ledger(self.source, self.target, self.name, round_s_max=60, **options)

    def writable(self):
        return [each.ask("POST", f"{self.path}/tables/t/documents", {}).status == 201 for each in self.nodes]

    def close(self):
        self.source.close()
        self.target.close()


@pytest.fixture
def pair(nodes):
    with closing(Pair(nodes)) as made:
        yield made


def before(monkeypatch, stage, act):
    """Call `act` before a stage of the next move."""
    original = getattr(moving._Mover, stage)

    def staged(*arguments, **options):
        monkeypatch.setattr(moving._Mover, stage, original)
        act()
        return original(*arguments, **options)

    monkeypatch.setattr(moving._Mover, stage, staged)


def newest(ledger, key):
    """Read a document of the table t as of the last block, which the source of a move allows."""
    return ledger.get("t", key, as_of_seq=ledger.info().size - 1)


def kill():
    raise Killed


def test_clients_go_on_at_the_target(pair):
    pair.source.create_ledger(pair.name, quota_size_bytes=1 << 30)
    first = pair.old.put("t", "k", {"n": 1}, idempotency_key="once")
    checkpoint = pair.old.get("t", "k") and pair.old.checkpoint()
    with closing(pair.old.changes("t", from_seq=first.seq)) as changes:
        position = next(changes).position
    moved = pair.move()
    assert moved.proved
    assert moved.pause_s > 0
    assert pair.new.checkpoint().root == checkpoint.root
    assert pair.new.info().quota_size_bytes == 1 << 30
    assert pair.old.put("t", "k", {"n": 1}, idempotency_key="once").seq == first.seq
    with pytest.raises(IdempotencyKeyReused) as repeated:
        pair.new.put("t", "k", {"n": 1}, idempotency_key="once")
    with pytest.raises(IdempotencyKeyReused) as other:
        pair.old.put("t", "k", {"n": 9}, idempotency_key="once")
    assert (repeated.value.may_have_happened, other.value.may_have_happened) == (True, False)
    second = pair.new.put("t", "k", {"n": 2})
    with closing(pair.new.changes("t", after=position)) as changes:
        assert next(each for each in changes if each.revisions).seq == second.seq
    assert pair.new.get("t", "k").data == {"n": 2}
    assert pair.move().pause_s is None


@pytest.mark.filterwarnings("error")
def test_a_copy_says_so_and_refuses_statements_that_match_nothing(pair, monkeypatch, caplog):
    def check(node, ledger, state, slug):
        for path in ("", "/export", "/tables", "/blocks/0"):
            assert node.ask("GET", pair.path + path).headers.get("Stele-Copy") == state, path
        caplog.clear()
        for _ in range(2):
            assert len(ledger.query("SELECT * FROM t", as_of_seq=seq, verify=False)) == 1
        logged = [pair.name in each.message for each in caplog.records if each.name == "stele"]
        assert logged == ([True] if state else [])
        for text in ("DELETE FROM t WHERE n = 7", "UPDATE t SET n = 2 WHERE n = 7", "DROP TABLE IF EXISTS u"):
            assert node.ask("POST", f"{pair.path}/query", {"statement": text}).slug == slug

    def acts(client):
        found = client.ledger("$access").query("SELECT * FROM ledgers", verify=False)
        return [each.get("state", each["act"]) for each in found if each["ledger"] == pair.name]

    seq = pair.old.put("t", "k", {"n": 1}).seq
    before(monkeypatch, "commit", kill)
    with pytest.raises(Killed):
        pair.move()
    check(pair.nodes[1], pair.new, "importing", "ledger-importing")
    pair.move()
    check(pair.nodes[0], pair.old, None, "ledger-read-only")
    assert "Stele-Copy" not in pair.nodes[1].ask("GET", pair.path).headers
    with pytest.raises(LedgerReadOnly):
        pair.old.erase_subject(pair.old.plan_erasure(reason="asked", where="n = 7"))
    assert (acts(pair.source), acts(pair.target)) == (["create", "paused", "committed", "moved"], ["import"])


def test_streams_of_the_source_end_after_its_last_block(pair):
    with closing(pair.old.changes(from_seq=0)) as changes:
        seen = [next(changes)]
        size = pair.move().size
        pair.nodes[0].advance(5)
        with pytest.raises(LedgerReadOnly):
            seen.extend(changes)
    assert [each.seq for each in seen] == list(range(size))
    with pytest.raises(LedgerReadOnly):
        next(pair.old.changes(after=f"{size}-{'0' * 16}"))


def test_the_source_takes_no_kind_of_write(pair):
    old = pair.old
    old.put("t", "k", {"n": 1})
    old.attach("t", "file", b"content", name="f", data={})
    size = pair.move().size
    for refused in (
        lambda: old.put("t", "k", {}),
        lambda: old.delete("t", "k"),
        lambda: old.transact(lambda tx: tx.put("t", "k", {})),
        lambda: old.query("UPDATE t SET n = 2", verify=False),
        lambda: old.bulk([BulkLine(key="b", data={})], table="t"),
        lambda: old.erase("t", "k", "all", reason="asked"),
        lambda: old.attach("t", "k", b"other", name="f"),
        lambda: old.create_table("u"),
        lambda: old.drop_table("t"),
        lambda: old.create_index("t", "i", ["n"]),
        lambda: old.place_hold("t", reason="case"),
        lambda: old.set_retention("t", keep_days=1),
        lambda: old.get("t", "k", as_of=datetime.now(UTC)),
    ):
        with pytest.raises(LedgerReadOnly):
            refused()
    assert newest(old, "k").data == {"n": 1}
    assert old.info().size == size
    pair.source.create_ledger(pair.name, deletion_protection=False)
    pair.source.delete_ledger(pair.name)
    assert len(pair.new.attachments("t", "file")) == 1


@pytest.mark.parametrize("steps", range(1, 10))
def test_no_write_is_lost_if_the_move_is_killed_after_any_step(pair, monkeypatch, steps):
    done, acknowledged, stopped = itertools.count(1), {}, threading.Event()

    def dying(method):
        def step(*arguments, **options):
            result = method(*arguments, **options)
            return kill() if next(done) == steps else result

        return step

    def write():
        while not stopped.is_set():
            for node in pair.nodes:
                answer = node.ask("POST", f"{pair.path}/tables/t/documents", {})
                if answer.status == 201:
                    acknowledged[answer.json["key"]] = answer.json["seq"]

    for name in ("set_move", "import_blocks"):
        monkeypatch.setattr(BlockingLedger, name, dying(getattr(BlockingLedger, name)))
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            eventually(lambda: acknowledged, "a write is acknowledged")
            with pytest.raises(Killed):
                pair.move()
            assert pair.writable() != [True, True]
            moved = pair.move()
        finally:
            stopped.set()
        writer.result()
    assert pair.writable() == [False, True]
    found = {
        each["leaf"]["key"]: block["header"]["seq"]
        for block in pair.new.blocks(0)
        for each in block["revisions"]
    }
    assert acknowledged.items() <= found.items()
    assert pair.old.info().size == moved.size


def test_a_move_can_be_given_up_only_until_it_is_committed(pair, monkeypatch):
    before(monkeypatch, "_compare", kill)
    with pytest.raises(Killed):
        pair.move()
    assert pair.writable() == [False, False]
    abort_move(pair.old)
    assert pair.writable() == [True, False]
    before(monkeypatch, "finish", kill)
    with pytest.raises(Killed):
        pair.move()
    for refused in (
        lambda: abort_move(pair.old),
        lambda: pair.old.set_move("live", pair.old.info().move.target),
    ):
        with pytest.raises(Conflict):
            refused()
    assert pair.writable() == [False, False]


def test_a_move_fails_if_it_is_given_up_meanwhile(pair, monkeypatch):
    def interfere():
        target = pair.old.info().move.target
        abort_move(pair.old)
        pair.old.put("t", "late", {})
        pair.old.set_move("paused", target)

    before(monkeypatch, "_compare", interfere)
    with pytest.raises(Conflict):
        pair.move()
    assert pair.writable() == [True, False]


def test_a_load_outlasts_a_pause(pair, monkeypatch):
    pair.old.set_move("paused", "other")
    refusal = Mock(wraps=machine.move_refusal)
    monkeypatch.setattr(machine, "move_refusal", refusal)
    with ThreadPoolExecutor() as pool:
        load = pool.submit(pair.old.bulk, [BulkLine(key=f"k{n}", data={}) for n in range(9)], table="t")
        eventually(lambda: refusal.called, "the load is refused")
        abort_move(pair.old)
        assert (load.result().accepted, load.result().refused) == (9, 0)


def test_writes_are_not_stopped_for_a_move_that_cannot_succeed(pair):
    with pytest.raises(Conflict):
        move_ledger(pair.source, pair.source, pair.name)
    with (
        BlockingClient(pair.nodes[1].url, trust=TrustPolicy(key_of(pair.nodes[0]))) as wrong,
        pytest.raises(VerificationFailed),
    ):
        move_ledger(pair.source, wrong, pair.name)
    with pytest.raises(Unavailable):
        move_ledger(pair.source, pair.target, pair.name, round_s_max=1e-9)
    assert pair.writable() == [True, False]
    taken, _ = (each.ledger("taken") for each in pair.nodes)
    with pytest.raises(Conflict):
        move_ledger(pair.source, pair.target, taken)


def test_indexes_follow_the_copy_and_are_ready_when_it_goes_live(pair, monkeypatch):
    old = pair.old
    old.create_index("t", "by_n", ["n"], unique=True)
    old.create_index("t", "dropped", ["m"])
    old.bulk([BulkLine(key=f"k{n}", data={"n": n}) for n in range(9)], table="t")

    def change():
        old.drop_index("t", "dropped")
        old.put("t", "k1", {"n": 100})
        old.put("t", "k2", {"n": 200})
        old.erase("t", "k2", "all", reason="asked")
        old.erase("t", "k3", "all", reason="asked")
        old.delete("t", "k4")
        old.create_table("u")
        for key in "ab":
            old.put("u", key, {"n": 1})
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("node.service.index_builds.IndexBuild.restricts_writes", False)
            with pytest.raises(Conflict):
                old.create_index("u", "failed", ["n"], unique=True)
        old.create_index("u", "late", ["m"])
        for key in "cd":
            old.put("u", key, {"n": 2, "m": 1})
        old.declare_table("u", ["m DECIMAL(9, 2)"])

    states = []
    before(monkeypatch, "commit", change)
    before(monkeypatch, "finish", lambda: states.extend(each.state for each in pair.new.indexes("t")))
    pair.move()
    assert states == ["ready"]
    for free in (1, 2, 200, 3, 4):
        pair.new.put("t", f"new{free}", {"n": free})
    for taken in (0, 100):
        with pytest.raises(UniqueViolation):
            pair.new.put("t", "twin", {"n": taken})
    eventually(
        lambda: [each.state for each in pair.new.indexes("u")] == ["failed", "ready"], "they are built"
    )
    assert verify_journal(pair.new).erased == 3


def test_an_erasure_that_overtakes_a_round_reaches_the_target(pair, monkeypatch):
    written = pair.old.put("t", "k", {"secret": 1})
    export = BlockingLedger.export

    def overtaken(ledger, from_seq):
        """What a node sends if the erasure comes after the export's first line."""
        monkeypatch.undo()
        lines = list(export(ledger, from_seq))
        pair.old.erase("t", "k", "all", reason="asked")
        block = json.loads(lines[written.seq + 1])
        block["revisions"] = [{"leaf": block["revisions"][0]["leaf"]}]
        lines[written.seq + 1] = json.dumps(block).encode()
        return iter(lines)

    monkeypatch.setattr(BlockingLedger, "export", overtaken)
    pair.move()
    with pytest.raises(Gone):
        pair.new.get("t", "k")


@pytest.mark.parametrize("slug", ["held", "retained"])
def test_rules_protect_both_ledgers(pair, slug):
    pair.old.put("t", "k", {})
    if slug == "held":
        pair.old.place_hold("t", reason="case")
        with pytest.raises(Conflict):
            pair.move()
    else:
        pair.old.set_retention("t", keep_days=1)
    pair.move(keep_source=slug == "held")
    for node in pair.nodes:
        node.ask("PUT", pair.path, {"deletion_protection": False})
        assert node.ask("DELETE", pair.path).slug == slug


def test_a_waiting_request_is_named_and_cannot_be_carried_out(pair):
    key, warnings = SigningKey("approver", Ed25519PrivateKey.generate()), []
    pair.old.set_approval_rules("t", [ApprovalRule("put", 1, (key.verifier_key(),))])
    request = pair.old.request_put("t", "k", {})
    size = pair.move(keep_source=True, observer=Observer(warn=warnings.append)).size
    assert request.id in warnings[-1]
    with pytest.raises(LedgerReadOnly):
        pair.old.approve(request, key)
    pair.old.withdraw(request.id)
    assert (pair.old.info().size, pair.writable()) == (size, [False, False])


def test_the_source_stays_read_only_after_a_restart(nodes, tmp_path):
    with ServedNode(tmp_path) as node, closing(Pair((node, nodes[1]))) as pair:
        pair.move()
    with ServedNode(tmp_path) as node:
        assert node.ask("PUT", f"{pair.path}/tables/t/documents/k", {}).slug == "ledger-read-only"


@pytest.mark.slow
def test_the_released_client_verifies_both_journals(pair, monkeypatch, tmp_path):
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path))
    pair.old.put("t", "k", {})
    pair.move()
    pair.new.put("t", "k", {})
    program = "import sys; from stele.cli.main import run; sys.exit(run(sys.argv[1:]))"
    for node in pair.nodes:
        options = "--endpoints", node.url, "--verifier-key", key_of(node)
        assert pair.name in python(tree_of(PREVIOUS), "-c", program, "verify", pair.name, *options)


def test_a_protected_ledger_moves_to_an_open_target_only_if_asked(nodes, tmp_path, monkeypatch):
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    with (
        Guarded(tmp_path, {"access_control": True}) as node,
        BlockingClient(node.url, token=node.admin) as source,
        BlockingClient(nodes[1].url) as target,
    ):
        source.create_ledger("secret")
        with pytest.raises(Conflict, match="--open-target"):
            move_ledger(source, target, "secret", keep_source=True)
        assert "secret" not in [each.name for each in target.ledgers()]
        source.ledger("secret").create_table("t")
        token = tmp_path / "token"
        token.touch(0o600)
        token.write_text(node.admin)
        options = "--endpoints", node.url, "--token-file", token, "--to", nodes[1].url, "--round-s-max", 60
        assert stele("ledger", "move", "secret", *options).code == 4
        moved = stele("ledger", "move", "secret", *options, "--open-target")
        assert (moved.code, "access control" in moved.err) == (0, False), moved.err
        target.ledger("secret").put("t", "k", {})
