"""Entries of store format 5, which have no time, keep the decisions of that format."""

from storage.commands import Erase, StreamPart, encode_command
from tests.storage.driver import LEDGER, committed, refused


def undated(driver, command):
    machine = driver.store.machine
    (outcome,) = machine.apply(machine.applied_index + 1, b"\xdd\0\0\0\1" + encode_command(command))
    return outcome


def test_a_write_needs_an_active_table(driver):
    committed(driver.one(driver.drop_table("cars")))
    for table in ("cars", "boats"):
        refused(undated(driver, driver.transact(driver.put(table, "a", {}))))
    committed(undated(driver, driver.transact(driver.put("people", "a", {}))))


def test_a_load_continues_after_its_last_committed_line(driver):
    def load(first_line, keys):
        puts = [driver.put("cars", key, {}) for key in keys]
        return undated(driver, driver.transact(*puts, idempotency_key="load", stream=StreamPart(first_line)))

    assert committed(load(1, "abc")).versions == (0, 0, 0)
    assert committed(load(2, "bcde")).versions == (0, 0)
    assert refused(load(4, "de")).reason == "idempotency-key-reused"
    assert [each.key for each in driver.store.view(LEDGER).scan("cars").revisions] == [*"abcde"]


def test_an_erasure_needs_all_versions_that_it_names(driver):
    def erase(*versions):
        stamps = driver.random_bytes(16), driver.tick(), "tester"
        return undated(driver, Erase(LEDGER, "cars", "a", versions, "asked for", *stamps))

    for n in range(2):
        committed(driver.one(driver.transact(driver.put("cars", "a", {"n": n}))))
    refused(erase(0, 2))
    committed(erase(0, 1))
    refused(erase(0))
