"""Work that must not follow a ledger's size or age, counted at two small sizes."""

import json
import random
import tracemalloc

import pytest

from node.api.v1.backups import BACKUP_REQUEST_SIZE_BYTES_MAX
from node.qldb import strand_tree
from node.qldb.strand import Strands
from stele.client import Client
from stele.client.admin import database_copy
from stele.qldb import tree
from stele.wire.cluster import DatabaseFile
from storage.journal.blocks import Journal

pytestmark = pytest.mark.system


@pytest.mark.parametrize("blocks", [6, 18])
@pytest.mark.parametrize(("newest", "cursor"), [("true", "last_seq"), ("false", "first_seq")])
def test_a_page_of_acts_reads_few_large_blocks(node, ledger, monkeypatch, blocks, newest, cursor):
    base = f"/v1/ledgers/{ledger}"
    puts = [{"op": "put", "table": "cars", "key": f"k{n}", "data": {}} for n in range(10)]
    for number in range(blocks):
        assert node.ask("POST", f"{base}/transactions", {"operations": puts}).status < 300
        node.ask("PUT", f"{base}/tables/t{number}")
    whole = node.ask("GET", f"{base}/acts?newest={newest}").json["acts"]
    read, read_blocks = [], Journal.blocks

    def counted(journal, seqs):
        for each in read_blocks(journal, seqs):
            read.append(each)
            yield each

    monkeypatch.setattr(Journal, "blocks", counted)
    monkeypatch.setattr("node.service.journal_acts.SEARCH_REVISIONS_MAX", 20)
    page = node.ask("GET", f"{base}/acts?newest={newest}").json
    assert len(read) <= 6
    paged = page["acts"]
    while page.get("next") is not None:
        page = node.ask("GET", f"{base}/acts?newest={newest}&{cursor}={page['next']}").json
        paged += page["acts"]
    assert paged == whole


def test_qldb_s_proofs_are_recomputed_from_the_journal(node, ledger, monkeypatch):
    monkeypatch.setattr(strand_tree, "TILES_CACHED", 1)
    node.fill(ledger, 3 * strand_tree.TILE_BLOCKS)
    store = node.node.services.store

    async def check():
        strand, hashes = await Strands(store).of(ledger), [bytes(32)]
        for seq in range(strand.size):
            hashes.append(tree.dot(store.journal(ledger).leaf_hash(seq), hashes[-1]))
        for size in (1, 127, 128, 129, 256, 300, strand.size):
            assert strand.digest(size) == tree.root(hashes[1 : size + 1])
            for number in (0, size // 2, size - 1):
                assert strand.proof(number, size) == tree.path(hashes[1 : size + 1], number)
                assert [strand.previous_hash(number), strand.block_hash(number)] == hashes[
                    number : number + 2
                ]
        assert strand.number(strand.size) is None

    node.run(check())


def test_qldb_s_tree_takes_about_a_byte_for_each_block(monkeypatch):
    monkeypatch.setattr(strand_tree, "TILES_CACHED", 1)
    built, seeded, held = strand_tree.StrandTree(None), random.Random(1), []
    only_tree = [tracemalloc.Filter(True, strand_tree.__file__)]
    tracemalloc.start()
    try:
        for _ in range(2):
            for _ in range(4_096):
                built.append(seeded.randbytes(32))
            held.append(
                sum(each.size for each in tracemalloc.take_snapshot().filter_traces(only_tree).traces)
            )
    finally:
        tracemalloc.stop()
    assert held[1] - held[0] < 2 * 4_096


async def test_a_backup_may_know_more_files_than_a_request_can_name(node, ledger):
    longest = {"name": "1234567890.sst", "size_bytes": 10**10, "modified_us": 10**15}
    assert database_copy.KNOWN_FILES_MAX * len(json.dumps(longest)) < BACKUP_REQUEST_SIZE_BYTES_MAX
    known = [DatabaseFile(f"{10**8 + n}.sst", 4 << 20, 10**15) for n in range(60_000)]
    async with Client(node.url) as client, client.copy_database("former", known) as copy:
        for file in copy.head.files:
            assert sum([len(piece) async for piece in copy.read(file)]) == file.size_bytes
