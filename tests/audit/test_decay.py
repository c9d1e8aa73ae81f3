"""An audit finds damage to its copy that leaves the file's times unchanged."""

import time

import pytest

from stele.audit.auditor import Auditor
from stele.client import VerificationFailed
from stele.verify.errors import Mismatch
from tests.audit.test_auditor import audited, filled, served


def decay_for_a_week(folder, monkeypatch):
    journal = folder / "journal.ndjson"
    status, stat = journal.stat(), type(journal).stat
    journal.write_bytes(journal.read_bytes().replace(b'"n":1', b'"n":7'))
    monkeypatch.setattr(
        type(journal), "stat", lambda path, **more: status if path == journal else stat(path, **more)
    )
    later_s = time.time() + 7 * 86_400
    monkeypatch.setattr("time.time", lambda: later_s)


async def test_the_next_weeks_run_finds_decay(tmp_path, monkeypatch):
    server = served(filled(3))
    await audited(server, tmp_path)
    decay_for_a_week(tmp_path, monkeypatch)
    for _ in range(2):
        with pytest.raises(Mismatch, match="own disk"):
            await audited(server, tmp_path)


async def test_a_running_audit_finds_decay(tmp_path, monkeypatch):
    follow_once = Auditor.follow_once

    async def follow(auditor):
        await follow_once(auditor)
        decay_for_a_week(tmp_path, monkeypatch)
        await follow_once(auditor)

    monkeypatch.setattr(Auditor, "follow_once", follow)
    with pytest.raises(VerificationFailed, match="own disk"):
        await audited(served(filled(3)), tmp_path)
