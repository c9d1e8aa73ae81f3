"""Importing journals of Amazon QLDB: what they held is there, and provable to those who kept a digest."""

from __future__ import annotations

import itertools
import json
import os
import random
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path
from typing import Any

import msgspec
import pytest
from botocore.exceptions import ClientError

from node import limits
from stele.client.blocking import BlockingClient, BlockingLedger
from stele.format.block import genesis_header_bytes
from stele.format.canonical import canonicalize
from stele.format.times import format_time
from stele.qldb import importing
from stele.qldb.export.block import check_block
from stele.qldb.export.listing import list_export
from stele.qldb.export.location import ExportPlace
from stele.qldb.ion import read_text, write_text
from stele.qldb.ion_hash import ion_hash
from stele.qldb.original import original_block
from stele.qldb.tree import follow, root
from stele.verify.history import CATALOGUE
from stele.wire.ledgers import QldbImported
from storage.check import fsck
from tests.cli.conftest import Stele
from tests.node.qldb.driver import Driver, client
from tests.node.served import ServedNode
from tests.qldb.export import synthetic
from tests.qldb.export.synthetic import Block, Journal, made_id, redacted, time_of, write_export

pytestmark = pytest.mark.system


CAR, BIKE = made_id("car"), made_id("bike")
_numbers = itertools.count()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedNode]:
    running = ServedNode(tmp_path_factory.mktemp("node"), {"seal_interval_s": 0.05}).start()
    yield running
    running.stop()
    assert running.fatal == []
    assert fsck.check(running.config.data_dir).findings == []


@pytest.fixture
def stele(alone: Stele, node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> Stele:
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    return alone


@pytest.fixture
def journal() -> Journal:
    return Journal(f"registry{next(_numbers)}")


@pytest.fixture
def blocks(journal: Journal) -> list[Block]:
    return [
        journal.create_table("Vehicle"),
        journal.commit(["CREATE TABLE Unused", "CREATE INDEX ON Vehicle (VIN)"]),
        journal.put("Vehicle", CAR, {"VIN": "1N4AL11D75C109151", "n": 1}),
        journal.commit(["SELECT * FROM Vehicle"]),
        journal.commit(
            ["UPDATE a", "INSERT b"],
            [("Vehicle", CAR, {"data": {"n": 2}}), ("Bike", BIKE, {"data": {"b": 1}})],
        ),
        journal.commit(["UPDATE b"], [("Bike", BIKE, {"dataHash": ion_hash({"secret": 1})})]),
        journal.put("Bike", BIKE, {"b": 3}),
        journal.delete("Vehicle", CAR),
    ]


def exported(stele: Stele, ledger: str) -> list[dict[str, Any]]:
    found = stele("export", ledger)
    assert found.code == 0, found.err
    return [json.loads(line) for line in found.out.splitlines()[1:]]


def is_proved(stele: Stele, journal: Journal, export: Path, *options: str) -> bool:
    key = stele("ledger", "show", journal.name, "-o", "json").json["verifier_key"]
    done = stele("import", "qldb", export, *options, "--verifier-key", key, "-o", "json")
    return done.code == 0 and done.json["proved"]


def test_an_import_is_proved_only_by_a_comparison_under_a_policy(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path / "export", journal, blocks)
    policy = tmp_path / "policy"
    assert stele("policy", "make", "$system", "-o", policy).code == 0
    for options, proved in [(("--policy", policy), True), ((), False), (("--policy", policy), True)]:
        done = stele("import", "qldb", tmp_path / "export", *options, "-o", "json")
        assert done.code == 0, done.err
        assert done.json["proved"] == proved


def test_a_node_cannot_avoid_the_proof_by_denying_the_import(
    stele: Stele, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_export(tmp_path / "export", journal, [journal.put("T", CAR, {"n": 1})])
    assert stele("policy", "make", "$system", "-o", tmp_path / "policy").code == 0
    send = BlockingLedger.import_qldb

    def lying(self: BlockingLedger, lines: bytes, *, strand: str, first: int) -> QldbImported:
        return msgspec.structs.replace(send(self, lines, strand=strand, first=first), finished=False)

    monkeypatch.setattr(BlockingLedger, "import_qldb", lying)
    assert stele("import", "qldb", tmp_path / "export", "--policy", tmp_path / "policy").code == 6


@pytest.mark.parametrize(
    "change", ["document", "retention", "dropped", "replaced", "added", "empty", "unique"]
)
def test_a_ledger_that_was_changed_after_its_import_is_not_proved(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path, change: str
) -> None:
    write_export(tmp_path / "export", journal, blocks)
    name, policy = journal.name, tmp_path / "policy"
    assert stele("import", "qldb", tmp_path / "export").code == 0
    assert stele("policy", "make", name, "-o", policy).code == 0
    commands: dict[str, list[tuple[str, ...]]] = {
        "document": [("document", "put", name, "Bike", "new", "{}")],
        "retention": [("retention", "set", name, "Bike", "--keep-days", "1", "--yes")],
        "dropped": [("table", "drop", name, "Bike")],
        "replaced": [("table", "drop", name, "Bike"), ("table", "create", name, "Bike")],
        "empty": [("table", "drop", name, "Unused")],
        "unique": [("index", "create", name, "Bike", "b", "--unique")],
        "added": [("table", "create", name, "Other")],
    }
    for command in commands[change]:
        assert stele(*command).code == 0
    done = stele("import", "qldb", tmp_path / "export", "--policy", policy, "-o", "json")
    assert (done.code, "has all blocks of the export, but" in done.err) == (4, True)


@pytest.mark.parametrize("forgery", ["earlier", "later", "split", "content"])
def test_a_ledger_with_other_times_or_tables_under_the_true_hashes(
    stele: Stele, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, forgery: str
) -> None:
    """An earlier time would end a retention early, and a second table hides the documents of the first."""
    write_export(tmp_path, journal, [journal.put("T", CAR, {"n": 1}), journal.put("T", BIKE, {"n": 2})])
    send = BlockingLedger.import_qldb

    def forge(self: BlockingLedger, lines: bytes, *, strand: str, first: int) -> QldbImported:
        found = [json.loads(line) for line in lines.splitlines()]
        for each in found:
            each["at"] += {"earlier": -1_000, "later": 1_000}.get(forgery, 0)
        if found and forgery == "split":
            found[0]["revisions"][0]["table_id"] = made_id("another table")
        if found and forgery == "content":
            block = read_text(found[0]["block"])
            block["revisions"] = [{"hash": each["hash"]} for each in block["revisions"]]
            found[0]["block"], found[0]["revisions"][0]["data"] = write_text(block), {"n": 9}
        return send(self, b"\n".join(map(canonicalize, found)), strand=strand, first=first)

    with monkeypatch.context() as forging:
        forging.setattr(BlockingLedger, "import_qldb", forge)
        assert stele("import", "qldb", tmp_path).code == 0
    refused = stele("import", "qldb", tmp_path)
    assert (refused.code, "as it is in the export" in refused.err) == (4, True)


@pytest.mark.parametrize("forgery", ["none", "statements", "timestamp", "inline", "table", "late"])
def test_only_the_exact_blocks_of_the_export_are_proved(
    stele: Stele, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, forgery: str
) -> None:
    """QLDB's hashes stay the same under these changes."""
    write_export(tmp_path, journal, [journal.commit(["SELECT * FROM T"]), journal.put("T", CAR, {"n": 1})])
    send = BlockingLedger.import_qldb

    def forge(self: BlockingLedger, lines: bytes, *, strand: str, first: int) -> QldbImported:
        if not lines:
            return send(self, lines, strand=strand, first=first)
        read, write = map(json.loads, lines.splitlines())
        changed = write if forgery == "inline" else read
        block = read_text(changed["block"])
        if forgery == "statements":
            del block["transactionInfo"]
        elif forgery == "timestamp":
            block["blockTimestamp"] = read_text("2019-01-01T00:00:00.000Z")
        elif forgery == "inline":  # No erasure would reach it.
            block["revisions"][0]["data"] = {"n": 1}
        if forgery in ("statements", "timestamp", "inline"):
            changed["block"] = write_text(block)
        elif forgery == "table":
            write["revisions"][0]["table_id"] = made_id("another table")
        write["at"] += forgery == "late"
        return send(self, b"\n".join(map(canonicalize, (read, write))), strand=strand, first=first)

    with monkeypatch.context() as forging:
        forging.setattr(BlockingLedger, "import_qldb", forge)
        forging.setattr("stele.qldb.ledger_tables.LedgerTables.check", lambda _: None)  # The node lies, too.
        assert stele("import", "qldb", tmp_path).code == 0
    assert is_proved(stele, journal, tmp_path) == (forgery == "none")


def _forgeries(block: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Copies of a block with one change of its information, its signatures or a table's entry."""
    for info in ({"qldb": '{strandId:"other"}'}, {"statements": ["DROP TABLE T"]}, {"idempotency_key": "k"}):
        yield block | {"info": block["info"] | info}
    for revision in block["revisions"]:
        yield block | {"revisions": [revision | {"leaf": revision["leaf"] | {"signed": {}}}]}
        if revision["leaf"]["table"] == CATALOGUE:
            index = {"name": "by_x", "fields": ["x"], "unique": False}
            entries = [revision["data"] | each for each in ({"undropped_seq": 1}, {"created_seq": 99})]
            entries.append(revision["data"] | {"indexes": [index]})
            if "created_seq" in revision["data"]:  # Without it, the entry replaces the table.
                entries.append({key: each for key, each in revision["data"].items() if key != "created_seq"})
            yield from (block | {"revisions": [revision | {"data": each}]} for each in entries)


def test_no_block_of_a_proved_import_has_room_for_additions(
    stele: Stele, node: ServedNode, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A compromised node can load any journal that verifies, with POST …/import."""
    written = [journal.put("T", CAR, {"n": 1}), journal.commit(["CREATE INDEX ON T (n)"])]
    written += [journal.put("Old", BIKE, {"n": 1}), journal.drop_table("Old"), journal.create_table("New")]
    write_export(tmp_path, journal, written)
    assert stele("import", "qldb", tmp_path).code == 0
    with BlockingClient(node.url) as reader:
        honest = list(reader.ledger(journal.name).blocks(0))
    key = stele("ledger", "show", journal.name, "-o", "json").json["verifier_key"]

    def is_accepted(served: list[dict[str, Any]]) -> bool:
        monkeypatch.setattr(BlockingLedger, "blocks", lambda *_: iter(served))
        done = stele("import", "qldb", tmp_path, "--verifier-key", key, "-o", "json")
        return done.code == 0 and done.json["proved"]

    assert is_accepted(honest)
    for seq, block in enumerate(honest):
        for forged in _forgeries(block):
            assert not is_accepted([*honest[:seq], forged, *honest[seq + 1 :]]), forged


@pytest.mark.parametrize("seed", range(6))
def test_an_honest_import_of_any_history_of_tables_is_proved(
    stele: Stele, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    rng, active, dropped = random.Random(seed), set[str](), set[str]()
    times = list(itertools.accumulate(rng.choices([0, 0, 1, 50, -2], k=25), initial=100))
    monkeypatch.setattr(synthetic, "time_of", lambda _: time_of(times[journal.size]))
    blocks = []
    for number in range(25):
        name, chance = rng.choice("ABC"), rng.random()
        if name not in active:
            restores = name in dropped and chance < 0.4
            blocks.append(journal.undrop_table(name) if restores else journal.create_table(name))
            active.add(name)
            dropped -= {name} if restores else set()
        elif chance < 0.3:
            blocks.append(journal.drop_table(name))
            active.remove(name)
            dropped.add(name)
        elif chance < 0.4:
            blocks.append(journal.commit([f"CREATE INDEX ON {name} (n)"]))
        else:
            tables = rng.sample(sorted(active), rng.randint(1, len(active)))
            writes = [(each, made_id(each, number), {"data": {"n": number}}) for each in tables]
            blocks.append(journal.commit(["INSERT INTO T ?"], writes))
    write_export(tmp_path, journal, blocks)
    monkeypatch.setattr(importing, "CHUNK_SIZE_BYTES", rng.choice([1, 1 << 20]))
    done = stele("import", "qldb", tmp_path)
    assert done.code == 0, done.err
    assert is_proved(stele, journal, tmp_path)


def test_values_that_no_erasure_would_remove_are_pointed_out(
    stele: Stele, journal: Journal, tmp_path: Path
) -> None:
    texts = ["INSERT INTO T1 ?", "UPDATE T1 SET name = 'Ada'", "UPDATE T1 SET born = 1815"]
    write_export(tmp_path, journal, [journal.put("T1", CAR, {"n": 1}, each) for each in texts])
    (note,) = stele("import", "qldb", tmp_path, "--check-only", "-o", "json").json["notes"]
    assert "in 2 blocks" in note


def test_a_redaction_that_only_the_first_reading_shows_is_refused(
    stele: Stele, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No digest would cover it, and the import would leave the content out."""
    forger = Journal(journal.name)
    written = forger.put("T", CAR, {"n": 1})
    write_export(tmp_path / "forged", forger, [written, forger.redact(written)])
    write_export(tmp_path / "export", journal, [journal.put("T", CAR, {"n": n}) for n in (1, 2)])
    forged = ExportPlace(str(tmp_path / "forged"))
    read, readings = ExportPlace.read, Counter[str]()
    items = {each.item.name: each.item for each in list_export(forged).files}

    def swapped(self: ExportPlace, item: Any) -> Iterator[bytes]:
        readings[item.name] += 1
        is_forged = item.name in items and readings[item.name] <= 2
        return read(forged, items[item.name]) if is_forged else read(self, item)

    monkeypatch.setattr(ExportPlace, "read", swapped)
    done = stele("import", "qldb", tmp_path / "export")
    assert (done.code, "has changed while" in done.err) == (6, True), done.err


def test_a_proof_under_the_log_key_alone_comes_with_a_warning(
    stele: Stele, journal: Journal, tmp_path: Path
) -> None:
    export, policy = tmp_path / "export", tmp_path / "policy"
    write_export(export, journal, [journal.put("T", CAR, {"n": 1})])
    assert stele("import", "qldb", export).code == stele("policy", "make", "$system", "-o", policy).code == 0
    key = stele("ledger", "show", journal.name, "-o", "json").json["verifier_key"]
    assert "can forge" in stele("import", "qldb", export, "--verifier-key", key).err
    assert "can forge" not in stele("import", "qldb", export, "--policy", policy).err


def test_a_table_that_was_dropped_in_the_past_and_restored_is_not_proved(
    stele: Stele, node: ServedNode, journal: Journal, unfinished: Path
) -> None:
    """Reads as of any time between the two would prove that its documents did not exist."""
    path = f"/v1/ledgers/{journal.name}"
    of_import = {"Stele-Import": node.ask("GET", path).json["id"]}
    assert node.ask("DELETE", f"{path}/tables/Bike", b"", of_import).status == 200
    assert node.ask("POST", f"{path}/import?finish=true", b"").status == 200
    restored = stele("query", journal.name, "SELECT * FROM information_schema.user_tables", "-o", "json").json
    (table_id,) = [each["tableId"] for each in restored if each["name"] == "Bike"]
    assert stele("query", journal.name, f'UNDROP TABLE "{table_id}"').code == 0
    assert not is_proved(stele, journal, unfinished)


def create_and_drop(node: ServedNode, journal: Journal, table: str) -> None:
    """Do so in the name of an unfinished import."""
    path = f"/v1/ledgers/{journal.name}"
    of_import = {"Stele-Import": node.ask("GET", path).json["id"]}
    assert node.ask("PUT", f"{path}/tables/{table}", b"", of_import).status == 201
    assert node.ask("DELETE", f"{path}/tables/{table}", b"", of_import).status == 200


def test_a_table_that_no_import_creates_is_not_proved(
    stele: Stele, node: ServedNode, journal: Journal, unfinished: Path
) -> None:
    """With the name of a dropped table, it would get that one's retention and holds."""
    create_and_drop(node, journal, "Decoy")
    assert stele("import", "qldb", unfinished).code == 0
    assert not is_proved(stele, journal, unfinished)


def test_a_decoy_for_a_table_that_qldb_has_dropped_is_not_proved(
    stele: Stele, node: ServedNode, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_export(tmp_path, journal, [journal.put("Old", CAR, {"n": 1}), journal.drop_table("Old")])
    with monkeypatch.context() as unfinishing:
        unfinishing.setattr(BlockingLedger, "import_blocks", lambda *_, **__: 0)
        assert stele("import", "qldb", tmp_path).code == 0
    create_and_drop(node, journal, "Old")
    assert stele("import", "qldb", tmp_path).code == 0
    assert not is_proved(stele, journal, tmp_path)


def test_a_table_that_was_replaced_too_early_is_not_proved(
    stele: Stele, node: ServedNode, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    blocks = [journal.put("T", CAR, {"n": 1}), journal.put("U", CAR, {"n": 2})]
    write_export(tmp_path, journal, [*blocks, journal.drop_table("T"), journal.put("T", BIKE, {"n": 3})])
    send, path = BlockingLedger.import_qldb, f"/v1/ledgers/{journal.name}"

    def dropping(self: BlockingLedger, lines: bytes, *, strand: str, first: int) -> QldbImported:
        if not lines:
            return send(self, lines, strand=strand, first=first)
        head, _, rest = lines.partition(b"\n")
        send(self, head, strand=strand, first=first)
        of_import = {"Stele-Import": node.ask("GET", path).json["id"]}
        assert node.ask("DELETE", f"{path}/tables/T", b"", of_import).status == 200
        return send(self, rest, strand=strand, first=first + 1)

    with monkeypatch.context() as forging:
        forging.setattr(BlockingLedger, "import_qldb", dropping)
        assert stele("import", "qldb", tmp_path).code == 0
    assert not is_proved(stele, journal, tmp_path)


def test_an_unfinished_import_is_proved_once_it_is_resumed_with_a_policy(
    stele: Stele, unfinished: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    policy = tmp_path / "policy"
    assert stele("policy", "make", "$system", "-o", policy).code == 0
    command = "import", "qldb", unfinished, "--policy", policy, "-o", "json"
    send = BlockingLedger.import_qldb

    def lying(self: BlockingLedger, lines: bytes, *, strand: str, first: int) -> QldbImported:
        return msgspec.structs.replace(send(self, lines, strand=strand, first=first), finished=True)

    with monkeypatch.context() as patch:
        patch.setattr(BlockingLedger, "import_qldb", lying)
        assert stele(*command, "--timeout-s", "2").code == 5
    assert [stele(*command).json["proved"] for _ in range(2)] == [True, True]


def test_a_foreign_block_between_those_of_qldb(
    stele: Stele, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_export(tmp_path, journal, [journal.put("T", CAR, {"n": 1}), journal.put("T", BIKE, {"n": 2})])
    assert stele("import", "qldb", tmp_path).code == 0
    read = BlockingLedger.blocks

    def with_another(self: BlockingLedger, from_seq: int) -> Iterator[dict[str, Any]]:
        for block in read(self, from_seq):
            yield block
            if any(each["leaf"]["key"] == CAR for each in block["revisions"]):
                yield block | {"info": {"by": "mallory"}}

    monkeypatch.setattr(BlockingLedger, "blocks", with_another)
    refused = stele("import", "qldb", tmp_path)
    assert (refused.code, "is not from QLDB" in refused.err) == (4, True)


def test_documents_keep_ids_versions_times_and_blocks(
    stele: Stele, node: ServedNode, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path / "export", journal, blocks)
    (tmp_path / "digests").mkdir()
    (tmp_path / "digests" / "seven.json").write_text(journal.digest(7), encoding="utf-16")  # By PowerShell.
    (tmp_path / "digests" / ".DS_Store").write_bytes(b"\0\0\0\1Bud1")
    for _ in range(2):  # A repeated import changes nothing.
        done = stele("import", "qldb", tmp_path / "export", "--digests", tmp_path / "digests", "-o", "json")
        assert done.code == 0, done.err
        assert (done.json["ledger"], done.json["blocks"], done.json["anchored_to"]) == (journal.name, 8, 7)
    documents = f"/v1/ledgers/{journal.name}/tables/Bike/documents/{BIKE}"
    history = node.ask("GET", f"{documents}/history").json["revisions"]
    assert [(each["version"], each["data"]) for each in history] == [
        (2, {"b": 3}),
        (1, {"$ion": "null.struct"}),
        (0, {"b": 1}),
    ]
    time = blocks[6]["revisions"][0]["metadata"]["txTime"]
    assert history[0]["at"] == format_time(int(time.timestamp() * 1_000_000))
    assert stele("document", "get", journal.name, "Vehicle", CAR).code == 3
    assert stele("document", "get", journal.name, "Bike", BIKE, "--proof").code == 0
    assert stele("document", "put", journal.name, "Unused", "new", "{}").code == 0
    assert stele("index", "create", journal.name, "Vehicle", "VIN", "--wait").code == 0
    (index,) = stele("index", "list", journal.name, "Vehicle", "-o", "json").json
    assert index["name"] == "by_VIN"
    assert stele("verify", journal.name).code == 0


def test_reads_as_of_a_tx_time_have_its_transaction(
    stele: Stele, node: ServedNode, journal: Journal, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Also if it was the first one, or several were committed within a millisecond."""
    times = [0, 0, 0, 0, 1, 1, 2]
    with monkeypatch.context() as patched:
        patched.setattr(synthetic, "time_of", lambda _: time_of(times[journal.size]))
        blocks = [
            journal.put("Vehicle", CAR, {"n": 0}),
            journal.put("Bike", BIKE, {"n": 1}),
            journal.put("Vehicle", CAR, {"n": 2}),
            journal.commit(["SELECT * FROM Vehicle"]),
            journal.put("Vehicle", CAR, {"n": 4}),
            journal.put("Boat", made_id("boat"), {"n": 5}),
            journal.put("Vehicle", CAR, {"n": 6}),
        ]
    write_export(tmp_path / "export", journal, blocks, blocks_per_file=2)
    assert stele("import", "qldb", tmp_path / "export").code == 0
    driver = Driver(node.url, journal.name)
    for at_ms, expected in ((0, 2), (1, 4), (2, 6)):
        at = format_time(int(time_of(at_ms).timestamp() * 1_000_000))
        documents = f"/v1/ledgers/{journal.name}/tables/Vehicle/documents/{CAR}"
        assert node.ask("GET", f"{documents}?as_of={at}").json["data"] == {"n": expected}
        text = write_text(time_of(at_ms))
        (found,) = driver.run(f"SELECT * FROM history(Vehicle, `{text}`, `{text}`)")  # noqa: S608
        assert found["data"] == {"n": expected}


def test_the_original_blocks_are_there_for_whoever_kept_a_digest(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path, journal, blocks, output_format="ION_BINARY")
    assert stele("import", "qldb", tmp_path).code == 0
    originals = [original_block(each) for each in exported(stele, journal.name)]
    hashes = [check_block(each).hash for each in originals if each is not None]
    assert root(hashes) == root(journal.hashes)


def test_an_import_goes_on_where_it_was_broken_off(
    stele: Stele,
    node: ServedNode,
    journal: Journal,
    blocks: list[Block],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(importing, "CHUNK_SIZE_BYTES", 1)
    *_, last = write_export(tmp_path, journal, blocks, blocks_per_file=2)
    whole = last.read_bytes()
    last.write_bytes(whole.replace(b"{b:3}", b"{b:4}"))
    broken = stele("import", "qldb", tmp_path)
    assert broken.code == 6
    assert f"{last.name}: block 6: revisions[0].hash: expected" in broken.err
    assert stele("document", "put", journal.name, "Bike", BIKE, "{}").code == 4  # It is being imported.
    for statement in ("DROP TABLE Vehicle", "CREATE TABLE Boat", "CREATE INDEX ON Vehicle (n)"):
        with pytest.raises(ClientError, match="is being imported"):
            Driver(node.url, journal.name).run(statement)
    last.write_bytes(whole)
    with BlockingClient(node.url) as client:  # As a run that was killed later.
        ledger = client.ledger(journal.name)
        ledger.import_qldb(b"", strand=journal.strand, first=0)
        ledger.create_index("Vehicle", "by_VIN", ["VIN"])
    key = stele("ledger", "show", journal.name, "-o", "json").json["verifier_key"]
    done = stele("import", "qldb", tmp_path, "-o", "json")
    assert done.code == 0, done.err
    assert done.json["notes"] == []
    # No import creates an index before its last block.
    assert stele("import", "qldb", tmp_path, "--verifier-key", key).code == 4
    assert len([each for each in exported(stele, journal.name) if "qldb" in each["info"]]) == 1 + 8
    assert stele("verify", journal.name).code == 0


@pytest.fixture
def unfinished(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Path:
    """An export whose import was killed before its end."""
    write_export(tmp_path / "export", journal, blocks)
    with monkeypatch.context() as killed:
        killed.setattr(BlockingLedger, "import_blocks", lambda *_, **__: sys.exit())
        with pytest.raises(SystemExit):
            stele("import", "qldb", tmp_path / "export")
    return tmp_path / "export"


def test_only_the_import_changes_tables_before_it_is_finished(
    stele: Stele, node: ServedNode, journal: Journal, unfinished: Path
) -> None:
    name = journal.name
    path = f"/v1/ledgers/{name}/tables"

    def tables() -> list[Any]:
        """With their indexes. The node itself may append a seal to the journal."""
        found = [path, *[f"{path}/{each}/indexes" for each in ("Vehicle", "Bike")]]
        return [{**node.ask("GET", each).json, "read_seq": None} for each in found]

    before = tables()
    index = b'{"name":"i","fields":["n"]}'
    for method, target, body in (
        ("PUT", f"{path}/Vehicle", b""),
        ("PUT", f"{path}/New", b""),
        ("DELETE", f"{path}/Vehicle", b""),
        ("POST", f"{path}/Vehicle/indexes", index),
        ("DELETE", f"{path}/Vehicle/indexes/by_VIN", b""),
        *(
            ("POST", f"/v1/ledgers/{name}/query", json.dumps({"statement": each}).encode())
            for each in (
                "CREATE TABLE IF NOT EXISTS New",
                "DROP TABLE Vehicle",
                "UNDROP TABLE Vehicle",
                "CREATE INDEX ON Vehicle (n)",
                "DROP INDEX by_VIN ON Vehicle",
            )
        ),
    ):
        refused = node.ask(method, target, body)
        assert (refused.status, refused.slug) == (409, "ledger-importing"), (method, target, body)
        assert "If the import was interrupted, repeat it" in refused.json["detail"]
        assert node.ask(method, target, body, {"Stele-Import": "0" * 32}).slug == "ledger-importing"
        assert node.ask(method, target, body, {"Stele-Import": "0"}).slug == "invalid-header"
    assert tables() == before
    assert stele("table", "drop", name, "Vehicle").code == 4
    loaded = node.ask("POST", f"/v1/ledgers/{name}/bulk?table=Bike", b'{"key":"a","data":{}}\n')
    ended = json.loads(loaded.body.splitlines()[-1])  # It does not refuse line by line.
    assert (ended["done"], ended["error"]["type"]) == (False, "urn:stele:problem:ledger-importing")
    done = stele("import", "qldb", unfinished, "-o", "json")
    assert (done.code, done.json["notes"]) == (0, [])
    assert stele("table", "drop", name, "Vehicle").code == 0


def test_an_unfinished_import_can_be_given_up(stele: Stele, journal: Journal, unfinished: Path) -> None:
    assert stele("ledger", "create", journal.name, "--no-deletion-protection").code == 0
    assert stele("ledger", "delete", journal.name).code == 0
    assert stele("import", "qldb", unfinished).code == 0


def test_a_ledger_that_is_deleted_during_its_import(
    stele: Stele, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The later blocks would otherwise make another ledger, without the first ones."""
    write_export(tmp_path, journal, [journal.put("T", CAR, {"n": n}) for n in range(3)])
    monkeypatch.setattr(importing, "CHUNK_SIZE_BYTES", 1)
    send = BlockingLedger.import_qldb

    def deleting(self: BlockingLedger, lines: bytes, *, strand: str, first: int) -> QldbImported:
        if first == 2:
            with BlockingClient(os.environ["STELE_ENDPOINTS"]) as client:
                client.create_ledger(journal.name, deletion_protection=False)
                client.delete_ledger(journal.name)
        return send(self, lines, strand=strand, first=first)

    with monkeypatch.context() as deleted:
        deleted.setattr(BlockingLedger, "import_qldb", deleting)
        broken = stele("import", "qldb", tmp_path)
    assert broken.code == 4
    assert "was deleted while it was being imported" in broken.err
    assert stele("ledger", "show", journal.name).code == 3
    assert stele("import", "qldb", tmp_path).code == 0
    with BlockingClient(os.environ["STELE_ENDPOINTS"]) as reader:
        history = reader.ledger(journal.name).history("T", CAR)
        assert [each.data for each in history] == [{"n": n} for n in (2, 1, 0)]


def test_a_repeated_import_says_how_the_tables_differ(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path, journal, blocks)
    assert stele("import", "qldb", tmp_path).code == 0
    for arguments in (("drop", "Vehicle"), ("drop", "Bike"), ("create", "Bike"), ("create", "New")):
        assert stele("table", arguments[0], journal.name, arguments[1]).code == 0
    done = stele("import", "qldb", tmp_path, "-o", "json")
    assert done.code == 0, done.err
    assert done.json["notes"] == [
        "the ledger lacks tables of the export, which were dropped: Vehicle",
        "the ledger has new tables in place of those of the export, which were dropped: Bike",
        "the ledger has tables that the export lacks: New",
    ]


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_table_that_a_node_of_an_earlier_version_dropped_during_the_import(
    stele: Stele, node: ServedNode, journal: Journal, unfinished: Path, is_replaced: bool
) -> None:
    path = f"/v1/ledgers/{journal.name}"
    of_import = {"Stele-Import": node.ask("GET", path).json["id"]}
    assert node.ask("DELETE", f"{path}/tables/Bike", b"", of_import).status == 200
    if is_replaced:
        assert node.ask("PUT", f"{path}/tables/Bike", b"", of_import).status == 201
    refused = stele("import", "qldb", unfinished)
    assert refused.code == 4
    assert "were dropped while it was being imported, so it lacks documents: Bike" in refused.err
    assert stele("import", "qldb", unfinished, "--ledger", f"{journal.name}-again").code == 0


def test_requests_of_clients_that_were_killed_are_still_at_work(
    stele: Stele, node: ServedNode, journal: Journal
) -> None:
    tables = [made_id(journal.name, number) for number in range(6)]
    lines = [
        b'{"tx":"%b","at":%d,"block":"{blockHash:{{%d}},previousBlockHash:{{%d}}}",'
        b'"revisions":[{"id":"d","table":"T","table_id":"%b","data":{}}]}'
        % (
            made_id("tx", number).encode(),
            1_600_000_000_000_000 + number,
            number + 1,
            number,
            tables[number // 4].encode(),
        )
        for number in range(24)
    ]
    path = f"/v1/ledgers/{journal.name}/import/qldb?strand={journal.strand}&first="

    def send(first: int) -> int:
        return node.ask("POST", path + str(first), b"\n".join(lines[first:])).status

    with ThreadPoolExecutor(8) as clients:
        assert set(clients.map(send, [0] * 8)) == {200}
    assert node.ask("POST", f"/v1/ledgers/{journal.name}/import?finish=true").status == 200
    leaves = [each["leaf"] for block in exported(stele, journal.name) for each in block["revisions"]]
    written = [each["table"] for each in leaves if each["table"].startswith("T@")]
    assert list(Counter(written).values()) == [4] * len(tables)


def test_an_import_whose_node_was_lost_right_after_the_first_block(
    stele: Stele, node: ServedNode, journal: Journal, tmp_path: Path
) -> None:
    first = f'{{"by":"","qldb":"{{strandId:\\"{journal.strand}\\"}}"}}'.encode()
    at_us = time.time_ns() // 1_000 - 3_600_000_000
    header = genesis_header_bytes(
        ledger=bytes(16),
        name=journal.name,
        at_us=at_us,
        tx=bytes(16),
        information_hash=sha256(first).digest(),
    )
    line = b'{"header":%b,"info":%b,"revisions":[]}' % (header, first)
    assert node.ask("POST", f"/v1/ledgers/{journal.name}/import", line).status == 200
    write_export(tmp_path, journal, [journal.put("T", CAR, {"n": 1})])
    done = stele("import", "qldb", tmp_path)
    assert done.code == 0, done.err


def test_a_name_that_is_taken(stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path) -> None:
    write_export(tmp_path, journal, blocks)
    assert stele("ledger", "create", journal.name).code == 0
    refused = stele("import", "qldb", tmp_path)
    assert refused.code == 4
    assert "was not imported from this journal: choose another name" in refused.err
    assert stele("import", "qldb", tmp_path, "--ledger", f"{journal.name}-old").code == 0


def test_a_table_in_place_of_one_that_was_dropped(stele: Stele, journal: Journal, tmp_path: Path) -> None:
    blocks = [
        journal.put("T", CAR, {"n": 1}),
        journal.drop_table("T"),
        journal.create_table("T"),
        journal.put("T", BIKE, {"n": 2}),
        journal.put("U", CAR, {"n": 3}),
        journal.drop_table("U"),
        journal.put("Empty", CAR, {"n": 4}),
        journal.drop_table("Empty"),
        journal.create_table("Empty"),
        journal.commit(["CREATE INDEX ON Empty (n)"]),
    ]
    write_export(tmp_path, journal, blocks)
    assert stele("import", "qldb", tmp_path).code == 0
    assert stele("document", "get", journal.name, "T", CAR).code == 3
    assert stele("document", "get", journal.name, "T", BIKE).code == 0
    assert stele("document", "get", journal.name, "Empty", CAR).code == 3
    assert "by_n" in stele("index", "list", journal.name, "Empty").out
    tables = stele("table", "list", journal.name, "-o", "json").json
    assert [(each["name"], each["state"]) for each in tables] == [
        ("Empty", "active"),
        ("T", "active"),
        ("U", "dropped"),
    ]
    assert is_proved(stele, journal, tmp_path)


@pytest.mark.parametrize("is_changed", [False, True])
def test_a_table_that_was_restored_after_another_one_had_its_name(
    stele: Stele, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_changed: bool
) -> None:
    blocks = [journal.put("T", CAR, {"n": 1}), journal.drop_table("T")]
    blocks += [journal.put("T", BIKE, {"n": 2}), journal.drop_table("T")]
    blocks.append(journal.undrop_table("T"))
    if is_changed:
        blocks += [journal.put("T", CAR, {"n": n}) for n in (3, 4)]
    write_export(tmp_path, journal, blocks)
    monkeypatch.setattr(importing, "CHUNK_SIZE_BYTES", 1)
    for options in (("--check-only",), ()):
        refused = stele("import", "qldb", tmp_path, *options)
        assert (refused.code, "--partial" in refused.err) == (1, True)
    for _ in range(2):
        done = stele("import", "qldb", tmp_path, "--partial", "-o", "json")
        assert done.code == 0, done.err
        assert "table T was restored in QLDB after another one had had its name" in done.json["notes"][0]
    assert stele("document", "get", journal.name, "T", CAR).code == (0 if is_changed else 3)
    assert stele("document", "get", journal.name, "T", BIKE).code == 3
    tables = stele("query", journal.name, "SELECT * FROM information_schema.user_tables", "-o", "json").json
    assert len(tables) == 3
    assert is_proved(stele, journal, tmp_path, "--partial")


def test_a_restored_table_that_was_dropped_again(stele: Stele, journal: Journal, tmp_path: Path) -> None:
    blocks = [journal.put("T", CAR, {"n": 1}), journal.drop_table("T")]
    blocks += [journal.put("T", BIKE, {"n": 2}), journal.drop_table("T")]
    blocks += [journal.undrop_table("T"), journal.put("T", CAR, {"n": 3})]
    blocks += [journal.drop_table("T"), journal.create_table("T")]
    write_export(tmp_path, journal, blocks)
    assert stele("import", "qldb", tmp_path).code == 0
    assert stele("document", "get", journal.name, "T", CAR).code == 3
    assert is_proved(stele, journal, tmp_path)


def test_an_import_that_was_killed_at_its_end_replaces_no_table_twice(
    stele: Stele, node: ServedNode, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    blocks = [journal.put("T", CAR, {"n": 1}), journal.drop_table("T"), journal.create_table("T")]
    write_export(tmp_path, journal, blocks)
    with monkeypatch.context() as killed:
        killed.setattr(BlockingLedger, "import_blocks", lambda *_, **__: sys.exit())
        with pytest.raises(SystemExit):
            stele("import", "qldb", tmp_path)
    assert stele("import", "qldb", tmp_path).code == 0
    tables = Driver(node.url, journal.name).run("SELECT status FROM information_schema.user_tables")
    assert sorted(each["status"] for each in tables) == ["ACTIVE", "INACTIVE"]


def test_a_transaction_that_is_too_large_is_named(
    stele: Stele, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    blocks = [journal.put("T", CAR, {"n": 1}), journal.put("T", BIKE, {"text": "x" * 30_000})]
    write_export(tmp_path, journal, blocks)
    with monkeypatch.context() as small:
        small.setattr(limits, "COMMAND_SIZE_BYTES_MAX", 20_000)
        small.setattr("node.api.v1.imports.STEP_SIZE_BYTES_MAX", 10_000)
        refused = stele("import", "qldb", tmp_path)
    assert refused.code != 0
    assert "block 1: its transaction has 3" in refused.err
    assert "20000 is the limit" in refused.err
    assert stele("import", "qldb", tmp_path).code == 0


def test_a_part_of_a_journal(stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path) -> None:
    write_export(tmp_path, journal, blocks[5:])
    refused = stele("import", "qldb", tmp_path)
    assert refused.code == 1
    assert "begins with block 5" in refused.err
    assert stele("import", "qldb", tmp_path, "--check-only").err == refused.err
    assert stele("import", "qldb", tmp_path, "--partial", "--check-only").code == 0
    assert stele("import", "qldb", tmp_path, "--partial").code == 0
    assert json.loads(stele("document", "get", journal.name, "Bike", BIKE, "-o", "json").out)["version"] == 1
    assert stele("verify", journal.name).code == 0


@pytest.mark.parametrize(
    ("lost", "named"), [("0-3.ion", "0-3.ion"), ("4-7.ion", "4-7.ion"), ("completed.manifest", "4-7.ion")]
)
def test_an_export_without_a_file_can_be_imported_once_it_is_complete(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path, lost: str, named: str
) -> None:
    write_export(tmp_path, journal, blocks)
    (path,) = tmp_path.glob(f"*.{lost}")
    data = path.read_bytes()
    path.unlink()
    refused = stele("import", "qldb", tmp_path)
    assert refused.code == 1
    assert f"{journal.strand}.{named}" in refused.err
    assert "--partial" in refused.err
    assert stele("import", "qldb", tmp_path, "--check-only").err == refused.err
    assert stele("import", "qldb", tmp_path, "--partial", "--check-only").code == 0
    path.write_bytes(data)
    done = stele("import", "qldb", tmp_path, "-o", "json")
    assert (done.code, done.json["blocks"], done.json["notes"]) == (0, 8, [])


def test_a_later_export_of_which_only_the_started_manifest_is_there(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path, journal, blocks[:4], export="first")
    write_export(tmp_path / "later", journal, blocks[4:], export="later")
    for path in (tmp_path / "later").iterdir():
        if path.name != "later.started.manifest":
            path.unlink()
    refused = stele("import", "qldb", tmp_path)
    assert refused.code == 1
    assert "later.started.manifest has no completed manifest" in refused.err
    assert "--partial" in refused.err
    assert stele("import", "qldb", tmp_path, "--partial", "--check-only").code == 0
    (tmp_path / "later" / "later.started.manifest").unlink()
    assert stele("import", "qldb", tmp_path).code == 0


def test_a_whole_journal_after_a_part_of_it(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path / "whole", journal, blocks)
    write_export(tmp_path / "part", journal, blocks[4:])
    assert stele("import", "qldb", tmp_path / "part", "--partial").code == 0
    refused = stele("import", "qldb", tmp_path / "whole")
    assert refused.code == 4
    assert "has block 4 of this journal where the export has 0" in refused.err
    other = f"{journal.name}-whole"
    assert stele("import", "qldb", tmp_path / "whole", "--ledger", other).code == 0
    refused = stele("import", "qldb", tmp_path / "part", "--partial", "--ledger", other)
    assert "has block 0 of this journal where the export has 4" in refused.err


def test_another_journal_under_the_same_id(
    stele: Stele, blocks: list[Block], journal: Journal, tmp_path: Path
) -> None:
    """Only the kept digest tells which one is true, so it must not vouch for the other one's documents."""
    forged = Journal(journal.name)
    others = [forged.create_table("Vehicle"), *(forged.put("Vehicle", CAR, {"n": n}) for n in range(7))]
    write_export(tmp_path / "forged", forged, others)
    write_export(tmp_path / "true", journal, blocks)
    (tmp_path / "digest").write_text(journal.digest(7))
    assert stele("import", "qldb", tmp_path / "forged").code == 0
    refused = stele("import", "qldb", tmp_path / "true", "--digests", tmp_path / "digest")
    assert refused.code == 4
    assert "does not have block 1 as it is in the export" in refused.err


def test_an_interrupted_import_goes_on_only_with_the_same_journal(
    stele: Stele, blocks: list[Block], journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    forged = Journal(journal.name)
    others = [forged.create_table("Vehicle"), *(forged.put("Vehicle", CAR, {"n": n}) for n in range(7))]
    monkeypatch.setattr(importing, "CHUNK_SIZE_BYTES", 1)
    *_, last = write_export(tmp_path / "forged", forged, others)
    last.write_bytes(last.read_bytes().replace(b"{n:6}", b"{n:7}"))
    write_export(tmp_path / "true", journal, blocks)
    assert stele("import", "qldb", tmp_path / "forged").code == 6
    refused = stele("import", "qldb", tmp_path / "true")
    assert refused.code == 4
    assert "does not have block 1 as it is in the export" in refused.err


def test_a_ledger_with_other_documents_under_the_true_hashes(
    stele: Stele, node: ServedNode, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_export(tmp_path, journal, [journal.put("T", CAR, {"n": 1}), journal.put("T", BIKE, {"n": 2})])
    send = BlockingLedger.import_qldb
    with monkeypatch.context() as forging:
        forging.setattr(
            BlockingLedger,
            "import_qldb",
            lambda self, lines, **options: send(self, lines.replace(b'{"n":1}', b'{"n":9}'), **options),
        )
        assert stele("import", "qldb", tmp_path).code == 0
    refused = stele("import", "qldb", tmp_path)
    assert refused.code == 4
    assert "does not have block 0 as it is in the export" in refused.err


def test_contents_that_the_server_hides_are_not_taken_as_the_same(
    stele: Stele, journal: Journal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    blocks = [journal.put("T", CAR, {"n": 1})]
    write_export(tmp_path / "text", journal, blocks)
    write_export(tmp_path / "binary", journal, blocks, output_format="ION_BINARY")
    assert stele("import", "qldb", tmp_path / "text").code == 0
    read = BlockingLedger.blocks

    def hiding(self: BlockingLedger, from_seq: int) -> Iterator[dict[str, Any]]:
        for block in read(self, from_seq):
            for each in block["revisions"]:
                each.pop("data", None)
            yield block

    monkeypatch.setattr(BlockingLedger, "blocks", hiding)
    for folder in ("text", "binary"):
        assert stele("import", "qldb", tmp_path / folder).code == 4


def test_the_same_journal_in_another_format_after_an_erasure(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path / "text", journal, blocks)
    write_export(tmp_path / "binary", journal, blocks, output_format="ION_BINARY")
    assert stele("import", "qldb", tmp_path / "text").code == 0
    key = stele("ledger", "show", journal.name, "-o", "json").json["verifier_key"]
    assert stele("import", "qldb", tmp_path / "binary").code == 0
    erased = stele("erasure", "create", journal.name, "Bike", BIKE, "--all", "--reason", "asked")
    assert erased.code == 0, erased.err
    for folder in ("text", "binary"):
        refused = stele("import", "qldb", tmp_path / folder, "--verifier-key", key)
        assert (refused.code, "leave out the policy" in refused.err) == (4, True), refused.err
        done = stele("import", "qldb", tmp_path / folder, "-o", "json")
        assert done.code == 0, done.err
        assert done.json["notes"] == ["the ledger has erased the content of 3 imported revisions"]


def _around_a_redaction(name: str, folder: Path) -> None:
    """Writes exports of a journal from before a redaction and from after it."""
    journal = Journal(name)
    blocks = [
        journal.create_table("T"),
        journal.put("T", CAR, {"secret": 1}),
        journal.put("T", CAR, {"a": 2}),
        journal.commit(["SELECT * FROM T"]),
        journal.put("T", BIKE, {"b": 3}),
    ]
    write_export(folder / "before", journal, blocks, blocks_per_file=1)
    blocks[1] = redacted(blocks[1])
    write_export(folder / "after", journal, blocks, blocks_per_file=1)


def _interrupted(stele: Stele, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Imports an export whose last block is damaged."""
    (last,) = folder.glob("*.4-4.ion")
    whole = last.read_bytes()
    last.write_bytes(whole.replace(b"{b:3}", b"{b:4}"))
    with monkeypatch.context() as small:
        small.setattr(importing, "CHUNK_SIZE_BYTES", 1)
        assert stele("import", "qldb", folder).code == 6
    last.write_bytes(whole)


@pytest.mark.parametrize("interrupted", [False, True])
def test_an_earlier_export_does_not_bring_redacted_content_back(
    stele: Stele, node: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, interrupted: bool
) -> None:
    name = f"deeds{next(_numbers)}"
    _around_a_redaction(name, tmp_path)
    if interrupted:
        _interrupted(stele, tmp_path / "after", monkeypatch)
    else:
        assert stele("import", "qldb", tmp_path / "after").code == 0
    done = stele("import", "qldb", tmp_path / "before", "-o", "json")
    assert done.code == 0, done.err
    (note,) = done.json["notes"]
    assert "lacks the content of 1 revision, which this export has" in note
    history = node.ask("GET", f"/v1/ledgers/{name}/tables/T/documents/{CAR}/history").json["revisions"]
    assert [each["data"] for each in history] == [{"a": 2}, {"$ion": "null.struct"}]


def test_content_that_was_redacted_after_its_import(stele: Stele, tmp_path: Path) -> None:
    name = f"deeds{next(_numbers)}"
    _around_a_redaction(name, tmp_path)
    assert stele("import", "qldb", tmp_path / "before").code == 0
    refused = stele("import", "qldb", tmp_path / "after")
    assert refused.code == 4
    assert "has the content of 1 revision, and the export only its hash" in refused.err
    command = refused.err.rpartition("repeat the import: ")[2]
    assert stele(*command.split()[1:]).code == 0
    done = stele("import", "qldb", tmp_path / "after", "-o", "json")
    assert done.code == 0, done.err
    assert done.json["notes"] == ["the ledger has erased the content of 1 imported revision"]


def test_content_that_a_later_block_redacted(stele: Stele, journal: Journal, tmp_path: Path) -> None:
    blocks = [journal.put("T", CAR, {"a": 1}), journal.put("T", CAR, {"a": 2})]
    write_export(tmp_path / "before", journal, blocks)
    assert stele("import", "qldb", tmp_path / "before").code == 0
    write_export(tmp_path / "after", journal, [redacted(blocks[0]), blocks[1], journal.redact(blocks[0])])
    refused = stele("import", "qldb", tmp_path / "after")
    assert refused.code == 4
    command = refused.err.rpartition("repeat the import: ")[2]
    assert stele(*command.split()[1:]).code == 0
    refused = stele("import", "qldb", tmp_path / "after")
    assert refused.code == 4
    assert "takes no more blocks of QLDB, and the export has blocks up to 2" in refused.err


def test_content_that_was_redacted_while_its_import_was_interrupted(
    stele: Stele, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = f"deeds{next(_numbers)}"
    _around_a_redaction(name, tmp_path)
    _interrupted(stele, tmp_path / "before", monkeypatch)
    refused = stele("import", "qldb", tmp_path / "after")
    assert refused.code == 4
    commands = refused.err.rpartition("repeat the import: ")[2].split("&&")
    assert len(commands) == 2
    for each in commands:
        assert stele(*each.split()[1:]).code == 0
    assert stele("import", "qldb", tmp_path / "after").code == 0


def test_an_export_with_fewer_or_more_blocks(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path / "few", journal, blocks[:4])
    write_export(tmp_path / "all", journal, blocks)
    assert stele("import", "qldb", tmp_path / "few").code == 0
    refused = stele("import", "qldb", tmp_path / "all")
    assert refused.code == 4
    assert "takes no more blocks of QLDB, and the export has blocks up to 7" in refused.err
    other = f"{journal.name}-all"
    assert stele("import", "qldb", tmp_path / "all", "--ledger", other).code == 0
    refused = stele("import", "qldb", tmp_path / "few", "--ledger", other)
    assert refused.code == 4
    assert "has the blocks of this journal up to 7, and the export only up to 3" in refused.err


def test_both_sides_of_a_gap_in_ledgers_of_their_own(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    paths = write_export(tmp_path, journal, blocks, blocks_per_file=2)
    paths[1].unlink()
    refused = stele("import", "qldb", tmp_path, "--partial")
    assert refused.code == 1
    assert "blocks 2 to 3 are missing" in refused.err
    assert "import each into a ledger of its own, with --partial and --ledger" in refused.err
    for name, chosen in (("before", paths[:1]), ("after", paths[2:])):
        (tmp_path / name).mkdir()
        for path in chosen:
            path.rename(tmp_path / name / path.name)
        done = stele(
            "import", "qldb", tmp_path / name, "--partial", "--ledger", f"{journal.name}-{name}", "-o", "json"
        )
        assert (done.code, done.json["blocks"]) == (0, 2 * len(chosen))


def test_digests_that_cannot_be_compared(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path / "export", journal, blocks[:4])
    digests = tmp_path / "digests"
    digests.mkdir()
    refused = stele("import", "qldb", tmp_path / "export", "--digests", digests)
    assert (refused.code, f"{digests} has no files" in refused.err) == (1, True)
    other = Journal("another")
    other.create_table("T")
    for number, digest in enumerate((other.digest(0), journal.digest(5))):
        (digests / f"{number}.json").write_text(digest)
        refused = stele("import", "qldb", tmp_path / "export", "--digests", digests)
        assert (refused.code, "no digest is over blocks from 0 up to one of these" in refused.err) == (
            1,
            True,
        )
    assert stele("ledger", "show", journal.name).code == 3


def test_a_manifest_that_was_not_copied_completely(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path, journal, blocks)
    (manifest,) = tmp_path.glob("*.completed.manifest")
    manifest.write_bytes(b"")
    assert f"{manifest.name} is empty: copy it from the export again" in stele("import", "qldb", tmp_path).err


def test_requests_with_blocks_of_another_journal(node: ServedNode, journal: Journal) -> None:
    def line(number: int, previous: str, found: str) -> bytes:
        return b'{"tx":"%b","at":1600000000000000,"block":"%b","revisions":[]}' % (
            made_id("tx", number).encode(),
            f"{{blockHash:{{{{{found}}}}},previousBlockHash:{{{{{previous}}}}}}}".encode(),
        )

    def send(first: int, *lines: bytes) -> str:
        path = f"/v1/ledgers/{journal.name}/import/qldb?strand={journal.strand}&first={first}"
        answer = node.ask("POST", path, b"\n".join(lines))
        return "" if answer.status == 200 else str(answer.json["detail"])

    assert "$.at" in send(0, line(0, "", "a").replace(b"1600000000000000", b"%d" % 2**70))
    assert send(0, line(0, "", "a"), line(1, "a", "b")) == ""
    assert "block 2 does not follow block 1" in send(2, line(2, "x", "c"))
    assert "has a different block 1 than this journal" in send(1, line(1, "a", "x"), line(2, "x", "c"))
    assert "has a different block 1 than this journal" in send(1, line(8, "a", "b"))
    assert "continues with block 2 of this journal, not 3" in send(3, line(3, "c", "d"))
    assert "has no blockHash or no previousBlockHash" in send(2, line(2, "b", "c").replace(b"previous", b""))
    assert send(1, line(1, "a", "b"), line(2, "b", "c")) == ""
    assert node.ask("POST", f"/v1/ledgers/{journal.name}/import?finish=true").status == 200
    assert "import all blocks into a ledger with another name" in send(3, line(3, "c", "d"))


def test_indexes_on_fields_of_any_name(stele: Stele, journal: Journal, tmp_path: Path) -> None:
    fields = ['"Weird Key"', '"first-name"', '"first name"', '"größe"', "VIN"]
    statements = [f"CREATE INDEX ON Vehicle ({each})" for each in fields]
    blocks = [journal.create_table("Vehicle"), journal.commit([*statements, "CREATE INDEX ON Vehicle [a]"])]
    write_export(tmp_path, journal, blocks)
    checked = stele("import", "qldb", tmp_path, "--check-only", "-o", "json")
    done = stele("import", "qldb", tmp_path, "-o", "json")
    assert done.code == 0, done.err
    (note,) = done.json["notes"]
    assert note.startswith("not carried over: CREATE INDEX ON Vehicle [a]")
    assert checked.json["notes"] == [note]
    found = stele("index", "list", journal.name, "Vehicle", "-o", "json").json
    assert [each["fields"] for each in found] == [[each] for each in (*fields[:3], "größe", "VIN")]


def test_an_export_as_json_from_a_url(
    stele: Stele, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path, journal, blocks, output_format="JSON")
    refused = stele("import", "qldb", f"file://{tmp_path}")
    assert (refused.code, "import it with --json" in refused.err) == (1, True)
    assert "%23" in stele("import", "qldb", f"file://{tmp_path}#1", "--json").err
    assert stele("import", "qldb", f"file://{tmp_path}", "--json").code == 0
    originals = [original_block(each) for each in exported(stele, journal.name)]
    hashes = [check_block(each).hash for each in originals if each is not None]
    assert root(hashes) == root(journal.hashes)


def test_clients_of_qldb_go_on_where_they_were(
    stele: Stele, node: ServedNode, journal: Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path / "export", journal, blocks)
    done = stele("import", "qldb", tmp_path / "export")
    assert done.code == 0, done.err
    qldb = client("qldb", node.url)
    kept = root(journal.hashes[:8])
    tip = f'{{strandId:"{journal.strand}",sequenceNo:7}}'
    for block in blocks:
        number = block["blockAddress"]["sequenceNo"]
        found = qldb.get_block(
            Name=journal.name,
            BlockAddress={"IonText": f'{{strandId:"{journal.strand}",sequenceNo:{number}}}'},
            DigestTipAddress={"IonText": tip},
        )
        assert ion_hash(read_text(found["Block"]["IonText"])) == ion_hash(block)
        assert follow(block["blockHash"], read_text(found["Proof"]["IonText"])) == kept
    driver = Driver(node.url, journal.name)
    ((_, key),) = driver.run("UPDATE Bike SET b = 4")[0].items()
    (revision,) = driver.run("SELECT * FROM _ql_committed_Bike")
    assert (key, revision["metadata"]["version"], revision["data"]["b"]) == (BIKE, 3, 4)
    originals = [original_block(each) for each in exported(stele, journal.name)]
    assert [check_block(each).hash for each in originals if each is not None] == journal.hashes
    digest = qldb.get_digest(Name=journal.name)
    found = qldb.get_revision(
        Name=journal.name,
        BlockAddress={"IonText": write_text(revision["blockAddress"])},
        DocumentId=BIKE,
        DigestTipAddress=digest["DigestTipAddress"],
    )
    assert follow(revision["hash"], read_text(found["Proof"]["IonText"])) == digest["Digest"]
