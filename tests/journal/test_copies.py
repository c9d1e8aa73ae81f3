"""What users are told about moved ledgers and unfinished imports."""

import json
from contextlib import closing
from unittest.mock import patch

import pytest
from botocore.exceptions import ClientError

from stele.client import BlockingLedger, LedgerReadOnly, LedgerReplaced, PositionLost, Unavailable
from tests.cli.conftest import alone
from tests.journal.test_moving import nodes, pair
from tests.node.qldb.driver import Driver

__all__ = ["alone", "nodes", "pair"]

pytestmark = pytest.mark.system


def blocks_of(pair):
    return pair.nodes[0].ask("GET", f"{pair.path}/export").body.splitlines()[1:]


def test_a_reader_of_a_moved_ledger_can_ensure_its_tables(pair):
    pair.move()
    for dialect in ({}, {"dialect": "postgres"}):
        for table, status in (("t", 200), ("u", 409)):
            body = {"statement": f"/* start */ create table if not exists {table} (id int primary key)"}
            assert pair.nodes[0].ask("POST", f"{pair.path}/query", body | dialect).status == status


def test_only_a_committed_move_makes_the_source_a_copy(pair):
    def marks():
        page = pair.nodes[0].ask("GET", f"/console/ledgers/{pair.name}").body
        return b"has moved" in page, pair.nodes[0].ask("GET", f"{pair.path}/tables/t/documents").status

    for state in ("paused", "live"):
        assert pair.nodes[0].ask("PUT", f"{pair.path}/move", {"state": state, "target": "x"}).status == 200
        assert marks() == (False, 200)
        pair.old.query("DELETE FROM t")
    pair.move()
    assert marks() == (True, 409)
    with pytest.raises(LedgerReadOnly):
        pair.old.query("DELETE FROM t")


def test_a_driver_cannot_read_a_copy_or_delete_nothing(pair):
    def check(node, reason):
        driver = Driver(node.url, pair.name)
        for statement in ("SELECT * FROM t", "DELETE FROM t"):
            with pytest.raises(ClientError, match=f"BadRequestException.*{reason}"):
                driver.run(statement)

    assert pair.nodes[1].ask("POST", f"{pair.path}/import", b"\n".join(blocks_of(pair)[:2])).status == 200
    check(pair.nodes[1], "imported")
    pair.move()
    check(pair.nodes[0], "moved")


def test_commands_warn_that_a_cluster_takes_a_ledger_once(pair, alone, tmp_path):
    source, target = (("--endpoints", each.url) for each in pair.nodes)
    alone("export", pair.name, "-o", tmp_path / "export", *source)
    for is_first in (True, False):
        done = alone("import", tmp_path / "export", *target)
        assert (done.code, "only once" in done.err) == (0, is_first)
    for cluster in (source, target):
        for verb, *flags in (("create", "--no-deletion-protection"), ("delete",)):
            done = alone("ledger", verb, pair.name, *flags, *cluster)
            assert (done.code, "refuses every import" in done.err) == (0, cluster == target)


def test_a_move_and_its_abort_say_what_they_cannot_undo(pair, alone):
    move = "ledger", "move", pair.name, "--endpoints", pair.nodes[0].url
    pair.nodes[0].ask("PUT", f"{pair.path}/move", {"state": "paused", "target": "x"})
    for is_live in (False, True):
        done = alone(*move, "--abort")
        assert (done.code, "nothing was aborted" in done.err) == (0, is_live)
        assert "still copying" in done.err
    assert "only once" in alone(*move, "--to", pair.nodes[1].url).err


@pytest.mark.parametrize("is_begun", [False, True])
def test_a_copy_that_contradicts_its_seal_is_discarded_with_one_record(pair, is_begun):
    pair.old.put("t", "k", {})
    pair.old.get("t", "k")  # The proof needs a seal.
    *lines, last = blocks_of(pair)
    wrong = last.replace(json.loads(last)["header"]["state_root"].encode(), b"0" * 64)
    target, path = pair.nodes[1], f"{pair.path}/import"
    if is_begun:
        assert target.ask("POST", path, lines.pop(0)).status == 200
    for _ in range(2):
        assert target.ask("POST", path, b"\n".join([*lines, wrong])).slug == "import-refused"
    query = "SELECT VALUE act FROM ledgers WHERE ledger_id = ? ORDER BY act"
    assert pair.target.ledger("$access").query(query, pair.old.info().id, verify=False) == [
        "discard",
        "import",
    ]


@pytest.mark.parametrize("kind", [PositionLost, LedgerReplaced, Unavailable])
def test_watch_offers_to_resume_only_from_a_position_that_exists(pair, alone, kind):
    with closing(pair.old.changes(from_seq=0)) as changes:
        first = next(changes)

    def ending(*tables, **options):
        yield first
        raise kind("the stream has ended")

    with patch.object(BlockingLedger, "changes", ending):
        done = alone("watch", pair.name, "--endpoints", pair.nodes[0].url)
    assert (done.code, "--after" in done.err) == ((5, True) if kind is Unavailable else (4, False))
