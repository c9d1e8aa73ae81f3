"""Acts on whole ledgers leave records with their authors."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from stele.client import BlockingClient
from storage import limits
from storage.apply.machine import LedgerMachine
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system

RECORDS = "/v1/ledgers/$access/tables/ledgers/documents"
UNPROTECTED = {"deletion_protection": False}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()
    served.rogue, served.auditor = served.token("rogue", "admin"), served.token("eve", "auditor")
    yield served
    served.stop()


def send(node, method, path, body=None):
    return node.send(node.rogue, method, f"/v1/ledgers/{path}", body)


def records(node, ledger):
    with BlockingClient(node.url, token=node.auditor) as client:
        found = sorted(client.ledger("$access").scan("ledgers"), key=lambda each: each.seq)
    return [each.data for each in found if each.data["ledger"] == ledger]


def test_only_changes_are_recorded(node):
    for settings in ({}, {}, {"deletion_protection": True}, *[{"quota_size_bytes": 2**53 - 1}] * 2):
        assert send(node, "PUT", "petty", settings).status < 300
    assert send(node, "PUT", "petty", {"quota_size_bytes": 2**63}).status in (400, 422)
    assert send(node, "DELETE", "petty").slug == "deletion-protected"
    assert send(node, "PUT", f"petty?ledger_id={'0' * 32}", UNPROTECTED).slug == "ledger-replaced"
    assert send(node, "PUT", "petty/move", {"state": "moved", "target": "x"}).slug == "move-refused"
    send(node, "PUT", "petty", UNPROTECTED)
    assert [send(node, "DELETE", "petty").status for _ in range(2)] == [204, 404]
    found = records(node, "petty")
    assert [each["act"] for each in found] == ["create", "change", "change", "delete"]
    assert {each["principal"] for each in found} == {"rogue"}
    assert (found[1]["quota_size_bytes"], found[2]["deletion_protection"]) == (2**53 - 1, False)


def test_refusals_by_a_retention_and_by_the_limit_leave_no_record(node, monkeypatch):
    with BlockingClient(node.url, token=node.rogue) as client:
        client.create_ledger("kept", deletion_protection=False)
        client.ledger("kept").create_table("t")
        client.ledger("kept").set_retention("t", keep_days=1)
        client.ledger("kept").put("t", "k", {})
    assert send(node, "DELETE", "kept").slug == "retained"
    assert send(node, "PUT", "kept/move", {"state": "paused", "target": "\0\uffff"}).status == 200
    monkeypatch.setattr(limits, "LEDGERS_MAX", len(node.journals()))
    assert send(node, "PUT", "more").slug == "ledger-limit"
    assert [each["act"] for each in records(node, "kept") + records(node, "more")] == ["create", "move"]


def test_a_deletion_among_writes_is_recorded_once_with_the_last_root(node, monkeypatch):
    last, remove = [], LedgerMachine._remove

    def removing(machine, transition, state, index):
        last.append((state.size, node.node.services.store.journal("busy").root(state.size).hex()))
        remove(machine, transition, state, index)

    monkeypatch.setattr(LedgerMachine, "_remove", removing)
    writes = [("POST", "busy/tables/t/documents", {})] * 20
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: send(node, "PUT", "busy", UNPROTECTED), range(8)))
        send(node, "PUT", "busy/tables/t")
        list(pool.map(lambda each: send(node, *each), writes + [("DELETE", "busy")] * 3 + writes))
    _, deleted = records(node, "busy")
    assert [(deleted["size"], deleted["root"])] == last


def test_other_roles_cannot_read_records_and_administrators_cannot_change_them(node):
    send(node, "PUT", "secret")
    other = node.token("other", "reader", "writer", "eraser", "operator")
    assert node.send(other, "GET", RECORDS).status == 403
    assert b"secret" not in node.send(other, "GET", "/v1/ledgers/$access/export").body
    assert node.send(node.auditor, "GET", "/v1/ledgers/$access/tables/tokens/documents").status == 403
    for path in ("tables/ledgers/documents", "erasures"):
        assert send(node, "POST", f"$access/{path}", {}).slug == "system-ledger"


@pytest.mark.parametrize(("name", "is_period"), [("log-2026", True), ("small", False)])
def test_a_closed_period_does_not_advise_a_larger_quota(node, name, is_period):
    send(node, "PUT", name, {"quota_size_bytes": 1})
    send(node, "PUT", f"{name}/tables/t")
    refused = send(node, "POST", f"{name}/tables/t/documents", {})
    assert (refused.slug, "raise the quota" in refused.json["detail"]) == ("quota-exceeded", not is_period)


def test_roles_on_one_ledger_do_not_show_the_acts_on_others(node):
    send(node, "PUT", "own")
    assert node.send(node.token("tenant", "admin", "auditor", ledger="own"), "GET", RECORDS).status == 403


@pytest.mark.parametrize(("table", "role"), [("ledgers", "auditor"), ("tokens", "admin")])
def test_a_refusal_names_only_the_narrowest_role_that_suffices(node, table, role):
    path = f"/v1/ledgers/$access/tables/{table}/documents"
    node.send(node.rogue, "POST", "/v1/ledgers", {"name": f"act-for-{table}"})
    refusal = node.send(node.token(f"asks-for-{table}", "reader"), "GET", path).json["detail"]
    assert [each for each in ("reader", "auditor", "admin") if repr(each) in refusal] == [role]
    assert node.send(node.token(f"reads-{table}", role), "GET", path).status == 200
