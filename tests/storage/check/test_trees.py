"""fsck, the scrub and receivers of snapshots check the trees of provable indexes."""

import json
import random
from contextlib import closing

import pytest
from msgspec.structs import astuple

from stele.rules.declaration import Declaration, Field
from stele.rules.provable import Provable, RootDocument
from stele.verify.chain import Chain
from storage import keys, limits
from storage.apply import seal
from storage.apply.recovery import load_without_maps
from storage.check import fsck, tamper
from storage.check.findings import FsckReport, no_progress
from storage.check.fsck.indexes import check_indexes
from storage.check.scrub_adopted import AdoptedTree, TreeProgress
from storage.check.scrub_trees import check_tree_row_at
from storage.commands import BuildIndex, CreateProvableIndex, Erase, Import, RequireVersion, Seal
from storage.errors import InvariantBroken
from storage.index.provable import HEAD, NODES, STAGED, StoredTree
from storage.snapshot.received.indexes import check_index_roots
from storage.store import Store
from storage.versions.command_versions import LATEST_VERSION
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.index.replica import TABLE, Replica
from tests.storage.snapshot import refused_for
from tests.storage.snapshot.test_continued import set_row, state_of
from tests.storage.snapshot.test_protected import install, leader_of

FIELDS = Field("STRING", "account"), Field("INT", "amount")


def provable(command):
    return CreateProvableIndex(*astuple(command), "amount")


def posting(n):
    return {"account": f"a{n % 3}", "amount": n}


def findings(disk, state):
    check_indexes(disk, report := FsckReport(), no_progress, LEDGER, state.row)
    return report.findings


def scrub(disk, state):
    start = b""
    while start is not None:
        start = check_tree_row_at(disk, state, start)


def check_adopted(disk, state):
    table = state.tables[TABLE]
    tree = AdoptedTree(disk, TreeProgress(state.number, table.indexes["x"].number))
    while not tree.step(state, table, table.indexes["x"]):
        pass


def verify(replica):
    """The verifier accepts the roots that apply has written."""

    def shown(revision):
        if revision.erased_by is not None:
            return {"erased": revision.erased_by}
        return {"salt": revision.salt.hex()} | (
            {"data": json.loads(revision.payload)} if revision.payload else {}
        )

    lines = []
    chain = Chain(replica.state.row.id.hex(), LEDGER, reread=lambda first, end: lines[first:end])
    for block in map(replica.exported, range(replica.state.size)):
        revisions = [{"leaf": json.loads(each.leaf), **shown(each)} for each in block.revisions]
        members = {"header": json.loads(block.header), "info": json.loads(block.information)}
        lines.append(json.dumps(members | {"revisions": revisions}).encode())
        chain.append(lines[-1])


def some_command(replica, chosen):
    key, name, tx = f"k{chosen.randrange(45)}", chosen.choice("xy"), chosen.randbytes(16)
    sealed = replica.state.sealed
    previous = (sealed.size, sealed.root) if sealed else (0, bytes(32))
    weights = {
        replica.write((key, posting(chosen.randrange(99)))): 8,
        replica.write((key, {}), (key, chosen.choice([None, posting(1)]))): 2,
        replica.write((key, None)): 3,
        Erase(LEDGER, TABLE, key, None, "asked", tx, replica.now, "tester"): 3,
        Seal(LEDGER, replica.state.row.id, tx, replica.now, "tester", *previous): 2,
        provable(replica.create_index(name, "account")): 3,
        replica.build(name): 8,
        replica.drop_index(name): 0.5,
    }
    return chosen.choices(list(weights), list(weights.values()))[0]


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(n, marks=pytest.mark.slow) for n in range(2, 30))])
def test_every_state_of_builds_writes_and_imports_is_sound(seed, monkeypatch):
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", 12)
    replica, chosen = Replica(seed), random.Random(seed)
    replica.apply(RequireVersion(LATEST_VERSION), replica.declare(*FIELDS))
    replica.apply(replica.write(*((f"k{n}", posting(n)) for n in range(40))))
    if seed % 2:  # Builds fail until it is replaced.
        replica.apply(replica.write(("k30", {})))
    copy = Replica(source=replica) if seed % 2 else None

    def step(target, *commands):
        target.apply(*commands)
        assert findings(target.disk, target.state) == []
        scrub(target.disk, target.state)
        check_index_roots(target.disk, load_without_maps(target.disk)[LEDGER], no_progress)

    for number in range(60):
        step(replica, *(some_command(replica, chosen) for _ in range(chosen.randint(1, 3))))
        if number == 20:
            step(replica, replica.write(("k30", posting(1))), replica.drop_index("x"))
    verify(replica)
    copy = copy or Replica(source=replica)
    step(copy)
    for seq in range(copy.state.size, replica.state.size):
        step(copy, Import(LEDGER, (replica.exported(seq),), index=True), copy.build(chosen.choice("xy")))
    for _ in range(10):
        step(copy, Import(LEDGER, (), finish=True), copy.build("x"), copy.build("y"))
    assert copy.state.phase == "live"


def post(driver, *numbers):
    committed(driver.one(driver.transact(*(driver.put(TABLE, f"k{n % 50}", posting(n)) for n in numbers))))


def create_index(driver, name):
    seq = committed(driver.one(provable(driver.create_index(TABLE, name, "account")))).seq
    driver.apply(BuildIndex(LEDGER, TABLE, seq), driver.seal())


@pytest.fixture
def books(tmp_path):
    """A sealed tree with inner nodes, and staged changes."""
    driver = Driver(tmp_path / "books")
    driver.one(RequireVersion(LATEST_VERSION))
    driver.create(TABLE)
    committed(driver.one(driver.declare(TABLE, Declaration(FIELDS))))
    post(driver, *range(40))
    create_index(driver, "x")
    post(driver, 45, 51)
    yield driver
    driver.store.close()


def prefix_of(driver):
    return state_of(driver).tables[TABLE].indexes["x"].tree_prefix


@pytest.mark.parametrize("part", [HEAD, NODES, STAGED])
def test_an_altered_or_missing_row_is_found(books, part):
    engine, prefix, chosen = books.store.engine, prefix_of(books) + part, random.Random(1)
    committed(books.one(books.seal()))
    if part != HEAD:
        post(books, 46, 52)
    found = list(engine.scan(prefix, keys.end_of(prefix)))
    for attempt in range(30):
        key, row = chosen.choice(found)
        altered = (int.from_bytes(row) ^ 1 << chosen.randrange(len(row) * 8)).to_bytes(len(row))
        set_row(books, key, altered if attempt % 6 else None)
        assert findings(engine, state_of(books)), (row, altered)
        if part == NODES:
            with pytest.raises(InvariantBroken):
                scrub(engine, state_of(books))
            with pytest.raises(InvariantBroken):
                check_adopted(engine, state_of(books))
        set_row(books, key, row)
    assert findings(engine, state_of(books)) == []


def test_a_stray_row_is_found(books):
    ordinary = committed(books.one(books.create_index(TABLE, "plain", "amount"))).seq
    ledger, table, _ = keys.index_of(prefix := prefix_of(books))
    others = [keys.index_tree(ledger, table, number) + HEAD for number in (ordinary, 99)]
    for key in (prefix + NODES + b"ff", prefix + STAGED + bytes(8), prefix + b"z", *others):
        set_row(books, key, b"\x92\x00\x80")
        assert findings(books.store.engine, state_of(books))
        set_row(books, key, None)


def test_the_drill_alters_an_amount(books):
    books.store.close()
    assert fsck.check(books.path).findings == []
    assert tamper.alter(books.path, tamper.Target("index", LEDGER, TABLE, "k7")).before == 7
    (finding,) = fsck.check(books.path).findings
    assert "index 'x'" in finding.where
    books.store = Store.open(books.path)


@pytest.fixture(params=["behind", "new"])
def follower(request, books, tmp_path):
    if request.param == "behind":
        yield books
    else:
        with closing((driver := Driver(tmp_path / "new")).store):
            yield driver


def test_a_snapshot_with_new_rewritten_and_deleted_roots_is_accepted(books, follower, tmp_path):
    leader = leader_of(books, tmp_path)
    create_index(leader, "y")
    committed(leader.one(leader.drop_index(TABLE, "x")))
    leader.one(Erase(LEDGER, TABLE, "k3", None, "asked", leader.random_bytes(16), leader.tick(), "tester"))
    assert not state_of(leader).needs_seal
    post(leader, 53, 54)
    install(leader, follower)
    assert fsck.check(leader.path).findings == []


@pytest.mark.parametrize(
    ("forgery", "is_dropped"),
    [
        ((Provable, "units", lambda *_: 1_000_000), False),
        ((StoredTree, "document", lambda _: RootDocument(0, "0" * 64)), False),
        ((seal, "write_roots", lambda *_: None), False),
        ((seal, "write_roots", lambda *_: None), True),
    ],
    ids=["amount", "root", "stale", "orphaned"],
)
def test_a_snapshot_with_a_wrong_root_is_refused(books, follower, tmp_path, forgery, is_dropped):
    leader = leader_of(books, tmp_path)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*forgery)
        post(leader, 60)
        if is_dropped:
            committed(leader.one(leader.drop_index(TABLE, "x")))
        committed(leader.one(leader.seal()))
    if follower is books or forgery[0] is not Provable:
        with refused_for("rows", "tree"):
            install(leader, follower)
        return
    install(leader, follower)
    with closing(Store.open(leader.path)) as store, pytest.raises(InvariantBroken, match="its document"):
        check_adopted(store.engine, store.machine.ledgers[LEDGER])
