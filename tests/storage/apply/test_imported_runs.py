"""An import takes the blocks of a run, and entries with `sql`, once every member knows them."""

from __future__ import annotations

from contextlib import closing

import pytest
from msgspec.structs import astuple, replace

from stele.rules.sql import Sql
from storage.commands import CreateSqlTable, Import, ImportedBlock, ImportedRevision, RequireVersion
from storage.versions.command_versions import COMMON_VERSION, STEPS_VERSION
from tests.storage.driver import LEDGER, Driver, committed, refused
from tests.storage.runs import migration


def blocks_of(driver: Driver) -> list[ImportedBlock]:
    journal, found = driver.store.journal(LEDGER), []
    for block in map(journal.block, range(journal.size)):
        revisions = [ImportedRevision(leaf, row.salt, row.payload) for leaf, row in journal.revisions(block)]
        found.append(ImportedBlock(block.header, block.information, tuple(revisions)))
    return found


def table_with_sql(driver: Driver) -> CreateSqlTable:
    return replace(CreateSqlTable(*astuple(driver.create_table("orders"))), sql=Sql(comment="new"))


@pytest.mark.parametrize("make", [migration, table_with_sql])
def test_an_import_waits_for_the_upgrade(driver: Driver, tmp_path, make) -> None:
    last = committed(driver.one(make(driver)))
    commands = [Import(LEDGER, (each,)) for each in blocks_of(driver)]
    target = Driver(tmp_path / "target")
    with closing(target.store):
        target.one(RequireVersion(COMMON_VERSION))
        assert refused(target.apply(*commands)[-1]).reason == "import-refused"
        target.one(RequireVersion(STEPS_VERSION))
        assert committed([target.one(each) for each in commands][-1]).seq == last.seq
        assert target.store.transaction(LEDGER, last.tx).seq == last.seq
