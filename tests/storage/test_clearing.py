"""Clearing removes erased bytes from small files in several levels, at a bounded cost."""

from __future__ import annotations

import random
import shutil
import time
from collections.abc import Callable, Iterator
from decimal import Decimal
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import astuple, replace

from chaos.checkers.traces import search_files
from stele.format.erasure import EXPIRY_REASON
from stele.format.index_keys import encode
from stele.rules.declaration import Declaration, Field
from storage import keys, limits
from storage.check import fsck
from storage.commands import BuildIndex, CreateProvableIndex
from storage.store import Store
from storage.upkeep.clearing import PendingSummary
from tests.storage.apply.test_erasure import erase
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.snapshot.test_erasure_snapshot import complete, install, made

pytestmark = pytest.mark.system

FIELDS = (Field("STRING", "plain"), Field("STRING", "unique"), Field("STRING", "proved"))
CONTROL = "control"
Document = dict[str, str]


def shrink_files(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(limits, "FILE_SIZE_BYTES", 16 << 10)
    patch.setattr(limits, "BASE_LEVEL_SIZE_BYTES", 64 << 10)
    patch.setattr(limits, "LEVEL_ZERO_FILES", 2)


def document(rng: random.Random) -> Document:
    return {each.name: rng.randbytes(20).hex() for each in FIELDS}


def traces(*documents: Document) -> list[bytes]:
    """The values: plain, as in paths of trees, and as in RocksDB's log."""
    values = [value.encode() for each in documents for value in each.values()]
    values += [each.hex().encode() for each in values]
    return values + [each[:24].hex().upper().encode() for each in values]


def settle(driver: Driver) -> None:
    database = driver.store.engine._database
    driver.store.engine.flush()
    deadline = time.monotonic() + 60
    while any(
        database.property_int_value(f"rocksdb.{name}")
        for name in ("compaction-pending", "num-running-compactions", "num-running-flushes")
    ):
        assert time.monotonic() < deadline
        time.sleep(0.005)


def put(driver: Driver, documents: dict[str, Document]) -> None:
    committed(driver.one(driver.transact(*[driver.put("cars", *each) for each in documents.items()])))
    committed(driver.one(driver.seal()))


def fill(driver: Driver, count: int, *, provable: bool = True) -> dict[str, list[Document]]:
    """Fills an indexed table. Returns the versions of some documents, which are spread over the levels."""
    driver.create("cars")
    committed(driver.one(driver.declare("cars", Declaration(FIELDS))))
    committed(driver.one(driver.create_index("cars", "plain", "plain")))
    if provable:
        committed(driver.one(driver.create_index("cars", "unique", "unique", unique=True)))
        committed(driver.one(CreateProvableIndex(*astuple(driver.create_index("cars", "proved", "proved")))))
    rng = random.Random(1)
    versions: dict[str, list[Document]] = {key: [] for key in ("3", "7", "b", CONTROL)}
    for part in range(count // 500):
        documents = {rng.randbytes(8).hex(): document(rng) for _ in range(500)}
        for key, written in versions.items() if part < 6 else ():
            written.append(documents.setdefault(key, document(rng)))
        put(driver, documents)
        if count <= 3_000 or part % 4 == 3:
            settle(driver)
    return versions


@pytest.fixture(scope="module")
def filled(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, int, dict[str, list[Document]]]:
    with pytest.MonkeyPatch.context() as patch:
        shrink_files(patch)
        driver = Driver(tmp_path_factory.mktemp("filled"), seed=2)
        versions = fill(driver, 3_000)
        files = driver.store.engine._database.live_files()
        driver.store.close()
    assert len(files) > 60
    assert len({each["level"] for each in files}) >= 2
    return driver.path, driver.now, versions


@pytest.fixture
def versions(filled: tuple[Path, int, dict[str, list[Document]]]) -> dict[str, list[Document]]:
    return filled[2]


@pytest.fixture
def driver(
    filled: tuple[Path, int, object], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Driver]:
    shrink_files(monkeypatch)
    driver = Driver(shutil.copytree(filled[0], tmp_path / "data"))
    driver.now = filled[1]
    yield driver
    driver.store.close()


def table_files(driver: Driver) -> dict[str, int]:
    return {each["name"]: each["size"] for each in driver.store.engine._database.live_files()}


def index_files(driver: Driver) -> set[str]:
    files = driver.store.engine._database.live_files()
    return {each["name"] for each in files if each["start_key"][:1] == each["end_key"][:1] == b"p"}


def check_gone(path: Path, erased: list[bytes], control: Document) -> None:
    kept = [value.encode() for value in control.values()]
    assert search_files(path, erased + kept).keys() == set(kept)


def test_all_versions_leave_all_kinds_of_indexes_and_other_files_stay(driver, versions):
    erased = traces(*versions["7"])
    assert len(search_files(driver.path, erased)) >= 3 * len(versions["7"])
    before = index_files(driver)
    committed(driver.one(erase(driver, "7")))
    complete(driver)
    check_gone(driver.path, erased, versions[CONTROL][-1])
    assert before & index_files(driver)


@pytest.mark.parametrize("version", [pytest.param(0, marks=pytest.mark.extended), 5])
def test_one_version_leaves_the_files(driver, versions, version):
    committed(driver.one(erase(driver, "3", (version,))))
    complete(driver)
    check_gone(driver.path, traces(versions["3"][version]), versions["3"][version - 1])


def test_a_deleted_document_leaves_the_files(driver, versions):
    committed(driver.one(driver.transact(driver.delete("cars", "b"))))
    driver.reopen()
    committed(driver.one(erase(driver, "b")))
    complete(driver)
    check_gone(driver.path, traces(*versions["b"]), versions[CONTROL][-1])


def test_nodes_of_a_tree_with_a_part_of_the_values_leave_the_files(driver, versions):
    """Documents with the same values make a deep tree, whose paths spell the values."""
    rng = random.Random(5)
    shared = rng.randbytes(20).hex()
    documents = {f"same{n}": document(rng) | {"proved": shared} for n in range(40)}
    put(driver, documents)
    settle(driver)
    erased = traces({"proved": shared})
    assert erased[1] in search_files(driver.path, erased)
    for key in documents:
        committed(driver.one(erase(driver, key)))
        if key == "same19":
            complete(driver)
    complete(driver)
    check_gone(driver.path, erased, versions[CONTROL][-1])


def killed(driver: Driver) -> None:
    copy = shutil.copytree(driver.path, driver.path.with_name("killed"))
    driver.store.close()
    driver.path, driver.store = copy, Store.open(copy)


def installed(driver: Driver) -> None:
    path = driver.path.with_name("follower")
    store = install(*made(driver), path)
    driver.store.close()
    driver.path, driver.store = path, store


@pytest.mark.parametrize("forget", [killed, installed])
def test_a_node_that_does_not_know_the_values_clears_whole_indexes(driver, versions, forget):
    settle(driver)
    committed(driver.one(erase(driver, "7")))
    forget(driver)
    erased = traces(*versions["7"])
    assert search_files(driver.path, erased)
    complete(driver)
    check_gone(driver.path, erased, versions[CONTROL][-1])


def test_values_beyond_the_memory_for_them_are_cleared_with_whole_indexes(driver, versions, monkeypatch):
    monkeypatch.setattr(limits, "ERASED_VALUES_SIZE_BYTES_MAX", 200_000)
    seqs = [committed(driver.one(erase(driver, key))).seq for key in "37"]
    erasures = driver.store.machine.ledgers[LEDGER].erasures
    assert [erasures.values_of(seq) is None for seq in seqs] == [False, True]
    complete(driver)
    check_gone(driver.path, traces(*versions["3"], *versions["7"]), versions[CONTROL][-1])


@pytest.mark.parametrize("restarts", [False, True])
def test_many_erasures_are_summarized_and_all_are_completed(driver, versions, monkeypatch, restarts):
    monkeypatch.setattr(limits, "ERASURES_APART_MAX", 2)
    seqs = [committed(driver.one(erase(driver, key, (n,)))).seq for key in "b37" for n in range(5)]
    if restarts:
        driver.reopen()
    pending = driver.store.clearing.pending()
    assert [isinstance(each, PendingSummary) for each in pending] == [True] * 7 + [False]
    rewrite = driver.store.clearing.rewriting(pending)
    later = [committed(driver.one(erase(driver, key))).seq for key in "b37"]
    rewrite()
    driver.store.clearing.complete(pending, 1)
    check_gone(
        driver.path, traces(*[each for key in "b37" for each in versions[key][:4]]), versions[CONTROL][-1]
    )
    complete(driver, 2)
    assert [driver.store.erasure(LEDGER, seq).completed_at for seq in seqs + later] == [1] * 15 + [2] * 3
    assert driver.store.clearing.pending() == []


@pytest.mark.parametrize(
    "order",
    [pytest.param("37b", marks=pytest.mark.extended), "b73", pytest.param("7b3", marks=pytest.mark.extended)],
)
def test_a_summary_covers_the_revisions_of_each_document(driver, monkeypatch, order):
    """Nearby ranges are merged, so a search of these small files would prove little."""
    monkeypatch.setattr(limits, "ERASURES_APART_MAX", len(order))
    for key in (*order, CONTROL):
        committed(driver.one(erase(driver, key)))
    rewrite = Mock()
    monkeypatch.setattr(driver.store.engine, "rewrite", rewrite)
    driver.store.clearing.rewriting(driver.store.clearing.pending()[:1])()
    prefix = driver.store.machine.ledgers[LEDGER].tables["cars"].revisions_prefix
    for stem in (prefix + key.encode() + b"\0" for key in order):
        assert any(start <= stem and keys.end_of(stem) <= end for start, end in rewrite.call_args.args[0])


@pytest.mark.parametrize(
    ("by", "reason"), [("ada", EXPIRY_REASON.format(days=1)), ("stele", "a file has ended")]
)
def test_a_restart_tells_pending_expiries_from_requests(driver, versions, by, reason):
    committed(driver.one(replace(erase(driver, "3"), by="stele", reason=EXPIRY_REASON.format(days=1))))
    driver.reopen()
    assert driver.store.clearing.pending()
    assert not driver.store.clearing.is_awaited
    committed(driver.one(replace(erase(driver, "7"), by=by, reason=reason)))
    driver.reopen()
    assert driver.store.clearing.is_awaited


def retyped(driver: Driver) -> None:
    declaration = Declaration((Field("DECIMAL", "amount", precision=15, scale=0),))
    checked_seq = driver.store.view(LEDGER).seq
    committed(driver.one(driver.declare("cars", declaration, checked_seq=checked_seq)))


def failed(driver: Driver) -> None:
    committed(driver.one(driver.transact(*[driver.put("cars", "zz", {"amount": 1})])))
    index = driver.store.machine.ledgers[LEDGER].tables["cars"].indexes["amount"]
    while index.progress.state == "building":
        driver.one(BuildIndex(LEDGER, "cars", index.number))
    assert index.progress.state == "failed"


@pytest.mark.parametrize(
    "change", [retyped, failed, lambda driver: None], ids=["retyped", "failed", "building"]
)
def test_former_entries_of_an_index_leave_the_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: Callable[[Driver], None]
) -> None:
    """The index has forgotten them before a restart, or is incomplete."""
    shrink_files(monkeypatch)
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", 3_000)
    monkeypatch.setattr(limits, "LEVEL_ZERO_FILES", 12)
    driver, rng = Driver(tmp_path), random.Random(1)
    driver.create("cars")
    amounts = {f"{n:04}{rng.randbytes(30).hex()}": rng.randrange(10**14, 10**15) for n in range(3_000)}
    amounts |= {"z0": 1, "z1": 2, "z2": 2}
    for start in range(0, len(amounts), 1_000):
        put(driver, {key: {"amount": amounts[key]} for key in list(amounts)[start : start + 1_000]})
    monkeypatch.setattr(limits, "INDEX_BUILD_SIZE_BYTES", 1 << 30)
    committed(driver.one(driver.create_index("cars", "amount", "amount", unique=change is not retyped)))
    driver.store.engine.rewrite([(b"P", b"Q")])
    key, control = list(amounts)[1_000:1_002]
    entries = [encode([amounts[key]]) + key.encode(), encode([Decimal(amounts[key])]) + key.encode()]
    assert entries[0] in search_files(tmp_path, entries)
    change(driver)
    driver.reopen()
    committed(driver.one(erase(driver, key)))
    rewrite = Mock(wraps=driver.store.engine.rewrite)
    monkeypatch.setattr(driver.store.engine, "rewrite", rewrite)
    complete(driver)
    # RocksDB often compacts forgotten entries by itself, so the search alone proves little.
    starts = {start[keys.INDEX_PREFIX_SIZE_BYTES :] for start, _ in rewrite.call_args.args[0]}
    assert [each in starts for each in entries] == [True, change is retyped]
    assert search_files(tmp_path, [*entries, control.encode()]).keys() == {control.encode()}
    driver.store.close()


def test_the_large_files_of_an_earlier_release_are_cleared(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "FILE_SIZE_BYTES", 64 << 20)
    monkeypatch.setattr(limits, "BASE_LEVEL_SIZE_BYTES", 256 << 20)
    driver = Driver(tmp_path)
    versions = fill(driver, 1_000)
    driver.store.engine.rewrite([(b"B", b"C")])
    assert max(table_files(driver).values()) > 200_000
    shrink_files(monkeypatch)
    driver.reopen()
    committed(driver.one(erase(driver, "7")))
    complete(driver)
    check_gone(tmp_path, traces(*versions["7"]), versions[CONTROL][-1])
    driver.store.close()
    assert fsck.check(tmp_path).findings == []


@pytest.mark.extended
def test_the_cost_of_an_erasure_does_not_grow_with_the_table(tmp_path, monkeypatch):
    shrink_files(monkeypatch)
    monkeypatch.setattr(limits, "INDEX_CHANGES_KEPT", 500)
    replaced_bytes, sizes_bytes = [], []
    for count in (4_000, 20_000):
        driver = Driver(tmp_path / str(count))
        fill(driver, count, provable=False)
        committed(driver.one(erase(driver, CONTROL)))
        complete(driver)  # The first pass also compacts what was written last.
        settle(driver)
        before = table_files(driver)
        for key in "37b":
            committed(driver.one(erase(driver, key, (5,))))
        complete(driver)
        replaced_bytes.append(sum(before[name] for name in before.keys() - table_files(driver).keys()))
        sizes_bytes.append(sum(before.values()))
        driver.store.close()
    assert sizes_bytes[1] > 4 * sizes_bytes[0]
    assert replaced_bytes[1] < 2 * replaced_bytes[0]
