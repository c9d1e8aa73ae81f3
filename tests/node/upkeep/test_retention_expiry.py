"""Expiry on a node: its batches, its start, its cursors and its gauge."""

import asyncio
import re
from functools import partial

import pytest

from storage.commands import Erase, Transact, decode_group
from storage.upkeep.expiry_cursor import load_cursors
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system

TABLE = "/v1/ledgers/l/tables/cars"


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr("node.upkeep.retention_expiry.EXPIRY_POLL_S", 0.02)
    monkeypatch.setattr("node.upkeep.retention_expiry.CURSORS_SAVED_S", 0.0)
    monkeypatch.setattr("node.ledger.pacing.RECENT_S", 0.0)


def create_table(node):
    node.ledger("l")
    assert node.ask("PUT", f"{TABLE}/retention", {"keep_days": 0, "erase_after_days": 1}).status == 200


@pytest.fixture
def node(tmp_path):
    with ServedNode(tmp_path) as served:
        create_table(served)
        yield served


@pytest.fixture
def age(monkeypatch):
    """Lets all documents expire."""
    return partial(monkeypatch.setattr, "node.upkeep.retention_expiry.DAY_US", 1)


@pytest.fixture
def entries(node, monkeypatch):
    """The commands of each entry with an erasure that the node proposes."""
    replica, found = node.node.services.replica, []
    propose = replica.propose

    def noted(payload):
        commands = decode_group(payload).commands
        if any(isinstance(each, Erase) for each in commands):
            found.append(commands)
        return propose(payload)

    monkeypatch.setattr(replica, "propose", noted)
    return found


def until_expired(node):
    eventually(lambda: documents(node) == 0, "all have expired", progress=lambda: documents(node))


def erasures(entry):
    return [each for each in entry if isinstance(each, Erase)]


def load(node, keys):
    lines = b"".join(b'{"key":"%b","data":{}}\n' % each.encode() for each in keys)
    assert node.ask("POST", "/v1/ledgers/l/bulk?table=cars", lines).status == 200


def documents(node):
    return node.node.services.store.machine.ledgers["l"].tables["cars"].documents


def overdue_s(node):
    metrics = node.ask("GET", "/metrics").body.decode()
    return float(re.search(r'^stele_expiry_overdue_seconds{ledger="l"} (.+)$', metrics, re.MULTILINE)[1])


def test_documents_expire_in_batches_oldest_first(node, age, entries):
    keys = [f"k{number}" for number in reversed(range(200))]
    load(node, keys)
    age()
    until_expired(node)
    assert [each.key for entry in entries for each in erasures(entry)] == keys
    assert [len(erasures(each)) for each in entries] == [80, 80, 40]


def test_batches_are_small_and_go_last_while_clients_write(node, age, entries, monkeypatch):
    monkeypatch.setattr("node.ledger.pacing.Pacing.is_yielding", True)
    load(node, [f"k{number}" for number in range(40)])
    services = node.node.services
    submit_patiently, writes = services.committer.submit_patiently, []

    async def followed_by_a_write(command, **options):
        outcome = await submit_patiently(command, **options)
        tx = services.stamps.transaction_id(command.at)
        writes.append(services.committer.submit(Transact("other", tx, command.at, "tester", ())))
        return outcome

    monkeypatch.setattr(services.committer, "submit_patiently", followed_by_a_write)
    age()
    until_expired(node)
    kinds = [[type(each) for each in entry if isinstance(each, Transact | Erase)] for entry in entries]
    assert kinds == [[Transact] * 10 + [Erase] * 10] * 4


def test_parts_stay_in_order_and_a_full_entry_loses_no_document(node, age, entries, monkeypatch):
    monkeypatch.setattr("node.upkeep.expiry_batches.ERASURE_REVISIONS_MAX", 3)
    monkeypatch.setattr("storage.limits.ERASURE_WALK_ROWS_MAX", 100)
    for _ in range(8):
        load(node, ["long"])
    load(node, [f"k{number}" for number in range(30)])
    age()
    until_expired(node)
    parts = [[each.versions for each in erasures(entry) if each.key == "long"] for entry in entries]
    assert [each for each in parts if each] == [[(0, 1, 2)], [(3, 4, 5)], [(6, 7)]]


def test_a_node_that_may_not_erase_keeps_its_cursor_and_counts_what_is_overdue(node, age, monkeypatch):
    services, is_allowed = node.node.services, False
    monkeypatch.setattr(services.expiry_pause, "may_expire", lambda _: is_allowed)
    load(node, ["held"])
    held = node.ask("POST", f"{TABLE}/holds", {"key": "held", "reason": "case 17"}).json["id"]
    age()

    async def saved():
        return [each.wait for cursor in load_cursors(services.store.engine) for each in cursor.stretches]

    eventually(lambda: ("hold", held) in node.run(saved()), "the cursor has passed the held document")
    assert overdue_s(node) == 0
    assert node.ask("POST", f"{TABLE}/holds/{held}/release").status == 200
    eventually(lambda: overdue_s(node) > 0, "the document is overdue")
    assert documents(node) == 1
    is_allowed = True
    eventually(lambda: (documents(node), overdue_s(node)) == (0, 0), "it has expired")


def test_the_gauge_grows_while_a_commit_is_stalled(node, age, monkeypatch):
    stalled = []

    async def stall(command, **_):
        stalled.append(command)
        await asyncio.Event().wait()

    load(node, ["a"])
    monkeypatch.setattr(node.node.services.committer, "submit_patiently", stall)
    age()
    eventually(lambda: stalled, "expiry waits for its commit")
    assert 0 < overdue_s(node) < overdue_s(node)


def test_a_run_waits_for_the_interval_but_not_after_a_start(tmp_path, age):
    age()
    with ServedNode(tmp_path) as node:
        create_table(node)
        load(node, ["a"])
        eventually(lambda: (documents(node), overdue_s(node)) == (0, 0), "the first run has ended")
        load(node, ["b"])
        eventually(lambda: overdue_s(node) > 0.1, "the next document waits")
        assert documents(node) == 1
    with ServedNode(tmp_path) as node:
        until_expired(node)
