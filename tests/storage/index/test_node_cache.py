"""The cache of tree nodes: its bounds, and the reads that a load needs."""

import random

from storage import limits
from storage.database.cache_sizes import CacheSizes
from storage.index.node_cache import NodeCache
from tests.storage.index.replica import Replica
from tests.storage.index.test_provable import Books

ROW = bytes(10_000)


def test_a_load_reads_each_new_key_once_and_no_node(monkeypatch):
    books, chance, read = Books(), random.Random(1), []
    books.apply(books.provable())
    get = books.disk.get
    for _ in range(4):
        read.clear()
        documents = {
            f"k{chance.getrandbits(64)}": {"account": str(chance.randrange(50)), "amount": "1.00"}
            for _ in range(100)
        }
        books.apply(books.write(*documents.items()), books.seal())
        monkeypatch.setattr(books.disk, "get", lambda key: read.append(key) or get(key))
    current = [key for key in read if key.startswith(b"C")]
    assert 90 < len(current) == len(set(current))
    assert not [key for key in read if key.startswith(b"p")]
    books.check_roots()


def test_an_erased_value_leaves_the_cache(monkeypatch):
    places, written = set(), NodeCache.written

    def noting(cache, nodes):
        places.update((cache, path) for path in nodes)
        written(cache, nodes)

    def cached():
        return b"".join(cache.get(path) or b"" for cache, path in places)

    monkeypatch.setattr(NodeCache, "written", noting)
    books = Books()
    books.apply(books.provable())
    books.apply(books.post("a", account="secret"), *[books.post(f"k{n}") for n in range(100)], books.seal())
    assert b"secret" in cached()
    books.apply(books.erase("a"))
    assert b"secret" not in cached()


def test_the_caches_of_a_store_share_their_bounds(monkeypatch):
    monkeypatch.setattr(CacheSizes, "index_nodes_size_bytes", 35_000)
    monkeypatch.setattr(limits, "INDEX_TREES_CACHED_MAX", 2)
    disk = Replica().disk
    first, second, third, of_another_store = *(NodeCache(disk) for _ in range(3)), NodeCache(Replica().disk)
    of_another_store.written({"a": ROW})
    first.written({"a": ROW, "b": ROW})
    first.written({"a": ROW})
    second.written({"a": ROW, "b": ROW})
    assert [each.get(path) for each in (first, second) for path in "ab"] == [ROW, None, ROW, ROW]
    second.written({"a": None, "b": b"new"})
    third.written({"a": b"small"})
    assert [first.get("a"), second.get("a"), second.get("b")] == [None, None, b"new"]
    assert (first.size_bytes, of_another_store.get("a")) == (0, ROW)
