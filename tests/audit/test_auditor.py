"""An auditor with a copy of its own, against servers that answer what they like."""

from __future__ import annotations

import asyncio
import signal
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest
from aiohttp import web

from stele.audit import auditor as auditor_module
from stele.audit.auditor import Auditor, AuditReport
from stele.audit.journal_copy import CopyHead, JournalCopy
from stele.client import Client, Ledger, Rollback, TrustPolicy, Unavailable, VerificationFailed
from stele.format.note import SigningKey
from stele.verify.errors import Incomplete, Mismatch
from tests.client.log import Log
from tests.client.served import Handler, serving

LOG_KEY = Log().key


@pytest.fixture(autouse=True, params=["200", "0"])
def budget(request, monkeypatch):
    monkeypatch.setenv("STELE_VERIFY_MEMORY_MB", request.param)


def filled(documents: int, *, seed: int = 1) -> Log:
    log = Log(seed=seed)
    for number in range(documents):
        log.put(f"k{number}", {"n": number})
    return log


def served(log: Log, signed: Log | None = None) -> Handler:
    """A server of the log, whose older checkpoints are those of `signed`."""
    kept: list[dict[str, Any]] = [
        {"size": size, "note": (signed or log).journal.cosigned(size)}
        for size, block in enumerate(log.journal.blocks, start=1)
        if block["header"]["kind"] == "seal"
    ]

    async def handle(request: web.Request) -> web.StreamResponse:
        if request.path.endswith("/export"):
            first, end = int(request.query["from"]), int(request.query["to"])
            return web.Response(body=b"".join(log.journal.export(first, end)))
        if request.path.endswith("/checkpoints"):
            found = [each for each in kept if each["size"] >= int(request.query["from_size"])]
            following = {"next": found[2]["size"]} if len(found) > 2 else {}
            return web.json_response({"checkpoints": found[:2], **following})
        return await log.handle(request)

    return handle


async def audited(handler: Handler, directory: Path, key: SigningKey = LOG_KEY) -> AuditReport:
    """One run of an auditor who remembers nothing but the copy."""
    trust = TrustPolicy(key.verifier_key())
    async with serving(handler) as url, Client(url, trust=trust) as client:
        ledger = client.ledger("cars")
        guard = await ledger.guard()
        copy = JournalCopy(directory, CopyHead(1, "cars", guard.ledger_id, guard.origin))
        try:
            auditor = Auditor(ledger, guard.ledger_id, guard.origin, guard.log, copy)
            auditor.replay()
            report = await auditor.follow_once()
            auditor.keep()
            return report
        finally:
            copy.close()


async def test_every_checkpoint_is_compared(tmp_path: Path) -> None:
    log = filled(5)
    report = await audited(served(log), tmp_path)
    assert (report.size, report.checkpoints) == (log.size, 6)
    log.put("k5", {})
    report = await audited(served(log), tmp_path)
    assert (report.new_blocks, report.checkpoints) == (2, 1)


async def test_an_old_checkpoint_of_another_journal_is_evidence(tmp_path: Path) -> None:
    log, other = filled(5), Log()
    for number in range(5):
        other.put(f"k{number}", {"n": number if number < 2 else -1})
    with pytest.raises(VerificationFailed, match="evidence"):
        await audited(served(log, signed=other), tmp_path)
    assert (tmp_path / "evidence-0.note").read_text(encoding="utf-8") == other.journal.cosigned(9)


async def test_new_evidence_replaces_none_after_a_case_was_closed(tmp_path: Path) -> None:
    open_case = [tmp_path / f"evidence-1.{suffix}" for suffix in ("ndjson", "note")]
    for file in open_case:
        file.write_bytes(b"kept")
    other = Log()
    for number in range(5):
        other.put(f"k{number}", {"n": -1})
    with pytest.raises(VerificationFailed, match="evidence"):
        await audited(served(filled(5), signed=other), tmp_path)
    assert [file.read_bytes() for file in open_case] == [b"kept", b"kept"]


async def test_a_lost_log_key_that_was_reset_leaves_the_copy_valid(tmp_path: Path) -> None:
    """Older checkpoints are signed by a key that the new policy does not name."""
    old, new = filled(5), filled(5, seed=2)
    await audited(served(old), tmp_path / "before")
    new.put("k5", {})
    for directory, blocks in (("before", 2), ("after", new.size)):
        report = await audited(served(new, signed=old), tmp_path / directory, new.key)
        assert (report.size, report.new_blocks, report.checkpoints) == (new.size, blocks, 1)


async def test_a_content_hidden_by_an_erasure_to_come_is_refused(tmp_path: Path) -> None:
    log = filled(2)
    (hidden,) = log.journal.blocks[3]["revisions"]
    del hidden["salt"], hidden["data"]
    hidden["erased"] = log.size + 1000
    for _ in range(2):  # The first run must not add the block to the copy.
        with pytest.raises(VerificationFailed, match=r"names block 1007, and then denies it.*evidence"):
            await audited(served(log), tmp_path)


@pytest.mark.parametrize(("rounds", "withheld"), [(1, 1), (2, 0)])
async def test_a_late_erasure_is_reached_or_its_content_is_withheld(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rounds: int, withheld: int
) -> None:
    monkeypatch.setattr(auditor_module, "_ROUNDS_MAX", rounds)
    log = filled(2)
    size, honest = log.size, served(log)

    async def overtaken(request: web.Request) -> web.StreamResponse:
        if request.path.endswith("/export") and log.size == size:
            log.journal.erase("default@1", "k0", 0)
            log.journal.seal()
        return await honest(request)

    report = await audited(overtaken, tmp_path)
    assert (report.size, report.withheld) == (size if withheld else log.size, withheld)


async def test_a_server_behind_the_copy_is_a_rollback(tmp_path: Path) -> None:
    await audited(served(filled(5)), tmp_path)
    with pytest.raises(Rollback, match="the copy has 13 blocks, and the server shows 7"):
        await audited(served(filled(2)), tmp_path)


async def test_a_state_saved_by_another_version_is_replayed(tmp_path: Path) -> None:
    log = filled(3)
    await audited(served(log), tmp_path)
    head = msgspec.msgpack.encode([3])
    (tmp_path / "replay.state").write_bytes(len(head).to_bytes(4, "big") + head)
    report = await audited(served(log), tmp_path)
    assert (report.size, report.new_blocks) == (log.size, 0)


async def test_blocks_wait_while_missing_contents_cannot_be_checked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log, follow = filled(2), Auditor.follow_once

    async def interrupted(auditor: Auditor) -> AuditReport:
        with monkeypatch.context() as patch:
            patch.setattr(Ledger, "check_withheld", AsyncMock(side_effect=Unavailable("no leader")))
            with pytest.raises(Unavailable):
                await follow(auditor)
        auditor.keep()
        return await follow(auditor)

    with monkeypatch.context() as patch:
        patch.setattr(Auditor, "follow_once", interrupted)
        assert (await audited(served(log), tmp_path)).size == log.size
    assert (await audited(served(log), tmp_path)).new_blocks == 0


@pytest.mark.parametrize("damage", ["DELETE FROM pages", "UPDATE pages SET page = x'0a'"])
async def test_a_damaged_page_is_not_a_forgery(tmp_path, damage):
    for number in range(-2, 3):
        log, copy = filled(2), tmp_path / str(number)
        await audited(served(log), copy)
        with closing(sqlite3.connect(copy / "state.sqlite")) as database, database:
            assert database.execute(f"{damage} WHERE number = ?", (number,)).rowcount
        log.put("k0", {})
        report = await audited(served(log), copy)
        assert (report.size, report.keys, report.new_blocks) == (log.size, 3, 2)


@pytest.mark.parametrize("is_lost", [False, True])
async def test_an_interrupted_first_run_resumes(tmp_path, monkeypatch, is_lost):
    log, append, read = filled(5), Auditor._append, []

    def interrupted(auditor, line):
        read.append(line)
        if len(read) == 9:
            auditor._incoming.close()
            raise InterruptedError
        append(auditor, line)

    monkeypatch.setattr(auditor_module, "_SAVE_EVERY_S", 0)
    monkeypatch.setattr(Auditor, "_append", interrupted)
    with pytest.raises(InterruptedError):
        await audited(served(log), tmp_path)
    if is_lost:
        (tmp_path / "incoming.ndjson").unlink()
    report = await audited(served(log), tmp_path)
    assert (report.size, report.new_blocks) == (13, 13 if is_lost else 6)
    read.clear()
    assert (await audited(served(log), tmp_path)).root == log.journal.root()
    assert len(read) == 1


async def test_a_copy_that_lacks_only_its_last_seal_keeps_its_state(tmp_path, monkeypatch):
    log, append, read = filled(5), Auditor._append, []
    await audited(served(log), tmp_path)
    (copy,) = tmp_path.glob("*.ndjson")
    whole = copy.read_bytes()
    copy.write_bytes(b"".join(whole.splitlines(keepends=True)[:-1]))
    monkeypatch.setattr(Auditor, "_append", lambda auditor, line: (read.append(line), append(auditor, line)))
    with pytest.raises(Incomplete):
        await audited(served(log), tmp_path)
    copy.write_bytes(whole)
    assert (await audited(served(log), tmp_path)).root == log.journal.root()
    assert len(read) == 1


KILLED_AUDIT = """
import asyncio, pathlib, signal, sys
from tests.audit.test_auditor import audited, auditor_module, filled, served
from stele.audit.state_file import StateFile

auditor_module._SAVE_EVERY_S, commit = 0, StateFile.commit

def killed(file, summary):
    if summary.head.mark.size == 8:
        file.write([(10**6, bytes(5_000_000))])  # Forces the uncommitted pages into the file.
        signal.raise_signal(signal.SIGKILL)
    commit(file, summary)

StateFile.commit = killed
asyncio.run(audited(served(filled(5)), pathlib.Path(sys.argv[1])))
"""


@pytest.mark.system
async def test_an_audit_that_is_killed_while_saving_resumes(tmp_path):
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", KILLED_AUDIT, tmp_path, cwd=Path(__file__).parents[2]
    )
    assert await process.wait() == -signal.SIGKILL
    assert (tmp_path / "state.sqlite-journal").exists()
    log = filled(5)
    report = await audited(served(log), tmp_path)
    assert (report.root, report.keys, report.new_blocks) == (log.journal.root(), 6, 6)


@pytest.mark.parametrize("part", ["nothing", "bucket", "node"])
async def test_saved_pages_are_checked_against_the_state_root(tmp_path, monkeypatch, part):
    log, saved, warnings = filled(40), auditor_module.save_store, []

    def altered(store, file):
        _, number = msgspec.msgpack.decode(store.read(store.extents["state"].pages[0]))
        hashes, children = msgspec.msgpack.decode(store.read(number))
        page = hashes[::-1] if part == "node" else hashes, [b""] * 4 if part == "bucket" else children
        store.write(number, msgspec.msgpack.encode(page))
        return saved(store, file)

    with monkeypatch.context() as patch:
        patch.setattr(auditor_module, "save_store", altered)
        patch.setattr(auditor_module, "monotonic", lambda: 0)
        await audited(served(log), tmp_path)
    monkeypatch.setattr(auditor_module, "log_warning", warnings.append)
    for key in ("k0", "new", "k0"):
        log.put(key, {})
    assert (await audited(served(log), tmp_path)).root == log.journal.root()
    assert len(warnings) == (part != "nothing")


async def test_a_saved_version_is_checked_against_the_state_root(tmp_path, monkeypatch):
    log, expected = filled(2), []
    await audited(served(log), tmp_path)
    monkeypatch.setattr(
        "stele.verify.state_map.StateReplay.expect", lambda _, leaf: expected.append(leaf.key)
    )
    log.put("k0", {})
    await audited(served(log), tmp_path)
    assert expected == ["k0"]


async def test_a_copy_that_is_altered_during_a_run_fails_the_next(tmp_path, monkeypatch):
    log, accept, journal = filled(2), JournalCopy.accept, tmp_path / "journal.ndjson"
    await audited(served(log), tmp_path)

    def altered(*arguments):
        journal.write_bytes(journal.read_bytes().replace(b'"k0"', b'"k9"'))
        accept(*arguments)

    monkeypatch.setattr(JournalCopy, "accept", altered)
    log.put("k2", {})
    await audited(served(log), tmp_path)
    with pytest.raises(Mismatch, match="digest"):
        await audited(served(log), tmp_path)
