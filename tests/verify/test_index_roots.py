"""The roots of provable indexes are recomputed from the documents of a journal."""

import random

import msgspec
import pytest
from msgspec.structs import replace

from stele.format.canonical import canonicalize
from stele.format.index_keys import encode
from stele.format.index_tree import built, root_of, tag_of
from stele.format.merkle import leaf_hash
from stele.journal.spilled_rows import SpilledRows
from stele.journal.verifying import VerifiedExport
from stele.rules.declaration import Declaration, Field
from stele.rules.table import IndexDefinition, TableEntry
from stele.verify import index_replay
from stele.verify.chain import Chain
from stele.verify.errors import Incomplete, Mismatch, VerificationError
from stele.verify.export import verify_export
from stele.verify.saved_chain import mark, restored, saved
from tests.verify.journal import LEDGER, VERIFIER, Journal, Write, to_line

DECLARED = Declaration((Field("STRING", "account"), Field("INT", "amount")))


class Books:
    """A journal of postings, whose roots come from a rebuild. It forges them on request."""

    def __init__(self):
        self.journal = Journal()
        self.table = self.journal.create_table("postings")
        self.entry = TableEntry("postings", "active", created_seq=1)
        self.roots = f"_index_roots@{self._list(TableEntry('_index_roots', 'active', system=True))}"
        self.current, self.published, self.covered = {}, {}, []

    def _list(self, entry):
        return self.journal.append([Write("$tables@0", entry.name, msgspec.json.decode(entry.encode()))])

    def change(self, **changes):
        self.entry = replace(self.entry, **changes)
        self._list(self.entry)

    def index(self):
        if self.entry.declaration is None:
            self.change(declaration=DECLARED)
        seq = self.journal.size
        index = IndexDefinition(f"i{seq}", seq, ("account",), False, roots=self.roots, sum="amount")
        self.change(indexes=(*self.entry.indexes, index))

    def put(self, *keys, amount=1, account="a"):
        data = {"account": account, "amount": amount}
        seq = self.journal.append([Write(self.table, key, data) for key in keys])
        self.current.update(zip(keys, self.journal.blocks[seq]["revisions"], strict=True))

    def delete(self, key):
        self.journal.append([Write(self.table, key, None)])
        del self.current[key]

    def erase(self, key):
        self.journal.erase(self.table, key, self.current[key]["leaf"]["version"])

    def seal(self, **forged):
        live = [each for each in self.current.values() if "data" in each]
        erased = len(self.current) - len(live)
        roots = {
            str(each.created_seq): {"erased": erased, "root": root(live, each.created_seq)} | forged
            for each in self.entry.live_indexes
        }
        changed = [key for key in self.published | roots if roots.get(key) != self.published.get(key)]
        self.journal.append([Write(self.roots, key, roots.get(key)) for key in changed])
        self.covered += [live for key in changed if key in roots]
        self.published = roots
        self.journal.seal()

    def verify(self, **options):
        return verify_export(self.journal.export(), VERIFIER, **options).index_roots

    def withhold(self, *tables):
        for each in (each for block in self.journal.blocks for each in block["revisions"]):
            if each["leaf"]["table"] in tables:
                each.pop("salt", None), each.pop("data", None)


def root(revisions, created_seq):
    entries = [
        (
            encode([each["data"]["account"]]) + each["leaf"]["key"].encode() + b"\0",
            each["data"]["amount"],
            tag_of(bytes.fromhex(each["salt"]), leaf_hash(canonicalize(each["leaf"])), created_seq),
        )
        for each in revisions
    ]
    return root_of(dict(built(sorted(entries))).get("")).hex()


@pytest.fixture
def books():
    """Documents that are older than their declaration and index, and one root."""
    books = Books()
    books.put("a", "b", "c")
    books.index()
    books.seal()
    return books


def act(books, chosen):
    key, action = f"k{chosen.randrange(5)}", chosen.randrange(12)
    if action < 4:
        books.put(key, f"k{chosen.randrange(5)}", amount=chosen.randint(-9, 9), account=chosen.choice("ab"))
    elif action == 4 and key in books.current:
        books.delete(key)
    elif action == 5 and "data" in books.current.get(key, ()):
        books.erase(key)
    elif action == 6 and key in books.current and "data" in (old := books.current[key]):
        books.put(key)
        books.journal.erase(books.table, key, old["leaf"]["version"])
    elif action == 7:
        books.index()
    elif action == 8 and len(books.entry.indexes) > 1:
        books.change(indexes=books.entry.indexes[1:])
    else:
        books.seal()


@pytest.mark.system
@pytest.mark.parametrize("seed", range(6))
def test_exactly_the_roots_over_erased_contents_are_not_recomputed(seed, monkeypatch):
    monkeypatch.setattr(index_replay, "_PENDING_DOCUMENTS_MAX", 7)
    books, chosen = Books(), random.Random(seed)
    if seed % 2:
        books.index()
    books.put(*(f"k{n}" for n in range(34)))
    copied = []  # As an audit that follows has them: with the contents that are erased later.
    for _ in range(50):
        act(books, chosen)
        copied += map(to_line, books.journal.blocks[len(copied) :])
    hidden = sum(any("erased" in each for each in live) for live in books.covered)
    assert books.verify(new_rows=SpilledRows) == (len(books.covered) - hidden, hidden)

    options = {"reread": lambda first, end: copied[first:end]}
    chain = Chain(LEDGER.hex(), books.journal.name, **options)
    for line in copied:
        at = mark(chain, 0, b"")
        chain.append(line)
        if chain.seals > at.seals and chosen.randrange(3) == 0:
            chain, _ = restored(saved(chain, at), chain.ledger, chain.name, **options)
            chain.append(line)
    assert chain.index_roots == (len(books.covered), 0)
    books.withhold(books.table, books.roots)
    assert books.verify() == (0, len(books.covered))


def test_a_saved_replay_has_no_contents():
    books = Books()
    books.index()
    books.put("a", account="a secret")
    books.seal()
    chain = Chain(LEDGER.hex(), books.journal.name)
    for line in books.journal.export()[1:]:
        at = mark(chain, 0, b"")
        chain.append(line)
    state = b"".join(saved(chain, at))
    assert chain.index_roots == (1, 0)
    assert b"secret" not in state
    assert b"secret".hex().encode() not in state


def test_a_root_that_leaves_out_a_document_is_refused_also_after_an_erasure(books):
    books.erase("a")
    books.seal()
    assert books.verify() == (1, 1)
    del books.current["b"]
    books.seal()
    with pytest.raises(VerificationError, match="root of index"):
        books.verify()


@pytest.mark.parametrize("is_withheld", [False, True])
@pytest.mark.parametrize("change", [Books.put, Books.delete, Books.erase])
def test_a_stale_root_is_refused(books, change, is_withheld):
    change(books, "a")
    books.journal.seal()
    if is_withheld:
        books.withhold(books.table, books.roots)
    with pytest.raises(VerificationError, match="stale"):
        books.verify()


def test_only_the_sealed_revision_must_fit_the_index(books):
    unfit, fit = [{"account": "a"}, {"account": "x" * 300, "amount": 1}], {"account": "a", "amount": 2}
    seq = books.journal.append([Write(books.table, "a", each) for each in (*unfit, fit)])
    books.current["a"] = books.journal.blocks[seq]["revisions"][-1]
    books.seal()
    assert books.verify() == (2, 0)


def test_a_document_between_two_seals_needs_no_root(books):
    books.put("brief")
    books.delete("brief")
    books.journal.seal()
    assert books.verify() == (1, 0)


@pytest.mark.parametrize(
    ("forge", "fault"),
    [
        (lambda books: books.seal(erased=1), "erased documents"),
        (lambda books: books.seal(root="no hash"), "root '5'"),
        (lambda books: books.change(indexes=()), "belongs to no index"),
        (lambda books: books.change(state="dropped"), "belongs to no index"),
        (lambda books: books.journal.append([Write(books.roots, "5", None)]), "was deleted"),
        (lambda books: books.journal.erase(books.roots, "5", 0), "_index_roots"),
        (lambda books: (books.put("a", account="x" * 300), books.seal()), "cannot hold"),
    ],
)
def test_a_forged_root_is_refused(books, forge, fault):
    forge(books)
    books.journal.seal()
    with pytest.raises(VerificationError, match=fault):
        books.verify()


@pytest.mark.parametrize("is_older", [False, True])
def test_a_failed_build_has_no_root(is_older):
    books = Books()
    if is_older:
        books.put("a", amount=None)
    books.index()
    books.put("a", amount=None)
    books.journal.seal()
    assert books.verify() == (0, 0)
    books.current.clear()
    books.seal()
    with pytest.raises(VerificationError, match="cannot hold 'a'"):
        books.verify()


def test_an_undropped_table_is_indexed_again(books):
    books.change(state="dropped")
    books.seal()
    books.change(state="active", indexes=(), undropped_seq=books.journal.size)
    books.index()
    books.seal()
    assert books.verify() == (2, 0)


def test_older_documents_need_a_second_reading(books, tmp_path):
    path = tmp_path / "export.ndjson"
    path.write_bytes(b"".join(books.journal.export()))
    assert VerifiedExport(path, None).report.index_roots == (1, 0)
    books.put("a", "b", "c")
    books.seal()
    assert verify_export(iter(books.journal.export()), VERIFIER).index_roots == (1, 1)


def test_the_second_reading_is_not_trusted(books):
    block = books.journal.blocks[3]
    first, second, _ = block["revisions"]
    for lines, fault in [
        ([], "second time"),
        ([to_line(block | {"revisions": [first, second, second]})], "other revisions"),
        ([to_line(block).replace(b'"amount":1', b'"amount":2')], "commitment"),
    ]:
        with pytest.raises(VerificationError, match=fault):
            books.verify(reread=lambda *_, lines=lines: lines)


@pytest.mark.parametrize(("shows_block", "error"), [(True, Mismatch), (False, Incomplete)])
def test_a_second_reading_cannot_hide_the_documents_that_a_root_leaves_out(shows_block, error):
    books = Books()
    books.put("a")
    emptied = to_line(books.journal.blocks[-1] | {"revisions": []})
    books.index()
    books.seal(root=root([], 0))
    chain = Chain(LEDGER.hex(), books.journal.name, reread=lambda *_: [emptied] * shows_block)
    with pytest.raises(error, match="read"):
        list(map(chain.append, books.journal.export()[1:]))
