"""Approvals with access control: tokens say who may ask and look, keys alone who approves."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.api.v1 import approval_views
from stele.cli.access import reviews
from stele.client import ApprovalRule, BlockingClient, Conflict
from stele.format.note import SigningKey
from stele.format.signing import sign_statement
from tests.format.test_signed_write import Passkey
from tests.node.guarded import Guarded
from tests.node.served import Answer

BASE = "/v1/ledgers/payments"
DOCUMENT = f"{BASE}/tables/orders/documents/1"
ADA = SigningKey("ada", Ed25519PrivateKey.generate())


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()
    for path in ("", "/tables/orders"):
        assert served.send(served.admin, "PUT", BASE + path).status == 201
    rules = [{"operation": "put", "required": 1, "approvers": [ADA.verifier_key()]}]
    answer = served.send(served.admin, "PUT", f"{BASE}/tables/orders/approval-rules", {"rules": rules})
    assert answer.status == 200
    yield served
    served.stop()


def test_an_administrator_s_token_alone_writes_nothing(node: Guarded) -> None:
    body = {"operations": [{"op": "put", "table": "orders", "key": "1", "data": {}}]}
    for answer in (
        node.send(node.admin, "PUT", DOCUMENT, {}),
        node.send(node.admin, "POST", f"{BASE}/transactions", body),
        node.send(node.admin, "POST", f"{BASE}/query", {"statement": "INSERT INTO orders VALUE {'a': 1}"}),
        node.send(node.admin, "PUT", f"{BASE}/tables/orders/approval-rules", {"rules": []}),
        node.send(node.admin, "DELETE", f"{BASE}/tables/orders"),
    ):
        assert (answer.status, answer.slug) == (409, "approval-required")
    node.send(node.admin, "PUT", BASE, {"deletion_protection": False})
    assert node.send(node.admin, "DELETE", BASE).slug == "approval-required"


def test_a_wrong_time_in_unneeded_signatures_is_refused(node: Guarded) -> None:
    assert node.send(node.admin, "PUT", f"{BASE}/tables/free").status == 201
    signed = {"signatures": [{"key": "k", "signature": ""}], "expires": "tomorrow"}
    answer = node.send(
        node.admin, "PUT", f"{BASE}/tables/free/approval-rules", {"rules": [], "signed": signed}
    )
    assert (answer.slug, answer.json["field"]) == ("invalid-field", "signed")
    assert "expires must be a time such as" in answer.json["detail"]


def test_who_may_ask_look_and_approve(node: Guarded) -> None:
    writer, reader = node.token("writer", "writer"), node.token("reader", "reader")
    wanted = {"wanted": {"op": "put", "table": "orders", "key": "1", "data": {"amount": 120}}}
    approvals = f"{BASE}/approvals"
    assert node.send(reader, "POST", approvals, wanted).status == 403
    asked = node.send(writer, "POST", approvals, wanted)
    assert asked.status == 201
    one = f"{approvals}/{asked.json['id']}"
    own = {name: value for name, value in asked.json.items() if name not in ("data", "salt")}
    own["withheld"] = ["data", "signers"]
    assert node.send(writer, "GET", approvals).json["approvals"] == [own]
    assert node.send(writer, "GET", one).json == own
    colleague = node.token("colleague", "writer")
    assert node.send(colleague, "GET", approvals).json["approvals"] == []
    assert node.send(colleague, "GET", one).status == 403
    assert node.send(reader, "GET", approvals).json["approvals"] == [asked.json]
    assert node.send(reader, "GET", one).json == asked.json
    assert node.send(reader, "DELETE", one).slug == "approval-not-yours"
    another = node.send(writer, "POST", approvals, wanted).json["id"]
    assert node.send(node.admin, "DELETE", f"{approvals}/{another}").status == 204

    statement = asked.json["statement"].encode()
    signature = msgspec.to_builtins(sign_statement(statement, ADA))
    stranger = msgspec.to_builtins(sign_statement(statement, SigningKey("ada", Ed25519PrivateKey.generate())))
    assert node.send(node.admin, "POST", f"{one}/signatures", stranger).slug == "signature-invalid"
    made = node.send(reader, "POST", f"{one}/signatures", signature)
    assert (made.status, made.json["state"]) == (200, "committed")
    assert node.send(reader, "GET", DOCUMENT).json["signers"] == [ADA.verifier_key()]
    block = node.send(node.admin, "GET", f"{BASE}/blocks/{made.json['seq']}").json
    assert block["info"]["by"] == "writer"


def test_a_passkey_approves_only_on_its_own_host(node: Guarded) -> None:
    """Browsers let a subdomain use the passkey, with the same hash of the RP id."""
    passkey, table = Passkey(), f"{BASE}/tables/wires"
    assert node.send(node.admin, "PUT", table).status == 201
    rules = [{"operation": "put", "required": 1, "approvers": [passkey.key]}]
    assert node.send(node.admin, "PUT", f"{table}/approval-rules", {"rules": rules}).status == 200
    wanted = {"wanted": {"op": "put", "table": "wires", "key": "1", "data": {}}}
    asked = node.send(node.admin, "POST", f"{BASE}/approvals", wanted).json

    def sign(origin: str = "https://console.example", **how: Any) -> Answer:
        made = msgspec.to_builtins(passkey.sign(asked["statement"].encode(), origin=origin, **how))
        return node.send(node.admin, "POST", f"{BASE}/approvals/{asked['id']}/signatures", made)

    for origin in ("https://blog.console.example", "https://console.example@evil.example", "", "https://["):
        refused = sign(origin)
        assert (refused.status, "of ada" in refused.json.get("detail", "")) == (422, True), origin
    for refused, why in ((sign(cross_origin=True), "crossOrigin"), (sign(counter=bytes(3)), "36 bytes")):
        assert (refused.status, why in refused.json.get("detail", "")) == (422, True), why
    assert sign("https://console.example:7400").json["state"] == "committed"


def test_an_approver_does_not_sign_under_another_name(node: Guarded) -> None:
    """Documents, receipts and reports show the name in the signature."""
    as_ben = SigningKey("ben", ADA.private_key)
    wanted = {"wanted": {"op": "put", "table": "orders", "key": "4", "data": {}}}
    asked = node.send(node.admin, "POST", f"{BASE}/approvals", wanted).json
    signatures, statement = f"{BASE}/approvals/{asked['id']}/signatures", asked["statement"].encode()
    answer = node.send(node.admin, "POST", signatures, msgspec.to_builtins(sign_statement(statement, as_ben)))
    assert (answer.slug, "ada has signed as ben" in answer.json["detail"]) == ("signature-invalid", True)
    with BlockingClient(node.url, token=node.admin) as client:
        with pytest.raises(Conflict, match="ada has signed as ben"):
            client.ledger("payments", signer=as_ben).put("orders", "5", {})
        assert client.ledger("payments", signer=ADA).put("orders", "5", {}).version == 0


def test_the_status_of_a_transaction_that_waits(node: Guarded) -> None:
    """It is not `unknown`, which would mean that it will never be committed."""
    author, reader = node.token("author", "writer"), node.token("viewer", "reader")
    stranger = node.token("stranger", "auditor")
    wanted = {"wanted": {"op": "put", "table": "orders", "key": "3", "data": {}}}
    asked = node.send(author, "POST", f"{BASE}/approvals", wanted).json
    status = f"{BASE}/transactions/{asked['id']}"
    for token, counts in ((author, (0, 1)), (reader, (0, 1)), (stranger, (None, None))):
        found = node.send(token, "GET", status).json
        assert (found["status"], found.get("approvals"), found.get("missing")) == ("waiting", *counts)
    signature = msgspec.to_builtins(sign_statement(asked["statement"].encode(), ADA))
    node.send(reader, "POST", f"{BASE}/approvals/{asked['id']}/signatures", signature)
    assert node.send(stranger, "GET", status).json["status"] == "committed"


def test_nothing_is_written_for_somebody_who_has_lost_the_role(node: Guarded) -> None:
    leaver, approvals = node.token("leaver", "writer"), f"{BASE}/approvals"
    wanted = {"wanted": {"op": "put", "table": "orders", "key": "2", "data": {}}}
    asked = node.send(leaver, "POST", approvals, wanted).json
    assert node.send(node.admin, "DELETE", "/v1/access/grants/leaver/writer").status == 204
    signature = msgspec.to_builtins(sign_statement(asked["statement"].encode(), ADA))
    signatures = f"{approvals}/{asked['id']}/signatures"
    answer = node.send(node.admin, "POST", signatures, signature)
    assert (answer.status, answer.slug) == (403, "forbidden")
    assert "'leaver'" in answer.json["detail"]
    assert node.send(node.admin, "GET", f"{BASE}/tables/orders/documents/2").status == 404
    assert node.send(node.admin, "PUT", "/v1/access/grants/leaver/writer").status == 201
    assert node.send(node.admin, "POST", signatures, signature).json["state"] == "committed"


def test_nobody_counts_as_two_people(node: Guarded) -> None:
    keys = [ADA.verifier_key()]
    keys += [SigningKey(name, Ed25519PrivateKey.generate()).verifier_key() for name in (ADA.name, "ben")]
    rules = {"rules": [{"operation": "put", "required": 2, "approvers": keys}]}
    request = {"wanted": {"op": "rules", "table": "notes", **rules}}
    hold = {"reason": "case 17", "release_keys": keys, "release_quorum": 2}
    table = f"{BASE}/tables/notes"
    assert node.send(node.admin, "PUT", table).status == 201
    for method, path, body in (
        ("PUT", f"{table}/approval-rules", rules),
        ("POST", f"{BASE}/approvals", request),
        ("POST", f"{table}/holds", hold),
    ):
        refused = node.send(node.admin, method, path, body)
        assert (refused.status, refused.slug) == (409, "rule-refused"), refused.body
        assert f"names two keys of {ADA.name}" in refused.json["detail"]


def test_no_administrator_locks_a_table_alone(tmp_path: Path) -> None:
    ada, ben, eve = [ADA, *[SigningKey(name, Ed25519PrivateKey.generate()) for name in ("ben", "eve")]]
    ada_as_ben = SigningKey("ben", ADA.private_key)
    known = tmp_path / "approvers"
    known.write_text(f"# Finance\n{ada.verifier_key()}\n\n{ben.verifier_key()}\n")
    served = Guarded(tmp_path, {"access_control": True, "approvers_file": known}).start()
    table = f"{BASE}/tables/orders"

    def change(required: int, *approvers: SigningKey, operation: str = "put") -> Answer:
        keys = [each.verifier_key() for each in approvers]
        rules = [{"operation": operation, "required": required, "approvers": keys}]
        return served.send(served.admin, "PUT", f"{table}/approval-rules", {"rules": rules})

    def hold(quorum: int, *keys: SigningKey) -> Answer:
        names = [each.verifier_key() for each in keys]
        wanted = {"reason": "case 17", "release_keys": names, "release_quorum": quorum}
        return served.send(served.admin, "POST", f"{table}/holds", wanted)

    try:
        for path in (BASE, table):
            assert served.send(served.admin, "PUT", path).status == 201
        for act in (change, hold):
            for refused, why in (
                (act(1, eve), "not in the cluster's approvers_file"),
                (act(1, ada, eve), "not in the cluster's approvers_file"),
                (act(1, ada_as_ben, eve), "There it is the key of ada"),
                (act(1, ada), "name at least one more"),
                (act(2, ada, ben), "name at least one more"),
            ):
                assert (refused.status, refused.slug) == (409, "rule-refused")
                assert why in refused.json["detail"]
        assert hold(0).status == 201
        known.write_text(f"{known.read_text()}{eve.verifier_key()}\n")  # It needs no restart.
        assert hold(2, ada, ben, eve).status == 201
        assert change(2, ada, ben, eve).status == 200

        assert "approvers-file-invalid" not in served.alarms()
        known.write_text("no key\n")
        assert "approvers-file-invalid" in served.alarms()
        known.unlink()
        assert "approvers-file-invalid" in served.alarms()
        assert change(2, ada, ben, eve).status == 200, "nothing changes"
        assert "approvers_file" in change(1, ada, ben).json["detail"]
    finally:
        served.stop()


def test_a_request_to_remove_all_rules_shows_the_empty_list(node: Guarded) -> None:
    wanted = {"op": "rules", "table": "orders", "rules": []}
    shown = node.send(node.admin, "POST", f"{BASE}/approvals", {"wanted": wanted}).json
    assert shown["rules"] == []
    assert not shown.keys() & {"key", "version", "salt", "data", "versions", "reason"}


def test_the_status_of_a_block_describes_only_an_approved_change(node: Guarded) -> None:
    with BlockingClient(node.url, token=node.admin) as client:
        client.create_ledger("kinds")
        ledger = client.ledger("kinds")
        for table in ("t", "dropped"):
            ledger.create_table(table)
            ledger.attach(table, "k", b"bytes", name="file", data={})
        ledger.erase("dropped", "k", "all", reason="asked for")
        ledger.drop_table("dropped")
        ledger.set_approval_rules("t", [ApprovalRule("delete", 1, (ADA.verifier_key(),))])
        ledger.place_hold("t", reason="case 17")
        seq = ledger.approve(ledger.request_delete("t", "k"), ADA).seq
        for block in node.send(node.admin, "GET", "/v1/ledgers/kinds/blocks").json["blocks"]:
            header = block["header"]
            found = node.send(node.admin, "GET", f"/v1/ledgers/kinds/transactions/{header['tx']}")
            assert found.status == 200
            approved = {"op": "delete", "table": "t", "key": "k", "versions": [[1, 1]], "by": "admin"}
            approved |= {"at": header["at"], "signers": [ADA.verifier_key()]}
            assert found.json.get("approved") == (approved if header["seq"] == seq else None)


def test_a_role_on_another_table_does_not_show_an_approved_change(node: Guarded) -> None:
    with BlockingClient(node.url, token=node.admin) as client:
        ledger = client.ledger("payments")
        request = ledger.request_put("orders", "approved", {})
        ledger.approve(request, ADA)
    for table in ("orders", "other"):
        token = node.token(f"reader-of-{table}", "reader", ledger="payments", table=table)
        found = node.send(token, "GET", f"{BASE}/transactions/{request.id}").json
        assert (found["status"], "approved" in found) == ("committed", table == "orders")


def test_a_writer_causes_no_decoding_of_a_block(node: Guarded, monkeypatch: pytest.MonkeyPatch) -> None:
    with BlockingClient(node.url, token=node.admin) as client:
        ledger = client.ledger("payments")
        request = ledger.request_put("orders", "resolved", {})
        ledger.approve(request, ADA)
    monkeypatch.delattr(approval_views, "Information")
    found = node.send(node.token("resolver", "writer"), "GET", f"{BASE}/transactions/{request.id}")
    assert (found.status, found.json["status"]) == (200, "committed")


def test_a_review_does_not_call_withheld_signers_nobody(node: Guarded) -> None:
    with BlockingClient(node.url, token=node.admin) as client:
        made = client.ledger("payments").request_put("orders", "withheld", {})
        request = msgspec.structs.replace(made, withheld=("signers",))
        lines = reviews._review(Mock(), client.ledger("payments"), request)
        assert "nobody" not in next(each for each in lines if each.startswith("signers"))
