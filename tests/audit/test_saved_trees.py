"""A repeated audit continues the trees of provable indexes, and trusts none of their rows."""

import random
import sqlite3
from collections import Counter
from contextlib import closing
from zlib import crc32

import msgspec
import pytest

from stele.audit import auditor, journal_copy, saved_numbers
from stele.audit.state_file import StateFile
from stele.client import VerificationFailed
from stele.format.index_tree import Bucket, node_of
from stele.rules.provable import RootDocument
from tests.audit.test_auditor import audited, served
from tests.client.log import Log
from tests.verify import test_index_roots
from tests.verify.journal import Journal, to_line


class Books(test_index_roots.Books):
    def fill(self, documents):
        self.index()
        self.put(*(f"k{n}" for n in range(documents)))
        self.seal()
        return self

    async def audit(self, folder):
        log = Log()
        log.journal = self.journal
        return await audited(served(log), folder)


@pytest.fixture(autouse=True)
def small_books(monkeypatch):
    log = Log()
    monkeypatch.setattr(test_index_roots, "Journal", lambda: Journal("cars", log.ledger_id, key=log.key))
    monkeypatch.setattr(saved_numbers, "_NUMBERS_PER_CHUNK", 16)
    monkeypatch.setattr(journal_copy, "_WEEK_S", 10**12)


@pytest.fixture
def warnings(monkeypatch):
    monkeypatch.setattr(auditor, "log_warning", (found := []).append)
    return found


@pytest.fixture
def calls(monkeypatch):
    found = Counter()

    def count(owner, name):
        real = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *given: (found.update([name]), real(*given))[1])

    for name in ("read", "read_row", "write_rows"):
        count(StateFile, name)
    count(auditor.Auditor, "_reread")
    return found


def sql(folder, statement, *values):
    with closing(sqlite3.connect(folder / "state.sqlite")) as database, database:
        return database.execute(statement, values).fetchall()


def alter(folder, owner, key, row):
    sql(folder, "REPLACE INTO rows VALUES (?, ?, ?, ?)", owner, key, crc32(key.encode() + row), row)


def files_with(folder, value):
    forms = value.encode(), value.encode().hex().encode()
    return {each.name for each in folder.iterdir() if any(form in each.read_bytes() for form in forms)}


async def test_the_cost_follows_the_new_blocks(tmp_path, calls):
    reads, summary_bytes = [], []
    for documents in (300, 3_000):
        books, folder = Books().fill(documents), tmp_path / str(documents)
        await books.audit(folder)
        books.put("new", "k1", account="b")
        books.delete("k2")
        books.erase("k3")
        books.seal()
        calls.clear()
        assert (await books.audit(folder)).index_roots == (2, 0)
        assert not calls["_reread"]
        reads.append(calls.total())
        summary_bytes += sql(folder, "SELECT length(page) FROM pages WHERE number = -1")[0]
    assert reads[1] < 2 * reads[0]
    assert summary_bytes[1] < 1.2 * summary_bytes[0]


@pytest.mark.parametrize("seed", range(4))
async def test_any_history_is_continued_without_a_rebuild(tmp_path, monkeypatch, warnings, seed):
    monkeypatch.setenv("STELE_VERIFY_MEMORY_MB", "0" if seed % 2 else "200")
    books, chosen = Books().fill(34), random.Random(seed)
    for _ in range(10):
        for _ in range(4):
            test_index_roots.act(books, chosen)
        books.seal()
        report = await books.audit(tmp_path)
    owners = sql(tmp_path, "SELECT DISTINCT owner FROM rows WHERE owner LIKE 'k%'")
    assert len(owners) == len(books.entry.indexes)
    (tmp_path / "state.sqlite").unlink()
    rebuilt = (await books.audit(tmp_path)).index_roots  # Without the erased contents, as from the cluster.
    assert rebuilt == (await books.audit(tmp_path / "new")).index_roots
    assert sum(rebuilt) == sum(report.index_roots)
    assert not warnings


def change_nodes(folder, of_bucket, of_inner):
    for path, row in sql(folder, "SELECT key, row FROM rows WHERE owner = 'n1'"):
        node = node_of(row)
        (of_bucket if isinstance(node, Bucket) else of_inner)(node)
        alter(folder, "n1", path, msgspec.msgpack.encode(node))


def shift_keys(bucket):
    bucket.tags[0], bucket.keys[0] = bucket.tags[0] + bucket.keys[0][:1], bucket.keys[0][1:]


DAMAGES = {
    "no table": lambda folder: sql(folder, "DROP TABLE rows"),
    "no nodes": lambda folder: sql(folder, "DELETE FROM rows WHERE owner = 'n1' AND key != ''"),
    "no keys": lambda folder: sql(folder, "DELETE FROM rows WHERE owner = 'k1'"),
    "decay": lambda folder: sql(folder, "UPDATE rows SET row = 7 WHERE owner = 'k1'"),
    "chunk": lambda folder: alter(folder, "numbers/state", "0", (1).to_bytes(4, "little")),
    "top": lambda folder: alter(folder, "n1", "", b"junk"),
    "keys": lambda folder: change_nodes(folder, lambda node: node.keys.reverse(), id),
    "shifted keys": lambda folder: change_nodes(folder, shift_keys, id),
    "amount": lambda folder: change_nodes(
        folder, lambda node: node.change(node.keys[-1], (9, node.tags[-1])), id
    ),
    "slots": lambda folder: change_nodes(folder, id, lambda node: node.slots.insert(0, node.slots.pop())),
    "other value": lambda folder: alter(folder, "k1", "k1", b"@b\0k1\0"),
    "other document": lambda folder: alter(folder, "k1", "k1", b"@a\0k2\0"),
    "no value": lambda folder: alter(folder, "k1", "k1", b"@a"),
}


@pytest.mark.parametrize("damage", DAMAGES)
async def test_a_damaged_row_is_not_a_forgery(tmp_path, warnings, damage):
    books = Books().fill(40)
    await books.audit(tmp_path)
    DAMAGES[damage](tmp_path)
    books.put("k1", account="b")
    books.seal()
    assert (await books.audit(tmp_path)).index_roots == (2, 0)
    assert len(warnings) == 1


async def test_a_run_that_follows_checks_the_tree_that_it_has_built(tmp_path, monkeypatch, warnings):
    books, follow_once = Books().fill(40), auditor.Auditor.follow_once

    async def follow(running):
        await follow_once(running)
        running.keep()
        DAMAGES["amount"](tmp_path)
        books.put("k1")
        books.seal()
        return await follow_once(running)

    monkeypatch.setattr(auditor.Auditor, "follow_once", follow)
    assert ((await books.audit(tmp_path)).index_roots, len(warnings)) == ((2, 0), 1)


@pytest.mark.parametrize("altered", ["nothing", "bucket", "tree", "tree and root"])
async def test_a_tree_that_fits_a_forged_root_does_not_let_it_pass(tmp_path, warnings, altered):
    books, other, folder = Books().fill(40), Books().fill(39), tmp_path / "copy"
    await books.audit(folder)
    await other.audit(tmp_path / "other")
    for path, row in sql(tmp_path / "other", "SELECT key, row FROM rows WHERE owner = 'n1'"):
        if "tree" in altered or (path and altered == "bucket"):
            alter(folder, "n1", path, row)
    if "root" in altered:
        with closing(StateFile(folder / "state.sqlite")) as file:
            summary = file.summary()
            for key, root in other.published.items():
                summary.head.roots.documents[books.roots][key] = RootDocument(**root)
            file.commit(summary)
    del books.current["k39"]
    books.put("k38")
    books.seal()
    with pytest.raises(VerificationFailed, match="root of index"):
        await books.audit(folder)
    assert len(warnings) == (altered != "nothing")


async def test_a_tree_that_lacks_contents_is_rebuilt_once_it_can_be_checked(tmp_path, calls):
    books = Books().fill(40)
    await books.audit(tmp_path)
    withhold_in_copy(tmp_path, books.current["k1"])
    await books.audit(tmp_path)
    for key, roots, rereads in [("k2", (0, 2), 0), ("k1", (1, 2), 1), ("k2", (2, 2), 0)]:
        books.put(key)
        books.seal()
        calls.clear()
        assert ((await books.audit(tmp_path)).index_roots, calls["_reread"]) == (roots, rereads)


def withhold_in_copy(folder, withheld):
    head, *blocks = map(msgspec.json.decode, (folder / "journal.ndjson").read_bytes().splitlines())
    for revision in (each for block in blocks for each in block["revisions"] if each == withheld):
        del revision["salt"], revision["data"]
    (folder / "journal.ndjson").write_bytes(b"".join(map(to_line, [head, *blocks])))
    (folder / "state.sqlite").unlink()


@pytest.mark.parametrize("commits", range(4))
async def test_an_interrupted_audit_keeps_its_tree(tmp_path, monkeypatch, warnings, commits):
    books, commit, left = Books().fill(40), StateFile.commit, iter(range(commits, -1, -1))
    await books.audit(tmp_path)
    for key in ("k1", "k2"):
        books.put(key, account="b")
        books.seal()

    def interrupted(file, summary):
        if not next(left):
            raise InterruptedError
        commit(file, summary)

    with monkeypatch.context() as patch:
        patch.setattr(auditor, "_SAVE_EVERY_S", 0)
        patch.setattr(StateFile, "commit", interrupted)
        with pytest.raises(InterruptedError):
            await books.audit(tmp_path)
    books.delete("k1")
    books.seal()
    assert ((await books.audit(tmp_path)).index_roots, warnings) == ((4, 0), [])


async def erased_after_an_audit(folder):
    books = Books().fill(40)
    books.put("k1", account="a secret")
    books.seal()
    await books.audit(folder)
    assert files_with(folder, "secret") == {"journal.ndjson", "state.sqlite"}
    books.erase("k1")
    books.seal()
    return books


async def test_an_erased_value_leaves_the_tree(tmp_path):
    books = await erased_after_an_audit(tmp_path)
    await books.audit(tmp_path)
    assert not files_with(tmp_path, "secret")


async def test_a_copy_that_starts_anew_has_no_erased_value(tmp_path):
    books = await erased_after_an_audit(tmp_path)
    (tmp_path / "state.sqlite-journal").write_bytes(b"secret")
    for name in ("journal.ndjson", "checkpoint.note"):
        (tmp_path / name).unlink()
    await books.audit(tmp_path)
    assert not files_with(tmp_path, "secret")
