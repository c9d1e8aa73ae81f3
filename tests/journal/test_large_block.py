"""The block of a largest transaction in a stream, the console, a move and the last release's verifier."""

import pytest

from stele.client import Put
from stele.format.limits import TRANSACTION_ROWS_MAX
from tests.journal import test_early_end, test_moving
from tests.releases import PREVIOUS, python, tree_of

pytestmark = pytest.mark.extended

nodes, pair, exported = test_moving.nodes, test_moving.pair, test_early_end.exported


def test_all_readers_take_a_largest_block(pair, exported, tmp_path, monkeypatch):
    ledger = pair.old
    seq = ledger.write([Put("t", f"{n:05}", {"text": "x" * 355}) for n in range(TRANSACTION_ROWS_MAX)]).seq
    assert len(next(iter(ledger.changes(from_seq=seq))).revisions) == TRANSACTION_ROWS_MAX
    assert pair.nodes[0].ask("GET", f"/console/ledgers/{pair.name}/blocks/{seq}").status == 200
    (tmp_path / "receipt.json").write_bytes(ledger.block_receipt(seq))
    (tmp_path / "policy").write_text(f"log {ledger.verifier_key()}\nquorum none\n")
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    program = (
        "import sys; from stele.cli.main import run\n"
        "assert not run(['verify', '--file', sys.argv[2], '--policy', sys.argv[1]])\n"
        "assert not run(['verify', sys.argv[3], '--policy', sys.argv[1]])"
    )
    files = tmp_path / "policy", exported(ledger).path, tmp_path / "receipt.json"
    python(tree_of(PREVIOUS), "-c", program, *files)
    pair.move()
    assert pair.new.get("t", "09999").seq == seq
