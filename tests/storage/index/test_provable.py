"""Provable indexes in apply: roots, totals and sealed rows, compared with the documents."""

import json
import random
from decimal import Decimal
from hashlib import sha256

import pytest
from msgspec.structs import astuple, replace

from stele.format.index_keys import Range
from stele.format.index_tree import Bucket, opened
from stele.format.merkle import leaf_hash
from stele.rules.declaration import Field
from stele.rules.index_layout import key_of
from storage import keys, limits, rows
from storage.check.findings import FsckReport, no_progress
from storage.check.fsck.trees import check_trees
from storage.commands import (
    CreateProvableIndex,
    CreateTable,
    DropTable,
    Erase,
    Import,
    Load,
    Operation,
    Seal,
    SetRetention,
)
from storage.database.cache_sizes import CacheSizes
from storage.index.sealed import sealed_index
from storage.ledger_state import stored_block
from storage.outcomes import Committed, Refused
from tests.format.test_index_tree import expected_root
from tests.storage.index.replica import LEDGER, TABLE, Replica

AMOUNT = Field("DECIMAL", "amount", precision=38, scale=2)
FIELDS = Field("STRING", "account"), Field("DATE", "day"), Field("INT", "n"), Field("BOOL", "open"), AMOUNT
ROOTS = "_index_roots"


class Books(Replica):
    def __init__(self, seed=1, source=None):
        super().__init__(seed, source)
        if source is None:
            self.apply(self.declare(*FIELDS))

    def stamps(self):
        return self._some(16), self.now, "tester", self._some(32)

    def provable(self, name="p", fields=("account", "day"), summed="amount"):
        return CreateProvableIndex(*astuple(self.create_index(name, *fields)), summed)

    def seal(self):
        return Seal(LEDGER, self.state.row.id, *self.stamps()[:3], 0, bytes(32))

    def erase(self, key, versions=None, table=TABLE):
        return Erase(LEDGER, table, key, versions, "asked", *self.stamps()[:3])

    def post(self, key, amount="1.00", account="a"):
        return self.write((key, {"account": account, "amount": amount}))

    def reason(self, command):
        (outcome,) = self.apply(command)
        return outcome.reason if isinstance(outcome, Refused) else None

    def roots(self, table=ROOTS):
        return {each.key: json.loads(each.payload) for each in self.view().scan(table).revisions}

    def tree_rows(self):
        return dict(self.disk.scan(b"p", b"q"))

    def scanned(self, index, seq=None):
        """Sorted (key, amount, tag, (leaf, salt, payload)), from documents and blocks."""
        found, declaration = [], self.state.tables[TABLE].entry.declaration
        for each in self.view(seq).scan(TABLE, limit=1_000).revisions:
            leaf = stored_block(self.disk, self.state.number, each.seq).leaves[each.leaf_index]
            key = key_of(index.definition.fields, each.payload, declaration) + each.key.encode() + b"\0"
            amount = int(Decimal(json.loads(each.payload)["amount"]) * 100) if index.definition.sum else 0
            tag = sha256(b"\5" + each.salt + leaf_hash(leaf) + index.number.to_bytes(8)).digest()
            found.append((key, amount, tag, (leaf, each.salt, each.payload)))
        return sorted(found)

    def check_roots(self):
        prefix = self.state.tables[TABLE].current_prefix
        erased = sum(row[-1] == rows.CURRENT_ERASED for _, row in self.disk.scan(prefix, keys.end_of(prefix)))
        assert self.roots() == {
            str(index.number): {
                "erased": erased,
                "root": expected_root([e[:3] for e in self.scanned(index)]).hex(),
            }
            for index in self.state.ready_provable()
        }

    def check_range(self, index, chance):
        name, seq = (
            index.definition.name,
            max(index.progress.ready_seq, self.state.size - chance.randint(1, 9)),
        )
        entries = self.scanned(index, seq)
        values = [each[0] for each in self.expected(index.definition.fields)] or [b""]
        wanted = Range(*sorted(chance.choice(values)[: chance.choice([2, 99])] for _ in range(2)))
        amounts = [each[1] for each in entries if wanted.has(each[0])]
        assert self.view(seq).index_total(TABLE, name, *wanted) == (len(amounts), sum(amounts))
        if sealed := sealed_index(self.disk, self.state, TABLE, name):
            buckets = [
                each for _, each in opened(sealed.read, *wanted, rows=True) if isinstance(each, Bucket)
            ]
            shown = [sealed.document(key) for each in buckets for key in each.keys[each.within(*wanted)]]
            assert shown == [
                e[3] for e in self.scanned(index, self.state.sealed.seal_seq) if wanted.has(e[0])
            ]

    def finish_import(self):
        for _ in range(100):
            if (reason := self.reason(Import(LEDGER, (), True))) != "overloaded":
                return reason
            self.apply(*[self.build(name) for name in self.state.tables[TABLE].indexes])
        pytest.fail("the import does not end")


def some_command(books, chance):
    def key():
        return f"k{chance.randrange(90)}"

    def posting():
        return {
            "account": chance.choice(["a", "ab", "a\0", "", "é", None]),
            "day": chance.choice(["2026-01-01", "2026-12-31", None]),
            "n": chance.randint(-2, 2),
            "open": chance.random() < 0.5,
            "amount": str(Decimal(chance.choice([0, 1, 10**20]) * chance.randint(-999, 999)).scaleb(-2)),
        }

    name = chance.choice("pq")
    fields = tuple(chance.sample([each.name for each in FIELDS], chance.randint(1, 3)))
    weighted = [
        (10, books.write(*[(key(), posting()) for _ in range(chance.choice([1, 2, 20]))])),
        (3, books.write((key(), None))),
        (4, books.erase(key(), chance.choice([None, None, (0,), (1,)]))),
        (4, books.seal()),
        (8, books.build(name)),
        (3, books.provable(name, fields, chance.choice(["amount", "amount", None]))),
        (0.5, books.drop_index(name)),
    ]
    return chance.choices([each for _, each in weighted], [weight for weight, _ in weighted])[0]


@pytest.mark.system
@pytest.mark.parametrize(
    "seed", [each if each in (0, 1) else pytest.param(each, marks=pytest.mark.extended) for each in range(6)]
)
def test_after_any_history_roots_and_ranges_equal_a_scan(seed, monkeypatch):
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", 20)
    if seed % 2:
        monkeypatch.setattr(CacheSizes, "index_nodes_size_bytes", 5_000)
    chance, books, other = random.Random(seed), Books(), Books()
    for each in (books, other):
        each.apply(each.provable())
    follower = Books(source=books)
    follower.apply(Import(LEDGER, (), index=True))
    for _ in range(50):
        commands = [some_command(books, chance) for _ in range(chance.randint(1, 5))]
        assert books.apply(*commands) == other.apply(*commands)
        if chance.random() < 0.2:
            books.restart()
        if not books.state.needs_seal:
            books.check_roots()
        for index in books.state.ready_provable():
            books.check_range(index, chance)
        blocks = tuple(map(books.exported, range(follower.state.size, books.state.size)))
        follower.apply(Import(LEDGER, blocks), follower.build(chance.choice("pq")))
    assert (books.state.head, books.tree_rows()) == (other.state.head, other.tree_rows())
    books.apply(*[books.build(name) for name in "pq" * 6], books.seal())
    follower.apply(Import(LEDGER, tuple(map(books.exported, range(follower.state.size, books.state.size)))))
    for copy in (follower, Books(source=books)):
        assert copy.finish_import() is None
        assert copy.tree_rows() == books.tree_rows()
        assert not copy.state.needs_seal


@pytest.fixture
def books():
    found = Books()
    found.apply(found.provable(), found.post("k"), found.seal())
    return found


@pytest.mark.parametrize("is_sealed", [True, False])
@pytest.mark.parametrize("is_replaced", [True, False])
def test_an_erasure_leaves_nothing_in_the_tree(books, is_sealed, is_replaced):
    books.apply(books.write(*[(f"s{n}", {"account": "Secret", "amount": "1.00"}) for n in range(40)]))
    books.apply(*[books.seal()] * is_sealed, *[books.post(f"s{n}") for n in range(40 * is_replaced)])
    assert b"Secret" in b"".join(books.tree_rows().values())
    for n in range(40):
        books.apply(books.erase(f"s{n}", (0,)))
    left = b"".join(key + row for key, row in books.tree_rows().items())
    assert b"Secret" not in left
    assert b"Secret".hex().encode() not in left
    books.check_roots()


def test_only_apply_changes_the_roots(books):
    (key,) = before = books.roots()
    for command in (
        replace(books.write(), operations=(Operation("put", ROOTS, key, b"{}", bytes(32)),)),
        replace(books.write(), system=(Operation("put", ROOTS, "99", b"{}", bytes(32)),)),
        books.erase(key, table=ROOTS),
        books.erase(key, table=books.state.roots_table.id),
        DropTable(LEDGER, ROOTS, *books.stamps()),
        SetRetention(LEDGER, ROOTS, 0, 1, *books.stamps()),
        replace(books.create_index("i", "root"), table=ROOTS),
    ):
        assert books.reason(command) == "rule-refused"
    assert books.roots() == before


def test_a_table_of_a_user_keeps_its_name():
    books = Books()
    books.apply(CreateTable(LEDGER, ROOTS, *books.stamps()), books.provable(), books.seal())
    assert (len(books.roots()), len(books.roots(f"{ROOTS}_2"))) == (0, 1)


@pytest.mark.parametrize(("fields", "summed"), [(("other",), None), (("day",), "day"), (("day",), "a..b")])
def test_a_refused_index_leaves_no_block(fields, summed):
    books = Books()
    size = books.state.size
    assert books.reason(books.provable("p", fields, summed)) == "rule-refused"
    assert books.state.size == size


def test_a_declaration_cannot_change_the_meaning_of_a_root(books):
    for fields in (FIELDS[1:], (*FIELDS[:-1], replace(AMOUNT, scale=3)), ()):
        assert books.reason(books.declare(*fields)) == "rule-refused"
    assert books.reason(books.declare(*FIELDS[:2], replace(AMOUNT, precision=20, not_null=True))) is None


UNFIT = [({"amount": None}, "constraint-violation"), ({"account": "x" * 250}, "index-value-too-large")]


@pytest.mark.parametrize(("members", "reason"), UNFIT)
def test_a_document_without_an_entry_is_refused_or_fails_the_build(books, members, reason):
    assert books.reason(books.post("bad", **members)) == reason
    lines = books.post("bad", **members).operations + books.post("fit", account="x" * 249).operations
    (loaded,) = books.apply(replace(Load(*astuple(books.write())), operations=lines))
    assert [(at, each.reason) for at, each in loaded.forbidden] == [(0, reason)]
    books.apply(books.drop_index("p"), books.post("bad", **members), books.provable(), books.seal())
    (info,) = books.view().indexes(TABLE)
    assert (info.state, "'bad'" in info.detail) == ("failed", True)
    assert (books.roots(), books.tree_rows()) == ({}, {})


def test_documents_from_before_the_declaration_are_summed():
    books = Books()
    books.apply(books.declare(), books.post("a", 9.5), books.post("b", "-1"))
    books.apply(books.declare(*FIELDS), books.provable())
    assert books.view().index_total(TABLE, "p", b"", b"") == (2, 850)


def test_a_finished_build_gets_a_seal_without_new_blocks(books, monkeypatch):
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", 1)
    books.apply(books.post("l"), books.provable("q"), books.seal())
    assert books.reason(books.seal()) == "nothing-to-seal"
    books.apply(books.build("q"))
    assert isinstance(books.apply(books.seal())[0], Committed)
    assert len(books.roots()) == 2


def test_staged_changes_are_bounded(books, monkeypatch):
    monkeypatch.setattr(limits, "INDEX_STAGED_CHANGES_MAX", 2)
    books.apply(*[books.post(key) for key in "abc"])
    assert not books.state.needs_seal
    books.check_roots()


def test_an_import_with_a_forged_root_is_not_finished(books):
    books.apply(books.post("l"))
    books.state.ready_provable()[0].tree.change(books.disk.batch(), 0, {b"forged\0": (5, bytes(32))}, 0)
    books.apply(books.seal())
    copy = Books(source=books)
    assert copy.finish_import() == "import-refused"
    assert copy.state.phase == "copying"


def test_an_import_that_ends_between_seals_gets_its_own_root(books):
    books.apply(books.post("l"))
    copy = Books(2, source=books)
    assert copy.finish_import() is None
    copy.apply(copy.seal())
    copy.check_roots()


def test_older_revisions_keep_their_entries_under_a_lower_precision(books):
    books.apply(books.provable("q", ("amount",)), books.post("k", "12345.00"), books.seal())
    before = books.view()
    books.apply(books.post("k"), books.declare(*FIELDS[:-1], replace(AMOUNT, precision=3)))
    assert before.index_total(TABLE, "q", b"", b"") == (1, 1234500)
    report = FsckReport()
    check_trees(books.disk, report, no_progress, LEDGER, books.state.row, [*books.state.tables.values()])
    assert report.findings == []


def test_a_root_is_deleted_in_the_entry_that_wrote_it():
    books = Books()
    outcomes = books.apply(
        books.provable(), books.post("k"), books.seal(), books.drop_index("p"), books.seal()
    )
    assert all(isinstance(each, Committed) for each in outcomes)
    assert books.roots() == {}


def test_a_failed_build_records_the_block_after_which_an_import_may_retry():
    books = Books()
    _, created = books.apply(books.post("bad", amount=None), books.provable())
    progress = books.state.tables[TABLE].indexes["p"].progress
    assert (progress.state, progress.ready_seq) == ("failed", created.seq)
