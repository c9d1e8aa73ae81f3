"""Periods begin, end and are deleted as the list says."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import Conflict
from stele.common.errors import InputError, UsageError
from stele.encryption import Identities
from stele.format.note import SigningKey
from stele.format.signed_write import ApprovalRule
from stele.period.deletion import Archive
from stele.period.names import check_series_name, period_name
from tests.node.guarded import Guarded
from tests.period.conftest import ANY_TIME, Calendar, Log, connect

pytestmark = pytest.mark.system


def test_six_periods_leave_three_and_their_exports(log, tmp_path, stele):
    names = []
    for day in range(6):
        names.append(log.rotate(1, keep_days=2, archive=Archive(tmp_path / "exports")))
        log.client.ledger(names[-1]).put("events", "e", {"day": day})
    assert log.ledgers() == names[3:]
    assert log.results(tmp_path / "exports") == ["verified"] * 6
    assert len(list((tmp_path / "exports").iterdir())) == 3
    with pytest.raises(Conflict) as refused:
        log.client.ledger(names[-2]).put("events", "late", {})
    assert refused.value.slug == "quota-exceeded"
    with pytest.raises(Conflict) as refused:
        log.client.delete_ledger(names[-1])
    assert refused.value.slug == "retained"

    listed = json.loads(stele("period", "list", log.name, "-o", "json").out)
    assert [item["state"] for item in listed] == ["deleted"] * 3 + ["ended"] * 2 + ["open"]
    assert [item["name"] for item in listed if item["deletable_at"] and item["size_bytes"]] == names[3:5]
    verified = stele("period", "verify", log.name, "-o", "json")
    assert verified.code == 0, verified.err
    assert [item["result"] for item in json.loads(verified.out)] == ["not checked"] * 3 + ["verified"] * 3
    assert stele("period", "rotate", log.name).code == 0
    assert stele("period", "rotate", log.name, "--keep-days", 1).code == 4
    assert stele("period", "rotate", log.name, "--by", "year").code == 4
    assert stele("period", "rotate", "unknown").code == 2

    key = log.client.ledger(f"{log.name}-periods").verifier_key()
    assert stele("export", f"{log.name}-periods", "-o", tmp_path / "list").code == 0
    files = ("--list-file", tmp_path / "list", "--exports", tmp_path / "exports", "--verifier-key", key)
    offline = stele("period", "verify", log.name, *files, "--endpoints", "http://127.0.0.1:9", "-o", "json")
    assert [item["result"] for item in json.loads(offline.out)] == ["verified"] * 3 + ["not checked"] * 3


def definitions(ledger):
    return {
        table.name: (
            table.declaration,
            table.write_once_seq is not None,
            [(index.name, index.fields, index.unique, index.provable, index.sum) for index in table.indexes],
            ledger.retention(table.name).keep_days,
            ledger.retention(table.name).erase_after_days,
            ledger.approval_rules(table.name).rules,
        )
        for table in ledger.tables()
        if table.state == "active"
    }


def test_a_period_gets_definitions_and_no_contents(log):
    old = log.client.ledger(log.rotate(keep_days=5))
    old.create_table("users", ["id STRING PRIMARY KEY", "n INT CHECK (n > 0)"], closed=True, write_once=True)
    old.create_table("acts", ["who STRING REFERENCES users", "n INT NOT NULL"], write_once=True)
    old.create_index("acts", "by_n", ["n"], unique=True)
    old.create_index("users", "sums", ["id"], provable=True, sum="n")
    old.create_table("brief")
    old.create_table("dropped")
    old.drop_table("dropped")
    for table, days in (("users", 9), ("acts", 5)):
        old.set_retention(table, keep_days=days)
    old.set_retention("brief", keep_days=1, erase_after_days=2)
    old.set_approval_rules("acts", [ApprovalRule("erase", 1, (approver(),))])
    old.with_context({"user": "ada"}).put("events", "e", {})
    old.place_hold("events", reason="a lawsuit")
    log.client.create_ledger(old.name, quota_size_bytes=10**9, deletion_protection=True)

    new = log.client.ledger(log.rotate(40))
    assert definitions(new) == definitions(old)
    assert len(new.tables()) == 4
    assert (new.info().quota_size_bytes, new.info().deletion_protection) == (10**9, True)
    assert new.retention("events").holds == []
    assert list(new.scan("events")) == []
    assert log.results() == ["verified"] * 2


def approver() -> str:
    return SigningKey("ada", Ed25519PrivateKey.generate()).verifier_key()


def test_a_table_that_cannot_be_copied_leaves_the_old_period_open(log):
    old = log.client.ledger(log.rotate())
    old.create_table("acts", ["n INT"])
    name = period_name(log.name, "day", log.calendar.now() + timedelta(days=1))
    log.client.create_ledger(name)
    log.client.ledger(name).create_table("acts", ["n STRING"])
    with pytest.raises(Conflict):
        log.rotate(1)
    old.put("events", "e", {})
    assert log.client.ledger(name).info().quota_size_bytes == 1
    log.rotate(1)
    assert log.actions()[name] == "removed"
    assert log.results() == ["verified"] * 2


def test_a_foreign_ledger_is_left_alone(log):
    old = log.client.ledger(log.rotate(keep_days=1))
    name = period_name(log.name, "day", log.calendar.now() + timedelta(days=1))
    log.client.create_ledger(name, deletion_protection=False)
    foreign = log.client.ledger(name)
    foreign.create_table("t")
    foreign.put("t", "k", {})
    with pytest.raises(Conflict):
        log.rotate(1)
    old.put("events", "e", {})
    log.rotate(1)
    log.rotate(3)
    assert log.actions()[old.name] == "deleted"
    foreign.put("t", "k", {})


def test_a_ledger_with_documents_is_adopted_on_request(log):
    old = log.rotate(keep_days=5)
    early = log.client.ledger(period_name(log.name, "day", log.calendar.now() + timedelta(days=1)))
    log.client.create_ledger(early.name)
    early.create_table("events", write_once=True)
    early.put("events", "k", {})
    assert log.rotate(1, adopts=True) == early.name
    assert log.actions()[old] == "ended"
    assert (early.get("events", "k").data, early.retention("events").keep_days) == ({}, 5)


def test_a_series_without_tables_gets_the_first_table_again(log):
    log.client.ledger(log.rotate()).drop_table("events")
    log.client.ledger(log.rotate(1)).put("events", "k", {})


def test_a_grant_that_only_the_new_period_has_is_reported(log, caplog):
    log.client.add_grant("ada", "reader", ledger=log.rotate())
    name = period_name(log.name, "day", log.calendar.now() + timedelta(days=1))
    for principal in ("ada", "revoked"):
        log.client.add_grant(principal, "reader", ledger=name)
    log.rotate(1)
    assert "revoked" in caplog.text
    assert "ada" not in caplog.text


def test_the_clock_of_the_host_deletes_nothing(log):
    first = log.rotate(keep_days=1)
    log.rotate(1)
    ahead = log.rotate(now=log.calendar.now() + timedelta(days=400))
    assert first in log.ledgers()
    assert log.rotate() == ahead


def test_nothing_is_deleted_without_a_retention(log):
    names = [log.rotate(days) for days in (0, 1, 4000)]
    assert log.ledgers() == names
    assert all(log.client.ledger(name).info().deletion_protection for name in names)


def test_what_keeps_a_period(log, tmp_path):
    old = log.client.ledger(log.rotate(keep_days=1))
    log.rotate(1, archive=Archive(tmp_path))

    def is_kept(days=0):
        log.rotate(days, archive=Archive(tmp_path))
        return log.actions()[old.name] == "kept" and log.listed().series.periods[old.name].deletion is None

    old.create_table("dropped")
    dropped = old.drop_table("dropped")
    old.create_table("dropped")
    hold = old.place_hold(dropped.id, reason="a lawsuit")
    assert is_kept(2)
    old.release_hold("dropped", hold.id)
    assert is_kept()
    with pytest.raises(InputError):
        log.rotate(1)
    assert log.actions()[old.name] == "kept"
    log.client.create_ledger(old.name, deletion_protection=True)
    assert is_kept()
    log.client.create_ledger(old.name, deletion_protection=False, quota_size_bytes=0)
    old.put("events", "late", {})
    assert is_kept()
    assert old.info().quota_size_bytes == 1
    assert log.findings()[0][1::2] == ("verified", 1)
    assert not is_kept(2)
    assert log.findings(tmp_path)[0][1::2] == ("verified", 1)


def test_approval_rules_keep_a_period(log):
    old = log.client.ledger(log.rotate(keep_days=1))
    log.rotate(1)
    old.set_approval_rules("events", [ApprovalRule("erase", 1, (approver(),))])
    log.rotate(2)
    assert log.actions()[old.name] == "kept"
    assert log.results()[0] == "verified"


def test_a_refused_deletion_is_exported_again(log, tmp_path, monkeypatch):
    old = log.client.ledger(log.rotate(keep_days=1))
    old.put("events", "e", {"secret": 1})
    log.rotate(1)
    delete, holds = log.client.delete_ledger, []

    def hold_first(name, **options):
        holds.append(old.place_hold("events", reason="just in time"))
        delete(name, **options)

    with monkeypatch.context() as patch:
        patch.setattr(log.client, "delete_ledger", hold_first)
        log.rotate(1, archive=Archive(tmp_path))
    first = log.listed().series.periods[old.name].deletion
    assert (log.actions()[old.name], log.results(tmp_path)[0]) == ("kept", "verified")
    old.release_hold("events", holds[0].id)
    old.erase("events", "e", "all", reason="on request")
    assert log.findings(tmp_path)[0][1::2] == ("verified", 0)
    log.rotate(1, archive=Archive(tmp_path))
    second = log.listed().series.periods[old.name].deletion
    assert second.size > first.size
    assert [file.name for file in tmp_path.glob(f"{old.name}*")] == [second.export]
    assert old.name not in log.ledgers()
    assert log.results(tmp_path)[0] == "verified"


def test_exports_stay_encrypted(log, tmp_path):
    key = pytest.importorskip("pyrage").x25519.Identity.generate()
    archive = Archive(tmp_path, [str(key.to_public())])
    first = log.rotate(keep_days=1, archive=archive)
    log.rotate(1)
    with pytest.raises(InputError):
        log.rotate(1, archive=Archive(tmp_path))
    assert log.actions()[first] == "kept"
    log.rotate(archive=archive)
    assert log.findings(tmp_path, Identities((key,)))[0].result == "verified"
    with pytest.raises(UsageError):
        log.findings(tmp_path)


@pytest.mark.parametrize("name", ["a-2027", "a-2027-02-14", "a-periods", "a" * 118, "-a", "$system", ""])
def test_names_that_a_series_cannot_have(name):
    with pytest.raises(UsageError):
        check_series_name(name)


def test_roles(tmp_path, alone, monkeypatch):
    with Guarded(tmp_path, {"access_control": True, **ANY_TIME}) as node:
        auditor, writer = node.token("eve", "auditor", days=30), node.token("app", days=30)
        with connect(node, token=node.token("timer", "admin", days=30)) as client:
            log = Log(node, Calendar(node), client)
            log.name = "a" * 117
            first = log.rotate(keep_days=1)
            client.add_grant("app", "writer", ledger=first, table="events")
            client.add_grant("group:finance", "reader", ledger=first)
            log.rotate(1)
            third = log.rotate(1, archive=Archive(tmp_path / "exports"))
            scopes = [(grant.principal, grant.table) for grant in client.grants() if grant.ledger == third]
            assert scopes == [("app", "events"), ("group:finance", None)]
            assert not [grant for grant in client.grants() if grant.ledger == first]
        with connect(node, token=writer) as client:
            client.ledger(third).put("events", "e", {})
        monkeypatch.setenv("STELE_ENDPOINTS", node.url)
        monkeypatch.setenv("STELE_TOKEN", auditor)
        verified = alone("period", "verify", log.name, "--exports", tmp_path / "exports", "-o", "json")
        assert [item["result"] for item in json.loads(verified.out)] == ["verified"] * 3, verified.err
        assert alone("period", "rotate", log.name).code == 7
