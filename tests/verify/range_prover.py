"""Makes range proofs from a test journal, by the definition of the tree and without the node's code."""

import json
import os
from hashlib import sha256
from itertools import groupby
from typing import NamedTuple

import msgspec

from stele.format.canonical import canonicalize
from stele.format.merkle import leaf_hash
from stele.rules.declaration import Declaration, Field
from stele.rules.index_layout import Document
from stele.rules.provable import provable_of
from stele.rules.table import IndexDefinition, TableEntry
from tests.verify.journal import Journal, Write
from tests.verify.prover import Prover, joined

POSTINGS = Declaration(
    (Field("STRING", "account"), Field("DATE", "day"), Field("DECIMAL", "amount", precision=38, scale=2))
)


class Case(NamedTuple):
    """A question and its proof, all as parsed JSON."""

    name: str
    table: str
    index: str
    request: dict
    head: dict
    nodes: list


class Item(NamedTuple):
    """An entry of the tree. `key` is in hex; `document` has leaf, salt and data."""

    key: str
    amount: int
    tag: bytes
    document: dict

    @property
    def hash(self):
        return sha256(b"\x06" + self.tag + bytes.fromhex(self.key)).digest()


class Tree:
    BUCKET_ENTRIES_MAX = 32

    def __init__(self, items, path=""):
        self.items, self.path, self.children = items, path, []
        self.sum = sum(each.amount for each in items)
        if len(items) <= self.BUCKET_ENTRIES_MAX:
            content = b"\x07" + b"".join(each.amount.to_bytes(32, signed=True) + each.hash for each in items)
        else:
            self.prefix = os.path.commonprefix([items[0].key, items[-1].key])  # noqa: RUF071
            content = b"\x08" + len(self.prefix).to_bytes(2) + self.prefix.encode()
            for below, some in groupby(items, lambda each: each.key[: len(self.prefix) + 1]):
                child = Tree.__new__(Tree)
                child.__init__(
                    list(some), below
                )  # Calling the class would count twice towards the depth limit.
                self.children.append(child)
                content += bytes([int(below[-1], 16)]) + child.summary
        self.hash = sha256(content).digest()
        self.summary = len(items).to_bytes(8) + self.sum.to_bytes(32, signed=True) + self.hash
        self.root = sha256(b"\x09" + (self.summary if items else b"")).hexdigest()

    def nodes(self, request):
        found, rows = [], 0
        for bounds in request["ranges"] if self.items else ():
            left = [self]
            while left and rows < (request.get("limit") or 2**53):
                tree = left.pop()
                found.append(tree.inner() if tree.children else tree.bucket(bounds, request["rows"]))
                rows += sum("leaf" in each for each in found[-1].get("shown", ()))
                below = [
                    each
                    for each in tree.children
                    if each.cutting(bounds) or (request["rows"] and is_within(each.path, bounds))
                ]
                left += below if request["descending"] else below[::-1]
        return found

    def cutting(self, bounds):
        return [each for each in bounds.values() if each.startswith(self.path) and each != self.path]

    def inner(self):
        return {
            "prefix": self.prefix,
            "digits": "".join(each.path[-1] for each in self.children),
            "counts": [len(each.items) for each in self.children],
            "sums": [str(each.sum) for each in self.children],
            "hashes": joined([each.hash for each in self.children]),
        }

    def bucket(self, bounds, rows):
        ends = [sum(each.key < bound for each in self.items) for bound in self.cutting(bounds)]
        shown, hashes = [], []
        for at, each in enumerate(self.items):
            if rows and is_within(each.key, bounds):
                shown.append({"at": at, **each.document})
            elif at in ends or at + 1 in ends:
                shown.append({"at": at, "key": each.key, "tag": each.tag.hex()})
            else:
                hashes.append(each.hash)
        return {
            "amounts": [str(each.amount) for each in self.items],
            "hashes": joined(hashes),
            "shown": shown,
        }


def is_within(key, bounds):
    return bounds["low"] <= key and (not bounds["high"] or key < bounds["high"])


def request_of(*ranges, rows=False, descending=False, **more):
    ranges = [{"low": low.hex(), "high": high.hex()} for low, high in ranges]
    return {"ranges": ranges, "rows": rows, "descending": descending, **more}


class IndexedJournal:
    """A journal with provable indexes. Like `Journal`, it also writes what no honest server would."""

    def __init__(self, journal=None, *, is_system=True):
        self.journal = journal or Journal()
        self.entries, self.ids, self.trees = {}, {}, {}
        self.create("_index_roots", None, system=is_system)

    def create(self, table, declaration=POSTINGS, **members):
        self.ids[table] = f"{table}@{self.journal.size}"
        self._define(TableEntry(table, "active", declaration=declaration, **members))

    def alter(self, table, **members):
        created_seq = int(self.ids[table].partition("@")[2])
        self._define(msgspec.structs.replace(self.entries[table], created_seq=created_seq, **members))

    def _define(self, entry):
        self.entries[entry.name] = entry
        self.journal.append([Write("$tables@0", entry.name, json.loads(entry.encode()))])

    def index(self, table, name, fields, summed=None):
        index = IndexDefinition(name, self.journal.size, fields, False, self.ids["_index_roots"], summed)
        self.alter(table, indexes=(*self.entries[table].indexes, index))

    def put(self, table, documents):
        self.journal.append([Write(self.ids[table], key, data) for key, data in documents.items()])

    def items(self, table, index):
        revisions = [each for block in self.journal.blocks for each in block["revisions"]]
        newest = {each["leaf"]["key"]: each for each in revisions if each["leaf"]["table"] == self.ids[table]}
        provable = provable_of(index, self.entries[table].declaration)
        for key, each in newest.items():
            if "data" in each:
                tree_key, amount = provable.entry(key, Document(canonicalize(each["data"])))
                salted = bytes.fromhex(each["salt"]) + leaf_hash(canonicalize(each["leaf"]))
                tag = sha256(b"\x05" + salted + index.created_seq.to_bytes(8)).digest()
                yield Item(tree_key.hex(), amount, tag, each)

    def publish(self, forge=lambda items: items, erased=0):
        """Write all roots, and seal."""
        roots = {}
        for table, entry in self.entries.items():
            for index in entry.indexes:
                tree = Tree(forge(sorted(self.items(table, index))))
                self.trees[table, index.name] = str(index.created_seq), tree
                roots[str(index.created_seq)] = {"erased": erased, "root": tree.root}
        self.put("_index_roots", roots)
        return self.seal()

    def seal(self):
        self.journal.seal()
        self.prover, self._heads = Prover(self.journal), {}
        return self

    def case(self, name, request, table="postings", index="by_account"):
        key, tree = self.trees[table, index]
        if key not in self._heads:
            root = self.prover.current("_index_roots", key)
            del root["document"]["revision"]["place"]
            self._heads[key] = {"root": root, "table": self.prover.current(table, "-")["table"]}
        return Case(name, table, index, request, *copied([self._heads[key], tree.nodes(request)]))


def copied(value):
    return json.loads(json.dumps(value))
