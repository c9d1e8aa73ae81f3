"""The limits of a transaction fit one another, and what checks a block copes with the largest."""

import pytest
from msgspec.structs import astuple, replace

from consensus.limits import ENTRY_PAYLOAD_SIZE_BYTES_MAX
from node import limits
from node.api.v1.batches import BATCH_OPERATIONS_MAX
from node.ledger import savepoints
from node.ledger.committer import GROUP_SIZE_BYTES_MAX, CommandTooLarge
from node.ledger.converting import Converting
from node.ledger.transaction import Transaction, TransactionFull
from node.ledger.transaction_size import BLOCK_SIZE_BYTES, REVISION_SIZE_BYTES, block_size_bytes, new_read_set
from node.stamps import Stamps
from stele.format.block import leaf_bytes
from stele.format.index_keys import equal
from stele.format.limits import NAME_LENGTH_MAX, TRANSACTION_ROWS_ASSURED, TRANSACTION_ROWS_MAX
from stele.rules.system import CONTEXTS_TABLE
from stele.verify.limits import EXPORT_LINE_SIZE_BYTES_MAX
from storage import limits as stored
from storage.commands import (
    Condition,
    CreateSystemTable,
    Erase,
    Import,
    ImportedBlock,
    ImportedRevision,
    Operation,
    RequireVersion,
    Steps,
    Updating,
    encode_command,
)
from storage.outcomes import Committed
from storage.versions.command_versions import COUNTERS_VERSION, STEPS_VERSION, least_version
from tests.storage.driver import LEDGER, Driver, committed

ROWS = TRANSACTION_ROWS_MAX


@pytest.fixture
def driver(tmp_path):
    made = Driver(tmp_path)
    made.create("cars")
    yield made
    made.store.close()


def puts(count, table="cars", payload=b"{}"):
    return [Operation("put", table, f"{n:05}", payload, bytes(32)) for n in range(count)]


def test_the_limits_fit_one_another():
    command, documents = limits.COMMAND_SIZE_BYTES_MAX, limits.TRANSACTION_SIZE_BYTES_MAX
    assert command + GROUP_SIZE_BYTES_MAX <= ENTRY_PAYLOAD_SIZE_BYTES_MAX
    assert documents + ROWS * (REVISION_SIZE_BYTES + NAME_LENGTH_MAX // 2) + BLOCK_SIZE_BYTES <= command
    operation = len(encode_command(Operation("delete", "t" * 24, "", b"", bytes(32)))) + 4
    assert documents + ROWS * operation + limits.READ_SET_SIZE_BYTES_MAX <= command
    assert 2 * command <= min(limits.IMPORT_SIZE_BYTES_MAX, EXPORT_LINE_SIZE_BYTES_MAX)  # JSON has hex salts.
    assert command + stored.PAYLOAD_SIZE_BYTES_MAX <= stored.ERASURE_READ_SIZE_BYTES_MAX
    assert documents + ROWS * savepoints._ENTRY_SIZE_BYTES <= limits.SAVEPOINTS_SIZE_BYTES_MAX
    assert ROWS <= stored.RUN_WORK_MAX < stored.TRANSACTION_WORK_MAX < stored.READ_SET_ENTRIES_MAX
    assert min(stored.CONDITIONS_PER_ENTRY_MAX, stored.ENTRY_ROWS_KEPT_MAX) > stored.READ_SET_ENTRIES_MAX
    assert min(limits.QUERY_ROWS_MAX, BATCH_OPERATIONS_MAX, stored.INDEX_CONDITION_CHANGES_MAX) >= ROWS
    assert min(stored.INDEX_CHANGES_KEPT, stored.SEAL_STAGED_ROWS_MAX, stored.UNSEALED_KEYS_KEPT_MAX) > ROWS


@pytest.mark.parametrize("key", ["k", 'é"\\' * 100])
def test_a_block_is_no_larger_than_its_bound(driver, key):
    number, payload = 10**12 - 1, bytes(70_000)
    command = driver.transact(*[Operation("delete", "cars", key, payload, bytes(32))] * 2)
    leaf = leaf_bytes(f"cars@{number}", key, number, "delete", number, "0" * 64)
    blocks = [ImportedBlock(b"", b"", (ImportedRevision(leaf, bytes(32), payload),) * n) for n in (1, 2)]
    one, two = (len(encode_command(Import(LEDGER, (each,)))) for each in blocks)
    assert block_size_bytes(command) - BLOCK_SIZE_BYTES >= 2 * (two - one)


def test_a_block_that_could_not_be_imported_is_refused(driver):
    convert = Converting(driver.store).converted
    convert(driver.transact(*puts(ROWS, payload=bytes(410))))
    with pytest.raises(CommandTooLarge):
        convert(driver.transact(*puts(ROWS, "t" * NAME_LENGTH_MAX, bytes(410))))
    convert(Updating(*astuple(driver.transact(*puts(ROWS, payload=bytes(80))))))
    with pytest.raises(CommandTooLarge):
        convert(Updating(*astuple(driver.transact(*puts(ROWS, payload=bytes(100))))))


@pytest.mark.parametrize(
    ("indexes", "has_steps", "rows_max"), [(3, False, 7_500), (2, True, 5_000), (16, True, 1_000)]
)
def test_indexes_lower_the_rows_to_those_that_the_error_names(driver, indexes, has_steps, rows_max):
    convert, steps = Converting(driver.store).converted, ()
    creations = [driver.create_index("cars", f"i{n}", f"f{n}") for n in range(indexes)]
    if has_steps:
        steps = (creations.pop(),)
    driver.apply(*creations)

    def command(rows):
        return Steps(*astuple(driver.transact(*puts(rows))), steps=steps)

    with pytest.raises(CommandTooLarge, match=f"at most {rows_max} rows"):
        convert(command(rows_max + 1))
    convert(command(rows_max))


@pytest.mark.parametrize("version", [COUNTERS_VERSION, STEPS_VERSION])
def test_large_transactions_wait_for_all_nodes(driver, version):
    driver.one(RequireVersion(version))
    assert least_version(driver.transact(*puts(TRANSACTION_ROWS_ASSURED))) == COUNTERS_VERSION
    assert least_version(driver.transact(*puts(TRANSACTION_ROWS_ASSURED + 1))) == STEPS_VERSION
    reads = new_read_set(driver.store)
    for n in range(5_000):
        reads.add_key("cars", f"k{n}")
    command = driver.transact(*puts(1), conditions=reads.conditions(), read_seq=1)
    assert least_version(command) == version
    committed(driver.one(command))
    exact = tuple(Condition("cars", f"k{n}", None, None, "absent") for n in range(5_000))
    outcome = driver.one(driver.transact(*puts(1), conditions=exact))
    assert isinstance(outcome, Committed) == (version == STEPS_VERSION)


def test_keys_and_unique_values_of_all_rows_conflict_only_with_their_own_writers(driver):
    driver.apply(RequireVersion(STEPS_VERSION), driver.create_index("cars", "by_mail", "mail", unique=True))
    reads, read_seq = new_read_set(driver.store), driver.store.view(LEDGER).seq
    for n in range(0, 2 * ROWS, 2):
        reads.add_key("cars", f"{n:036}")
        reads.add_range("cars", *equal([f"person{n}@example.org"]), "by_mail")
    for n, is_committed in (7, True), (8, False):
        others = [driver.put("cars", f"{m:036}x", {"mail": f"person{m}@example.org"}) for m in (1, 3, n)]
        committed(driver.one(driver.transact(*others)))
        outcome = driver.one(driver.transact(*puts(1), conditions=reads.conditions(), read_seq=read_seq))
        assert isinstance(outcome, Committed) if is_committed else outcome.reason == "condition-failed"


def test_the_context_of_a_large_block_is_erased_with_its_last_document(driver, monkeypatch):
    monkeypatch.setattr(stored, "ERASURE_WALK_ROWS_MAX", 40)  # As 2,000 are to 10,000 rows.
    driver.one(RequireVersion(STEPS_VERSION))
    committed(driver.one(CreateSystemTable(*astuple(driver.create_table(CONTEXTS_TABLE)))))
    write = driver.transact(*puts(150))
    committed(driver.one(replace(write, system=(driver.put(CONTEXTS_TABLE, write.tx.hex(), {}),))))
    for each in write.operations:
        assert driver.store.view(LEDGER).get(CONTEXTS_TABLE, write.tx.hex()).erased_by is None
        stamps = driver.random_bytes(16), driver.tick(), "tester"
        committed(driver.one(Erase(LEDGER, "cars", each.key, None, "asked", *stamps)))
    assert driver.store.view(LEDGER).get(CONTEXTS_TABLE, write.tx.hex()).erased_by is not None


def test_a_statement_with_too_many_index_entries_leaves_its_transaction_usable(driver):
    driver.apply(*[driver.create_index("cars", f"i{n}", f"f{n}") for n in range(14)])
    transaction = Transaction(driver.store.view(LEDGER))
    for n in range(2_000):
        transaction.write("cars", str(n), b"{}")
    transaction.set_savepoint(0)
    with pytest.raises(TransactionFull, match="at most 2000 rows"), transaction.unless_full():
        transaction.write("cars", "one more", b"{}")
    assert len(Converting(driver.store).converted(transaction.draft("tester", Stamps())).operations) == 2_000
