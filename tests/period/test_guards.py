"""Who may change a list, and the last checks before a deletion or a verdict."""

from __future__ import annotations

import asyncio
import json

import msgspec
import pytest

from stele.cli.series import periods as commands
from stele.client import Client, Forbidden, Invalid, Put
from stele.client.queries.postgres import Statement
from stele.journal.exporting import export_journal
from stele.period.deletion import Archive, obstacle_of
from stele.period.listing import SeriesList
from stele.period.names import RECORDS_TABLE
from stele.period.records import Deletion, Settings
from stele.period.verifying import proved_series, verify_periods
from tests.node.guarded import Guarded
from tests.period.conftest import Calendar, Log, connect

pytestmark = pytest.mark.system


def test_only_an_administrator_changes_the_list(tmp_path):
    with Guarded(tmp_path, {"access_control": True}) as node:
        token = node.token("app", "writer", "reader", "eraser", days=30)
        with (
            connect(node, token=node.token("timer", "admin", days=30)) as admin,
            connect(node, token=token) as app,
        ):
            log = Log(node, Calendar(node), admin)
            app.ledger(log.rotate()).put("events", "e", {})
            listed, ledger = SeriesList(app, log.name), app.ledger(f"{log.name}-periods")
            listed.read()
            for change in (
                lambda: listed.append(Settings("day", 1)),
                lambda: ledger.put(RECORDS_TABLE, "note", {}),
                lambda: ledger.query(f"INSERT INTO {RECORDS_TABLE} VALUE {{'n': 1}}"),
                lambda: ledger.erase(RECORDS_TABLE, "00000001", "all", reason="by mistake"),
            ):
                with pytest.raises((Forbidden, Invalid)):
                    change()
            assert log.results() == ["verified"]
            admin.create_ledger("accounting-periods")
            admin.ledger("accounting-periods").create_table("records")
            app.ledger("accounting-periods").write([Put("records", key, {}) for key in "ab"])


def test_a_period_that_is_deleted_during_a_verification_is_not_missing(log, stele, tmp_path, monkeypatch):
    first = log.rotate(keep_days=1)
    log.rotate(1)

    def after_a_rotation(*arguments):
        if first in log.ledgers():
            log.rotate(1, archive=Archive(tmp_path / "exports"))
        return verify_periods(*arguments)

    monkeypatch.setattr(commands, "verify_periods", after_a_rotation)
    verified = stele("period", "verify", log.name, "--exports", tmp_path / "exports", "-o", "json")
    assert verified.code == 0, verified.err
    assert {item["result"] for item in json.loads(verified.out)} == {"verified"}


def test_a_period_with_an_erasure_after_its_export_is_kept(log, tmp_path, monkeypatch):
    old = log.client.ledger(log.rotate(keep_days=1))
    old.put("events", "e", {})
    log.rotate(1)
    append = SeriesList.append

    def after_an_erasure(listed, record):
        if isinstance(record, Deletion):
            old.erase("events", "e", "all", reason="on request")
        append(listed, record)

    monkeypatch.setattr(SeriesList, "append", after_an_erasure)
    log.rotate(1, archive=Archive(tmp_path))
    assert old.name in log.ledgers()


def test_a_deletion_needs_its_export(log, tmp_path):
    first = log.rotate(keep_days=1, archive=Archive(tmp_path))
    log.rotate(1)
    log.calendar.skip(2)
    listed = log.listed()
    end = listed.series.periods[first].end
    listed.append(Deletion(first, end.ledger_id, end.size, end.root))
    series = proved_series(log.client.ledger(f"{log.name}-periods"))
    assert (len(series.faults), series.periods[first].state) == (1, "ended")


def test_an_export_with_unrecorded_blocks_fails(log, tmp_path):
    old = log.client.ledger(log.rotate())
    log.rotate(1)
    series = log.listed().series
    period = series.periods[old.name]
    period.deletion = Deletion(old.name, period.ledger_id, period.end.size, period.end.root, "export")
    old.create_table("late")
    export_journal(old, tmp_path / "export")
    assert next(verify_periods(series, None, tmp_path)).result == "FAILED"


def test_paused_expiry_keeps_a_period(log):
    ledger = log.client.ledger(log.rotate(keep_days=1))
    assert obstacle_of(ledger.info(), ledger) is None
    assert obstacle_of(msgspec.structs.replace(ledger.info(), expiry_paused=True), ledger) is not None


@pytest.mark.parametrize(
    "columns",
    [
        "id text PRIMARY KEY, n integer",
        "id bigserial PRIMARY KEY, at timestamptz DEFAULT now()",
        "id uuid PRIMARY KEY, m text UNIQUE, up uuid REFERENCES acts DEFERRABLE INITIALLY DEFERRED",
    ],
)
def test_a_table_of_postgresqls_dialect_is_copied_whole(log, columns):
    def run(name, *texts):
        async def send():
            async with Client(log.node.url) as client:
                for text in texts:
                    [part async for part in client.ledger(name).postgres().run(Statement(text))]

        asyncio.run(send())

    create = f"CREATE TABLE acts ({columns})"
    old = log.client.ledger(log.rotate())
    run(old.name, create)
    new = log.client.ledger(log.rotate(1))
    assert new.name != old.name
    assert new.table("acts").declaration == old.table("acts").declaration
    if "serial" in columns:
        run(new.name, "INSERT INTO acts DEFAULT VALUES")
        assert new.get("acts", "1").data["at"]
