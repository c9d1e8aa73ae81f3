"""Tables that are dropped and come back."""

from __future__ import annotations

import pytest
from msgspec.structs import astuple, replace

from storage import limits
from storage.commands import DropLedger, Import, SetLedger, UndropTable, UndropWithIndexes
from storage.errors import TableDropped
from storage.outcomes import Committed
from tests.storage.driver import LEDGER, Driver, committed, refused
from tests.storage.index.replica import Replica


def undrop(driver: Driver, table_id: str) -> UndropTable:
    name = table_id.partition("@")[0]
    tx, salt = driver.random_bytes(16), driver.random_bytes(32)
    return UndropTable(LEDGER, name, table_id, tx, driver.tick(), "tester", salt)


def test_an_undropped_table_goes_on_as_it_was(driver: Driver) -> None:
    committed(driver.one(driver.transact(driver.put("cars", "a", {"n": 1}))))
    table = driver.store.view(LEDGER).table("cars")
    assert table is not None
    assert refused(driver.one(undrop(driver, table.id))).reason == "table-exists"
    dropped_seq = committed(driver.one(driver.drop_table("cars"))).seq
    assert refused(driver.one(undrop(driver, "cars@99"))).reason == "table-exists"
    assert refused(driver.one(undrop(driver, "boats@1"))).reason == "table-unknown"
    undropped_seq = committed(driver.one(undrop(driver, table.id))).seq
    entry = replace(table.entry, created_seq=table.created_seq, undropped_seq=undropped_seq)
    for _ in range(2):
        view = driver.store.view(LEDGER)
        assert view.table("cars") == table._replace(entry=entry)
        assert [each.payload for each in view.scan("cars").revisions] == [b'{"n":1}']
        with pytest.raises(TableDropped):
            driver.store.view(LEDGER, dropped_seq).scan("cars")
        driver.reopen()
    committed(driver.one(driver.transact(driver.put("cars", "a", {"n": 2}))))
    assert [each.version for each in driver.store.view(LEDGER).history("cars", "a", None, 5)] == [1, 0]


def test_a_name_that_was_taken_does_not_go_back(driver: Driver) -> None:
    table = driver.store.view(LEDGER).table("cars")
    assert table is not None
    committed(driver.one(driver.drop_table("cars")))
    committed(driver.one(driver.create_table("cars")))
    assert "took the name" in refused(driver.one(undrop(driver, table.id))).detail
    committed(driver.one(driver.drop_table("cars")))
    assert f"history('{table.id}')" in refused(driver.one(undrop(driver, table.id))).detail


def test_a_ledger_has_a_limited_number_of_tables(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every node keeps them all in memory. An import must not have more, either."""
    monkeypatch.setattr(limits, "TABLES_PER_LEDGER_MAX", 3)
    source, copy = Replica(seed=2), Replica(seed=3)
    tables = [driver.create_table(f"t{n}") for n in range(3)]
    assert [isinstance(each, Committed) for each in source.apply(*tables)] == [True, True, False]
    committed(driver.one(tables[0]))
    assert refused(driver.one(tables[1])).reason == "table-limit"
    committed(driver.one(driver.drop_table("t0")))
    assert refused(driver.one(tables[1])).reason == "table-limit"
    committed(driver.one(driver.create_table("t0")))
    copy.apply(SetLedger(LEDGER, deletion_protection=False), DropLedger(LEDGER))
    blocks = [source.exported(seq) for seq in range(source.state.size)]
    monkeypatch.setattr(limits, "TABLES_PER_LEDGER_MAX", 2)
    (outcome,) = copy.apply(Import(LEDGER, tuple(blocks)))
    assert "t1" in refused(outcome).detail


def test_a_refusal_names_the_unknown_table(driver):
    for command, name in [(driver.drop_table("boats"), "boats"), (undrop(driver, "boats@7"), "boats@7")]:
        outcome = refused(driver.one(command))
        assert outcome.reason == "table-unknown"
        assert name in outcome.detail


def test_a_unique_index_comes_back_with_its_table(driver):
    table_id = driver.store.view(LEDGER).table("cars").id
    driver.apply(driver.transact(driver.put("cars", "a", {"n": 1})), driver.drop_table("cars"))
    index = driver.create_index("cars", "by_n", "n", unique=True)
    committed(driver.one(UndropWithIndexes(*astuple(undrop(driver, table_id)), indexes=(index,))))
    assert (
        refused(driver.one(driver.transact(driver.put("cars", "b", {"n": 1})))).reason == "unique-violation"
    )
