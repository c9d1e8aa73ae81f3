"""`stele period verify` notices what an administrator, or the keeper of the exports, can do to a series."""

from __future__ import annotations

import gzip
import json
from unittest.mock import patch

import msgspec
import pytest
from obstore.exceptions import PermissionDeniedError

from stele.client import Put, VerificationFailed
from stele.common.errors import InputError
from stele.common.observer import LOGGING
from stele.encryption import Identities
from stele.journal.exporting import export_journal
from stele.period.deletion import Archive
from stele.period.journals import check_export, check_ledger
from stele.period.names import RECORDS_TABLE
from stele.period.records import Beginning, Deletion, End, Settings
from stele.period.verifying import proved_series, verify_periods
from stele.verify.checkpoint import parse_checkpoint
from stele.verify.policy import TrustPolicy
from tests.node.served import ServedNode
from tests.period.conftest import connect

pytestmark = pytest.mark.system


def remove(log, name):
    log.client.create_ledger(name, deletion_protection=False)
    log.client.delete_ledger(name)


def test_missing_and_replaced_ledgers(log, stele):
    names = [log.rotate(1) for _ in range(4)]
    for name in (names[0], names[1], names[3]):
        remove(log, name)
    for name in (names[1], names[3]):
        log.client.create_ledger(name)
    verified = stele("period", "verify", log.name, "-o", "json")
    assert verified.code == 6
    assert [item["result"] for item in json.loads(verified.out)] == ["FAILED", "FAILED", "verified", "FAILED"]
    listed = json.loads(stele("period", "list", log.name, "-o", "json").out)
    assert [item["state"] for item in listed] == ["missing", "replaced", "ended", "replaced"]
    with pytest.raises(VerificationFailed):
        log.rotate()
    log.client.ledger(log.rotate(1)).put("events", "e", {})


def test_changed_exports(log, tmp_path):
    folder = tmp_path / "exports"
    old = log.client.ledger(log.rotate(keep_days=1))
    old.put("events", "a", {"amount": 1})
    export_journal(old, tmp_path / "early.gz")
    old.put("events", "b", {"amount": 2})
    other = log.client.ledger(log.rotate(1))
    export_journal(other, tmp_path / "other.gz")
    log.rotate(1, archive=Archive(folder))
    (file,) = folder.iterdir()
    whole = file.read_bytes()
    lines = gzip.decompress(whole).splitlines(keepends=True)
    blocks = [json.loads(line) for line in lines[1:]]
    revision = next(each for block in blocks for each in block["revisions"] if each["leaf"]["key"] == "b")
    del revision["salt"], revision["data"]
    changes = {
        "shortened, and signed": (tmp_path / "early.gz").read_bytes(),
        "of another period": (tmp_path / "other.gz").read_bytes(),
        "cut": gzip.compress(b"".join(lines[:-1])),
        "damaged": whole[:-20],
        "with a wrong checksum": whole[:-8] + bytes(8),
        "altered": gzip.compress(b"".join(lines).replace(b'"amount":2', b'"amount":3')),
        "without a content": gzip.compress(lines[0] + b"\n".join(map(msgspec.json.encode, blocks))),
    }
    series = proved_series(log.client.ledger(f"{log.name}-periods"))
    assert next(verify_periods(series, None, folder)).result == "verified"
    for what, content in changes.items():
        file.write_bytes(content)
        assert next(verify_periods(series, None, folder)).result == "FAILED", what
    with patch("stele.common.place.open_store") as store:
        store().list_with_delimiter.return_value = {"objects": [{"path": file.name}]}
        for answer in ("InvalidObjectState", "AccessDenied"):
            store().head.side_effect = PermissionDeniedError(answer)
            findings = verify_periods(series, None, "s3://bucket")
            assert next(findings).result == "not checked"
            with pytest.raises(InputError, match=old.name):
                list(findings)
    file.unlink()
    assert next(verify_periods(series, None, folder)).result == "FAILED"


@pytest.mark.parametrize("change", [{"root": "0" * 64}, {"size": 1_000}])
def test_a_journal_with_another_end(log, tmp_path, change):
    """This is how a ledger looks that was cut or rewritten, and imported under its own id."""
    old = log.client.ledger(log.rotate())
    log.rotate(1)
    period = log.listed().series.periods[old.name]
    export_journal(old, tmp_path / "export")
    period.end = msgspec.structs.replace(period.end, **change)
    with pytest.raises(VerificationFailed):
        check_ledger(period, old, LOGGING)
    with pytest.raises(VerificationFailed):
        check_export(period, tmp_path / "export", Identities(), LOGGING)


def test_records_that_do_not_count(log, stele):
    first, second = (log.rotate(1, keep_days=30) for _ in range(2))
    listed, ledger = log.listed(), log.client.ledger(f"{log.name}-periods")
    ended, newest = listed.series.periods.values()
    forged = [
        Settings("day", 1),
        Deletion(first, ended.ledger_id, ended.end.size, ended.end.root),
        End(first, ended.ledger_id, 1, "0" * 64),
        End(second, newest.ledger_id, 1, "0" * 64),
        Beginning(first, "0" * 32),
    ]
    for record in forged:
        listed.append(record)
    ledger.write([Put(RECORDS_TABLE, "note", {"kind": "other"})])
    series = proved_series(ledger)
    assert len(series.faults) == len(forged) + 1
    assert [period.state for period in series.periods.values()] == ["ended", "open"]
    assert stele("period", "verify", log.name).code == 6
    log.rotate(2)
    assert first in log.ledgers()


def test_an_erased_record(log):
    log.rotate()
    ledger = log.client.ledger(f"{log.name}-periods")
    ledger.erase(RECORDS_TABLE, "00000001", "all", reason="to hide a period")
    series = proved_series(ledger)
    assert (len(series.periods), len(series.faults)) == (1, 1)
    with pytest.raises(VerificationFailed):
        log.rotate(1)


@pytest.mark.slow
def test_a_series_verifies_in_another_cluster(log, tmp_path, stele):
    for _ in range(2):
        log.client.ledger(log.rotate(1)).put("events", "e", {})
    with ServedNode(tmp_path) as other:
        target = ("--endpoints", other.url)
        for name in [f"{log.name}-periods", *log.ledgers()]:
            assert stele("export", name, "-o", tmp_path / name).code == 0
            with connect(other) as client:
                client.ledger(name).import_blocks(
                    (tmp_path / name).read_bytes().partition(b"\n")[2], finish=True
                )
        verified = stele("period", "verify", log.name, *target)
        assert verified.code == 0, verified.err
        assert stele("period", "rotate", log.name, *target).code == 0
        with connect(other) as client:
            assert [info.quota_size_bytes for info in client.ledgers()] == [1, 0, 0]


def test_one_policy_covers_the_series(log, tmp_path, stele):
    for _ in range(2):
        log.rotate(1)
    policy = tmp_path / "policy"
    assert stele("policy", "make", f"{log.name}-periods", "-o", policy).code == 0
    log.calendar.skip()
    for command in ("rotate", "verify"):
        finished = stele("period", command, log.name, "--policy", policy)
        assert finished.code == 0, finished.err
    end = next(reversed([period.end for period in log.listed().series.periods.values() if period.end]))
    assert (
        parse_checkpoint(
            end.checkpoint, TrustPolicy.parse(policy.read_text()).for_origin(end.checkpoint.split()[0])
        ).size
        == end.size
    )
