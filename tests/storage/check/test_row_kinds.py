"""Each kind of row is compared with the journal, or derived again, or named in the manual as unproved."""

import re
import shutil
from contextlib import closing

import pytest
from msgspec.structs import replace

from storage import keys, rows
from storage.check import fsck
from storage.commands import MoveLedger, SetRetention
from storage.store import Store
from tests.house.tree import ROOT
from tests.storage.check.test_fsck import rows_of, store_row
from tests.storage.check.test_trees import post
from tests.storage.driver import LEDGER, committed
from tests.storage.index.replica import TABLE
from tests.storage.snapshot.test_missed import erasure, fill, started
from tests.storage.snapshot.test_protected import stamps

COMPARED = [*"LJBTUCDXEesZPp", "Mformat"]
DROPPED_BY_A_START = ["S", "W"]
DROPPED_BY_A_RESTORE = ["l", "Mexpiry-cursors"]
"""tests/archive/test_forged_rows.py tests these."""

CODECS = {
    "L": (rows.LedgerRow, rows.decode_ledger, rows.encode),
    "J": (rows.JournalEnd, rows.decode_journal_end, rows.encode_journal_end),
    "E": (rows.ErasureRow, rows.decode_erasure, rows.encode),
}
"""The compared kinds that have unproved members. fsck compares all bytes of the other kinds."""

FORGED_MEMBERS = {
    "L.number": lambda number: number + 1,
    "L.id": lambda _: bytes(16),
    "L.created_at": lambda at_us: at_us - 1,
    "L.keep_days": lambda days: days - 1,
    "L.shared_end": lambda end: replace(end, at_us=end.at_us - 1),
    "J.size": lambda size: size - 1,
    "J.head": lambda _: bytes(32),
    "J.sealed": lambda _: None,
    "J.corrections": lambda _: ((1, 1),),
    "J.blocks_size_bytes": lambda size_bytes: size_bytes - 1,
    "J.written_at": lambda at_us: at_us - 1,
    "E.table": lambda table: table + 1,
    "E.key": lambda _: "k2",
}


def test_every_kind_and_member_is_in_one_group():
    listed = re.findall(r"^    (\w) ", keys.__doc__, re.MULTILINE)
    constants = [each for name, each in vars(keys).items() if name.isupper() and isinstance(each, bytes)]
    named = [
        each.decode() for each in constants if each.startswith(b"M") or (len(each) == 1 and each.isalpha())
    ]
    kinds = {*listed, *named, *keys.PER_LEDGER_KINDS.decode()} - {"M"}
    members = {f"{kind}.{name}" for kind, (row, *_) in CODECS.items() for name in row.__struct_fields__}
    manual = (ROOT / "docs/concepts/threat-model.md").read_text()
    section = manual.split("## What no restore can prove")[1].split("\n## ")[0]
    cells = [line.split("|")[-2] for line in section.splitlines() if line.startswith("|")]
    unproved = re.findall("`(.+?)`", " ".join(cells))
    grouped = [*COMPARED, *FORGED_MEMBERS, *DROPPED_BY_A_START, *DROPPED_BY_A_RESTORE, *unproved]
    assert sorted(grouped) == sorted(kinds | members)


@pytest.fixture(scope="module")
def sound(tmp_path_factory):
    """A moved ledger with a retention, indexes, an erasure and a full tile."""
    driver = fill(started(tmp_path_factory.mktemp("sound")), 8)
    driver.apply(*(driver.transact(driver.delete(TABLE, "k7")) for _ in range(2)))
    for _ in range(256):
        post(driver, 3)
    committed(driver.one(erasure(driver, "k1")))
    committed(driver.one(SetRetention(LEDGER, TABLE, 30, None, *stamps(driver))))
    size = committed(driver.one(driver.seal())).seq + 1
    for step in ("paused", "committed", "moved"):
        driver.one(MoveLedger(LEDGER, state=step, target="other", size=size))
    driver.one(driver.seal())
    driver.store.close()
    assert fsck.check(driver.path).findings == []
    return driver.path


@pytest.fixture
def data(sound, tmp_path):
    return shutil.copytree(sound, tmp_path / "data")


def flipped(content, place):
    return content[:place] + bytes([content[place] ^ 1]) + content[place + 1 :]


@pytest.mark.system
@pytest.mark.parametrize("change", ["altered", "added", "deleted"])
@pytest.mark.parametrize("kind", COMPARED)
def test_a_row_of_a_compared_kind_is_not_changed_unnoticed(data, kind, change):
    key, row = rows_of(data, kind.encode())[-1]
    if change == "added":
        store_row(data, key[:-1] + bytes([key[-1] ^ 0x10]), row)
    else:
        store_row(data, key, flipped(row, min(len(row) - 1, 5)) if change == "altered" else None)
    assert fsck.check(data).findings


@pytest.mark.system
@pytest.mark.parametrize("member", FORGED_MEMBERS)
def test_a_compared_member_is_not_changed_unnoticed(data, member):
    kind, name = member.split(".")
    _, decode, encode = CODECS[kind]
    [(key, row)] = rows_of(data, kind.encode())
    value = decode(row)
    store_row(data, key, encode(replace(value, **{name: FORGED_MEMBERS[member](getattr(value, name))})))
    assert fsck.check(data).findings


@pytest.mark.system
@pytest.mark.parametrize("kind", DROPPED_BY_A_START)
def test_a_start_drops_a_forged_row_that_it_can_derive(data, kind):
    size = rows.decode_journal_end(rows_of(data, b"J")[0][1]).sealed.size
    key = kind.encode() + keys.saved_tree_page(1, size, 0, 0)[1:]
    store_row(data, key, bytes(32))
    with closing(Store.open(data, ignore_mark=True)) as store:
        assert store.engine.get(key) is None
        assert store.machine.ledgers[LEDGER].map.root == store.sealed(LEDGER).state_root
