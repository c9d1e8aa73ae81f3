"""A transaction of several blocks in streams, imports, moves and the verifiers of the last release."""

import shutil
from contextlib import aclosing, closing
from itertools import islice
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.qldb.strand import Strands
from stele.client import Client, SteleError
from stele.common.errors import InputError
from stele.journal import Until, import_export
from stele.report.findings import examine
from stele.rules.declaration import Declaration, Field
from stele.rules.sql import Sql, SqlColumn
from stele.sink.batches import Batches
from stele.verify import VerifierKey
from storage.commands import (
    CreateIndex,
    CreateSqlTable,
    CreateTable,
    Operation,
    StartCounter,
    Steps,
    Transact,
)
from tests.cli.test_reports import ALWAYS
from tests.commands import stele, steled
from tests.journal import test_early_end, test_moving
from tests.journal.test_early_end import cluster
from tests.node.served import ServedNode
from tests.releases import PREVIOUS, python, tree_of
from tests.required import lacking
from tests.typescript.package import run

pytestmark = pytest.mark.system

nodes, pair, exported = test_moving.nodes, test_moving.pair, test_early_end.exported
SALT = bytes(32)
BLOCKS = 7
"""Those of `migrate`, with the creation of the table of counters."""

VERIFY_IN_TYPESCRIPT = """
import { readFileSync } from "node:fs";
import { TrustPolicy, verifyReceipt } from "./verify.mjs";
const policy = await TrustPolicy.parse(readFileSync("policy", "utf8"));
for (const name of process.argv.slice(1)) await verifyReceipt(readFileSync(name, "utf8"), policy);
"""


def migrate(pair):
    """Create the tables `orders` and `notes`, and write to both. Returns the first and the last block."""
    node, origin = pair.nodes[0], (b"", 0, "", SALT)
    declaration = Declaration((Field("INT", "n"),))
    sql = Sql(label="sales", columns=(SqlColumn("n", label="number", comment="counted"),))
    steps = (
        CreateSqlTable("", "orders", *origin, b"", declaration, False, sql),
        Transact("", b"", 0, "", (Operation("put", "orders", "a", b'{"n":1}', SALT),)),
        CreateIndex("", "orders", "by_n", ("n",), True, *origin),
        CreateTable("", "notes", *origin),
        StartCounter("orders", "n", 3, SALT),
    )
    last = Operation("put", "notes", "b", b"{}", SALT)

    async def commit():
        writer = node.node.services.writer
        command = Steps(pair.name, *writer.new_stamp(), "anonymous", (last,), steps=steps)
        return await writer.commit(replace(command, idempotency_key="migration"))

    seq = node.run(commit()).seq
    return seq - BLOCKS + 1, seq


def test_a_stream_says_that_a_transaction_continues(pair):
    first, last = migrate(pair)
    pair.old.put("orders", "c", {"n": 2})
    changes = [*islice(pair.old.changes(from_seq=first), BLOCKS)]
    assert [each.continues for each in changes] == [True] * (BLOCKS - 1) + [False]
    # The last block has nothing of this table. A consumer must still learn that the transaction has ended.
    written, ended = islice(pair.old.changes("orders", from_seq=first), 2)
    assert (written.continues, ended.continues, ended.seq, ended.revisions) == (True, False, last, [])
    assert next(iter(pair.old.changes("orders", after=written.position))) == ended
    assert pair.old.transaction(written.tx).seq == last


async def test_a_sink_gets_a_run_in_one_batch(pair):
    _, last = migrate(pair)
    progress = SimpleNamespace(position=None, begun=None, tables=())
    async with (
        Client(pair.nodes[0].url) as client,
        aclosing(Batches(client.ledger(pair.name), progress, 1, last)) as batches,
    ):
        while (batch := await batches.take(0))[-1].seq < last:
            assert not batch[-1].continues
    assert len(batch) == BLOCKS


def test_a_run_moves_with_its_ledger(pair):
    _, last = migrate(pair)
    pair.move()
    assert pair.new.transaction(pair.new.block(last)["header"]["tx"]).seq == last
    assert pair.new.table("orders").sql.label == "sales"


def test_an_import_does_not_end_within_a_run(pair, exported, tmp_path):
    first, last = migrate(pair)
    export = exported(pair.old)
    with cluster(tmp_path / "target") as target:
        for seq in (first, last - 1):
            with pytest.raises(InputError, match=f"--until-seq {first - 1} or --until-seq {last}"):
                import_export(target, export, Until(seq))
        import_export(target, export, Until(last))
        assert target.ledger(pair.name).get("notes", "b").seq == last


def test_a_report_counts_a_run_once(pair, exported):
    migrate(pair)
    lines = Path(exported(pair.old).path).read_bytes().splitlines()
    found = examine(pair.name, lines, VerifierKey.parse(pair.old.verifier_key()), ALWAYS)
    assert (found.verdict, found.transactions) == ("verified", 2)  # The other one has created the table t.


@pytest.mark.extended
def test_a_backup_with_a_run_passes_the_checks_of_a_restore(tmp_path):
    place, policy = tmp_path / "backups", tmp_path / "policy"
    with ServedNode(tmp_path) as node, closing(test_moving.Pair((node, node))) as alone:
        migrate(alone)
        alone.old.get("notes", "b")  # Its proof seals the run.
        assert stele("policy", "make", alone.name, "-o", policy, "--endpoints", node.url).code == 0
        assert stele("backup", "create", place, "--endpoints", node.url).code == 0
    steled("check-backup", place, "--policy", policy)


def test_the_tables_of_a_run_have_distinct_ids_for_qldb(pair):
    migrate(pair)
    store = pair.nodes[0].node.services.store
    strands, view = Strands(store), store.view(pair.name)
    for name in ("t", "orders", "notes"):
        assert strands.table_of(pair.name, strands.table_id(view, name)) == view.table(name).id


def test_a_context_stays_with_the_documents_of_its_transaction(pair):
    def commit(*statements):
        transaction = pair.old.with_context({"user": "ann"}).begin()
        for each in statements:
            transaction.query(each)
        transaction.commit()

    write, define = "INSERT INTO t VALUE {'n': 1}", "CREATE TABLE u"
    with pytest.raises(SteleError, match="move the writes together"):
        commit(write, define, write)
    commit(write, write, define)
    keys = pair.old.query("SELECT VALUE id FROM t BY id")
    assert [each.context for key in keys for each in pair.old.history("t", key)] == [{"user": "ann"}] * 2


@pytest.mark.extended
def test_the_verifiers_of_the_last_release_accept_a_run(pair, exported, tmp_path, monkeypatch):
    if not shutil.which("node"):
        lacking("needs Node.js")
    first, last = migrate(pair)
    tree, ledger = tree_of(PREVIOUS), pair.old
    receipts = [
        ledger.receipt("orders", "a"),
        ledger.receipt("orders", "a", as_of_seq=first + 1),
        ledger.receipt("orders", "a", as_of=ledger.block(first)["header"]["at"]),
        ledger.receipt("orders", "absent"),
        ledger.receipt("notes", "b", history=True),
        *map(ledger.block_receipt, range(first, last + 1)),
    ]
    paths = [tmp_path / f"{number}.json" for number in range(len(receipts))]
    for path, receipt in zip(paths, receipts, strict=True):
        path.write_bytes(receipt)
    (tmp_path / "policy").write_text(f"log {ledger.verifier_key()}\nquorum none\n")
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    program = (
        "import sys; from stele.cli.main import run\n"
        "assert not run(['verify', '--file', sys.argv[2], '--policy', sys.argv[1]])\n"
        "for each in sys.argv[3:]: assert not run(['verify', each, '--policy', sys.argv[1]]), each"
    )
    python(tree, "-c", program, tmp_path / "policy", exported(ledger).path, *paths)
    shutil.copy(tree / "node/console/assets/verify.js", tmp_path / "verify.mjs")
    run("node", "--input-type=module", "-e", VERIFY_IN_TYPESCRIPT, *paths, cwd=tmp_path)
