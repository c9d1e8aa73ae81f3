"""An imported journal behind QLDB's own protocol: old digests, addresses and documents go on."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from stele.cli.main import run
from stele.qldb import tree
from stele.qldb.ion import read_text, write_text
from stele.qldb.ion_hash import ion_hash
from tests.node.qldb.driver import Driver, client
from tests.node.served import ServedNode
from tests.qldb.export.synthetic import Journal, made_id, time_of, write_export

pytestmark = pytest.mark.system

CAR, BIKE = made_id("car"), made_id("bike")


@pytest.fixture
def node(tmp_path: Path) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path).start()
    yield served
    served.stop()


def test_an_application_goes_on_with_its_ledger(
    node: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    journal = Journal("dmv")
    blocks = [
        journal.create_table("Vehicle"),
        journal.put("Vehicle", CAR, {"VIN": "1N4AL11D75C109151", "sold": time_of(0)}),
        journal.commit(["SELECT * FROM Vehicle"]),
        journal.commit(
            ["UPDATE", "INSERT"], [("Vehicle", CAR, {"data": {"n": 2}}), ("Bike", BIKE, {"data": {"n": 1}})]
        ),
        journal.commit(["UPDATE"], [("Bike", BIKE, {"dataHash": ion_hash({"secret": 1})})]),
        journal.delete("Bike", BIKE),
    ]
    blocks[0]["revisions"] = [{"hash": blocks[0]["entriesHashList"][2]}]  # QLDB's own, as for a new table.
    write_export(tmp_path / "export", journal, blocks)
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    assert run(["import", "qldb", str(tmp_path / "export")]) == 0

    driver = Driver(node.url, "dmv")
    (committed,) = driver.run("SELECT * FROM _ql_committed_Vehicle")
    assert ion_hash(committed) == ion_hash(blocks[3]["revisions"][0])
    history = driver.run("SELECT * FROM history(Vehicle)")
    assert {ion_hash(each) for each in history} == {ion_hash(blocks[n]["revisions"][0]) for n in (1, 3)}
    history = driver.run("SELECT * FROM history(Bike)")
    found = [blocks[3]["revisions"][1], blocks[4]["revisions"][0], blocks[5]["revisions"][0]]
    assert {ion_hash(each) for each in history} == {ion_hash(each) for each in found}
    driver.run("UPDATE Vehicle SET n = 3")

    qldb: Any = client("qldb", node.url)
    newest = qldb.get_digest(Name="dmv")
    kept = {"IonText": f'{{strandId:"{journal.strand}",sequenceNo:5}}'}
    for tip, digest in ((kept, tree.root(journal.hashes)), (newest["DigestTipAddress"], newest["Digest"])):
        for block in blocks:
            address = {"IonText": write_text(block["blockAddress"])}
            found = qldb.get_block(Name="dmv", BlockAddress=address, DigestTipAddress=tip)
            assert ion_hash(read_text(found["Block"]["IonText"])) == ion_hash(block)
            assert tree.follow(block["blockHash"], read_text(found["Proof"]["IonText"])) == digest
            for revision in block.get("revisions", ()):
                if "metadata" not in revision:
                    continue
                document = revision["metadata"]["id"]
                asked = {"BlockAddress": address, "DocumentId": document, "DigestTipAddress": tip}
                found = qldb.get_revision(Name="dmv", **asked)
                assert ion_hash(read_text(found["Revision"]["IonText"])) == ion_hash(revision)
                assert tree.follow(revision["hash"], read_text(found["Proof"]["IonText"])) == digest


@pytest.fixture(autouse=True)
def uncached_tiles(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes the node recompute hashes from the journal, as it does in a large ledger."""
    for name, value in (("TILE_HEIGHT", 1), ("TILE_BLOCKS", 2), ("TILES_CACHED", 0)):
        monkeypatch.setattr(f"node.qldb.strand_tree.{name}", value)
