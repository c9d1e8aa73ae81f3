"""Keys that allow deletes: apply, imports, snapshots, the verifier and fsck."""

import pytest
from msgspec.structs import astuple

from stele.rules.declaration import Declaration, Field
from stele.rules.sql import ForeignKey, Sql
from storage.check import fsck
from storage.check.findings import FsckReport, no_progress
from storage.commands import CreateSqlTable
from tests.rules.test_all_paths import check_import_and_verifier, check_snapshot_and_apply, prepared
from tests.storage.driver import committed
from tests.storage.runs import steps

pytestmark = pytest.mark.system

FIELDS = Declaration((Field("INT", "id", True), Field("INT", "up")), primary_key=("id",))


def tree(driver):
    """A table in which row 2 references row 1."""
    sql = Sql(foreign_keys=(ForeignKey("up", ("up",), "t", "cascade"),))
    created = CreateSqlTable(*astuple(driver.create_table("t")), FIELDS, False, sql)
    return driver.one(steps(driver, created, then=(row(driver, 1), row(driver, 2, 1), row(driver, 3))))


def row(driver, number, up=None):
    return driver.put("t", str(number), {"id": number, "up": up})


CASES = {
    "cascade": (lambda d: d.one(steps(d, then=(d.delete("t", "1"), d.delete("t", "2")))), None),
    "child": (lambda d: d.one(d.transact(row(d, 4, 3))), None),
    "missing parent": (lambda d: d.one(d.transact(row(d, 4, 5))), "constraint-violation"),
    "child of a parent that the block deletes": (
        lambda d: d.one(steps(d, then=(row(d, 4, 3), d.delete("t", "3")))),
        "constraint-violation",
    ),
    "child of a parent that the block writes again": (
        lambda d: d.one(steps(d, then=(d.delete("t", "3"), row(d, 4, 3), row(d, 3)))),
        None,
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_all_paths_agree(tmp_path, case):
    act, reason = CASES[case]
    honest, lax = prepared(tmp_path, [tree], act)
    check_import_and_verifier(tmp_path, lax, is_valid=reason is None)
    check_snapshot_and_apply(honest, lax, act, reason)


def test_only_steps_delete_a_parent_and_fsck_finds_an_orphan(tmp_path):
    driver, _ = prepared(tmp_path, [tree], CASES["child"][0])

    def findings():
        fsck.check_store(driver.store.engine, report := FsckReport(), no_progress, ())
        return [str(each) for each in report.findings]

    assert driver.one(driver.transact(driver.delete("t", "3"))).reason == "constraint-violation"
    committed(driver.one(steps(driver, then=(driver.delete("t", "3"),))))
    assert findings() == []
    committed(driver.one(steps(driver, then=(driver.delete("t", "1"),))))
    [found] = findings()
    assert "document '2'" in found
