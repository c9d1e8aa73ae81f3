"""A node knows without a scan that no document has a new column's field, but only where that holds."""

import pytest

from node.ledger.validation import InvalidDocument, Validation
from stele.rules.declaration import Declaration, Field
from stele.rules.sql import NO_SQL
from stele.rules.table import TableEntry
from storage import limits
from storage.learned import save_learned
from tests.storage.driver import LEDGER, committed

N = Field("INT", "n")
ADDED = TableEntry(
    "cars",
    "active",
    declaration=Declaration((N, Field("INT", "c"))),
    sql=NO_SQL.with_column("c", initial="5", not_null=True),
)


def put(driver, key, document):
    committed(driver.one(driver.transact(driver.put("cars", key, document))))


def declare(driver, *fields):
    committed(driver.one(driver.declare("cars", Declaration(fields))))


def pages_read(driver):
    view = driver.store.view(LEDGER)
    validation, pages = Validation(view, Declaration((N,)), ADDED, added=["c"]), 0
    while not validation.is_done(view):
        validation.step(view, driver.store.journal(LEDGER), view.id_of("cars"))
        pages += 1
    return pages


@pytest.fixture
def filled(driver):
    declare(driver, N)
    puts = [driver.put("cars", f"k{each}", {"n": each}) for each in range(limits.SCAN_LIMIT_MAX + 1)]
    committed(driver.one(driver.transact(*puts)))
    save_learned(driver.store.engine, driver.store.machine.ledgers[LEDGER])
    return driver


def test_a_new_column_reads_one_page_also_after_a_restart(filled):
    assert pages_read(filled) == 1
    put(filled, "unsaved", {"n": 1})
    filled.reopen()
    assert pages_read(filled) == 1
    put(filled, "z", {"other": 1})
    assert pages_read(filled) > 1


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("was_declared", [False, True])
def test_a_document_with_the_field_is_found(filled, was_declared, restarts):
    if was_declared:
        declare(filled, N, Field("INT", "C"))
    put(filled, "z", {"C": 1})
    if was_declared:
        declare(filled, N)
    if restarts:
        filled.reopen()
    with pytest.raises(InvalidDocument):
        pages_read(filled)
