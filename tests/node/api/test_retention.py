"""Retention and holds over HTTP; days are seconds here."""

from __future__ import annotations

import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.checkers.traces import files_with
from node.upkeep.clocks import Clocks
from stele.format.note import SigningKey, sign_note
from stele.format.times import format_time
from stele.verify.note import ED25519, VerifierKey
from storage.store import ExpiringTable, Store
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system


SECRET = "Erika Mustermann, Heidestrasse 17"


def set_day(monkeypatch: pytest.MonkeyPatch, seconds: int) -> None:
    for module in ("storage.erasure.retention", "stele.rules.erasure", "node.upkeep.retention_expiry"):
        monkeypatch.setattr(f"{module}.DAY_US", seconds * 1_000_000)


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ServedNode]:
    set_day(monkeypatch, 1)
    monkeypatch.setattr("node.upkeep.retention_expiry.EXPIRY_INTERVAL_S", 0.1)
    served = ServedNode(tmp_path).start()
    yield served
    served.stop()


def has_secret(node: ServedNode) -> bool:
    return bool(files_with(node.config.data_dir, SECRET.encode()))


def test_a_hold_outlasts_the_retention_and_then_the_content_goes(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_day(monkeypatch, 3_600)
    base = f"/v1/ledgers/{node.ledger('payroll')}/tables/cars"
    node.ask("PUT", f"{base}/documents/ada", {"name": SECRET})
    node.ask("PUT", f"{base}/documents/ada", {"name": SECRET, "n": 2})
    assert node.ask("PUT", f"{base}/retention", {"keep_days": 2, "erase_after_days": 3}).status == 200
    wanted = {"table": "cars", "key": "ada", "versions": "all", "reason": "asked for"}
    erasures = "/v1/ledgers/payroll/erasures"
    assert node.ask("POST", erasures, wanted).slug == "retained"
    shorter = node.ask("PUT", f"{base}/retention", {"keep_days": 1})
    assert (shorter.status, shorter.slug) == (409, "rule-refused")

    judge = SigningKey("judge", Ed25519PrivateKey.generate())
    settings = {
        "key": "ada",
        "reason": "case 17",
        "release_keys": [judge.verifier_key()],
        "release_quorum": 1,
    }
    hold = node.ask("POST", f"{base}/holds", settings).json
    set_day(monkeypatch, 1)
    eventually(lambda: node.ask("POST", erasures, wanted).slug == "held", "the hold counts")
    eventually(lambda: _is_expired(node, base, "ada"), "the retention is over")
    assert node.ask("GET", f"{base}/documents/ada").status == 200

    release = f"{base}/holds/{hold['id']}/release"
    assert node.ask("POST", release).slug == "rule-refused"
    forged = sign_note(hold["release_text"], SigningKey("judge", Ed25519PrivateKey.generate()))
    assert node.ask("POST", release, {"notes": [forged]}).slug == "rule-refused"
    signed = sign_note(hold["release_text"], judge)
    assert node.ask("POST", release, {"notes": [signed]}).json["holds"] == []

    eventually(lambda: node.ask("GET", f"{base}/documents/ada").status == 410, "it is erased")
    eventually(lambda: not has_secret(node), "it has left the files")


def test_a_deleted_document_is_kept_no_longer_than_its_contents(node: ServedNode) -> None:
    base = f"/v1/ledgers/{node.ledger('left')}/tables/cars"
    assert node.ask("PUT", f"{base}/retention", {"keep_days": 3}).status == 200
    for key in ("ada", "later"):
        assert node.ask("PUT", f"{base}/documents/{key}", {"name": SECRET}).status == 201

    def erase(key: str) -> int:
        wanted = {"table": "cars", "key": key, "versions": "all", "reason": "asked for"}
        return node.ask("POST", "/v1/ledgers/left/erasures", wanted).status

    eventually(lambda: erase("later") == 202, "the retention is over")
    assert node.ask("DELETE", f"{base}/documents/ada").status == 200
    assert erase("ada") == 202


def test_a_document_with_more_content_than_one_erasure_takes_expires_too(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("storage.limits.ERASURE_READ_SIZE_BYTES_MAX", 20_000)
    table = f"/v1/ledgers/{node.ledger('payroll')}/tables/cars"
    for number in range(5):
        node.ask("PUT", f"{table}/documents/ada", {"name": SECRET, "n": number, "text": "x" * 8_000})
    assert node.ask("PUT", f"{table}/retention", {"keep_days": 0, "erase_after_days": 1}).status == 200
    eventually(partial(_is_gone, node, f"{table}/documents/ada"), "it is erased")
    eventually(lambda: not has_secret(node), "all versions have left the files")


def test_a_retention_that_was_changed_during_the_search_is_checked_again(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader may search a large table for hours."""
    searched: list[str] = []

    def outdated(self: Store) -> list[ExpiringTable]:
        info, rules = self.ledger("payroll"), self.table_rules("payroll", "cars")
        assert info is not None
        searched.append(rules.table_id)
        return [ExpiringTable("payroll", info.id, rules.table_id, 1)]

    base = f"/v1/ledgers/{node.ledger('payroll')}/tables/cars"
    assert node.ask("PUT", f"{base}/retention", {"keep_days": 0, "erase_after_days": 1}).status == 200
    assert node.ask("PUT", f"{base}/retention", {"keep_days": 0, "erase_after_days": None}).status == 200
    assert node.ask("PUT", f"{base}/documents/ada", {"name": SECRET}).status == 201
    eventually(lambda: _is_older_than_a_day(node, f"{base}/documents/ada"), "it is old")
    monkeypatch.setattr(Store, "tables_that_expire", outdated)
    eventually(lambda: len(searched) > 2, "the table is searched")
    assert node.ask("GET", f"{base}/documents/ada").status == 200


@pytest.mark.parametrize("member", ["key", "prefix"])
def test_a_hold_names_keys_that_can_be(node: ServedNode, member: str) -> None:
    """Such as that of an unset variable, which would protect nothing."""
    base = f"/v1/ledgers/{node.ledger('held')}/tables/cars"
    for value in ("", "x/y", "x" * 513, "\n", "ü" * 300):
        answer = node.ask("POST", f"{base}/holds", {"reason": "case 17", member: value})
        assert (answer.status, answer.json.get("field")) == (422, member), value
    assert node.ask("GET", f"{base}/retention").json["holds"] == []
    assert node.ask("POST", f"{base}/holds", {"reason": "case 17", "prefix": "."}).status == 201


def test_tables_and_ledgers_may_go_while_their_contents_expire(node: ServedNode) -> None:
    """The node stops at the end of the test without a broken invariant."""
    for _ in range(3):
        base = f"/v1/ledgers/{node.ledger('passing')}"
        node.ask("PUT", f"{base}/tables/cars/retention", {"keep_days": 0, "erase_after_days": 1})
        lines = b"".join(b'{"key":"k%d","data":{}}\n' % number for number in range(300))
        assert node.ask("POST", f"{base}/bulk?table=cars", lines).status == 200
        first = f"{base}/tables/cars/documents/k0"
        eventually(partial(_is_gone, node, first), "contents expire")
        assert node.ask("DELETE", f"{base}/tables/cars").status == 200
        node.ask("PUT", base, {"deletion_protection": False})
        assert node.ask("DELETE", base).status == 204


def _is_older_than_a_day(node: ServedNode, path: str) -> bool:
    written_at = datetime.fromisoformat(node.ask("GET", path).json["at"])
    return datetime.now(UTC) - written_at > timedelta(seconds=1)


def _is_gone(node: ServedNode, path: str) -> bool:
    return node.ask("GET", path).status == 410


def _is_expired(node: ServedNode, base: str, key: str) -> bool:
    """Whether a document written later, without a hold, has gone already."""
    if node.ask("GET", f"{base}/documents/later").status == 404:
        node.ask("PUT", f"{base}/documents/later", {"n": 1})
    return node.ask("GET", f"{base}/documents/later").status == 410


def test_the_rules_and_documents_of_a_dropped_table_are_found_by_its_id(node: ServedNode) -> None:
    tables = f"/v1/ledgers/{node.ledger('reused')}/tables"
    base = f"{tables}/payslips"
    assert node.ask("PUT", base).status == 201
    assert node.ask("PUT", f"{base}/documents/ada", {"net": 1}).status == 201
    assert node.ask("PUT", f"{base}/documents/ada", {"net": 2}).status == 200
    assert node.ask("PUT", f"{base}/retention", {"keep_days": 2}).status == 200
    former = node.ask("DELETE", base).json["id"]
    eventually(lambda: node.ask("PUT", base).status == 201, "the retention frees the name")
    assert node.ask("GET", f"{base}/retention").json["keep_days"] is None
    assert node.ask("GET", f"{base}/retention?table_id={former}").json["keep_days"] == 2
    history = f"{base}/documents/ada/history?table_id={former}&limit=1"
    first = node.ask("GET", history).json
    second = node.ask("GET", f"{history}&after={first['next']}").json
    assert [each["revisions"][0]["data"]["net"] for each in (first, second)] == [2, 1]
    assert node.ask("GET", f"{history}&proof=true").json["field"] == "proof"
    for path in ("cars/retention?", "cars/documents/ada/history?"):
        refused = node.ask("GET", f"{tables}/{path}table_id={former}")
        assert refused.slug == "table-unknown", "a role on one table shows no other"
        assert node.ask("GET", f"/v1/ledgers/none/tables/{path}table_id={former}").slug == "ledger-unknown"


def test_no_new_table_hides_the_records_of_one_under_retention(node: ServedNode) -> None:
    ledger = f"/v1/ledgers/{node.ledger('kept')}"
    base = f"{ledger}/tables/cars"
    assert node.ask("PUT", f"{ledger}/tables/Cars").status == 201
    other = node.ask("DELETE", f"{ledger}/tables/Cars").json["id"]
    assert node.ask("PUT", f"{base}/documents/a", {"price": 100}).status == 201
    assert node.ask("PUT", f"{base}/retention", {"keep_days": 3650}).status == 200
    assert node.ask("PUT", base).status == 200
    assert node.ask("PUT", f"{ledger}/tables/CARS").slug == "retained"
    former = node.ask("DELETE", base).json["id"]
    for path in (base, f"{ledger}/tables/CARS"):
        assert node.ask("PUT", path).slug == "retained"
    assert node.ask("POST", f"{ledger}/query", {"statement": f'UNDROP TABLE "{other}"'}).slug == "retained"
    assert node.ask("POST", f"{ledger}/query", {"statement": "CREATE TABLE cars"}).slug == "retained"
    assert node.ask("POST", f"{ledger}/query", {"statement": f'UNDROP TABLE "{former}"'}).status == 200
    assert node.ask("GET", f"{base}/documents/a").json["data"] == {"price": 100}


def test_a_hold_reaches_a_dropped_table_whose_name_is_in_use_again(node: ServedNode) -> None:
    base = f"/v1/ledgers/{node.ledger('reused')}/tables/cars"
    node.ask("PUT", f"{base}/documents/ada", {"name": SECRET})
    former = node.ask("DELETE", base).json["id"]
    assert node.ask("PUT", base).status == 201
    assert node.ask("POST", f"{base}/holds?table_id=cars@999", {"reason": "case 19"}).slug == "table-unknown"
    assert node.ask("POST", f"{base}/holds?table_id=cars", {"reason": "case 19"}).status == 400
    judge = SigningKey("judge", Ed25519PrivateKey.generate())
    settings = {"reason": "case 19", "release_keys": [judge.verifier_key()], "release_quorum": 1}
    hold = node.ask("POST", f"{base}/holds?table_id={former}", settings).json
    assert hold["table_id"] == former
    rules = node.ask("GET", f"{base}/retention").json
    assert (rules["holds"], rules["table_id"] == former) == ([hold], False)
    own = node.ask("GET", f"{base}/retention?table_id={rules['table_id']}").json
    assert (own["table_id"], own["holds"]) == (rules["table_id"], [])
    own = node.ask("GET", f"{base}/retention?table_id={former}").json
    assert (own["table_id"], own["holds"]) == (former, [hold])

    wanted = {"table": former, "key": "ada", "versions": "all", "reason": "asked for"}
    assert node.ask("POST", "/v1/ledgers/reused/erasures", wanted).slug == "held"
    note = sign_note(hold["release_text"], judge)
    assert node.ask("POST", f"{base}/holds/{hold['id']}/release", {"notes": [note]}).json["holds"] == []
    assert node.ask("POST", "/v1/ledgers/reused/erasures", wanted).status == 202


@pytest.mark.parametrize(
    "point", ["01" + "00" * 31, "00" * 32, "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc85"]
)
def test_a_hold_names_no_key_for_which_anybody_can_sign(node: ServedNode, point: str) -> None:
    key = str(VerifierKey("judge", ED25519, bytes.fromhex(point)))
    hold = {"reason": "case 20", "release_keys": [key], "release_quorum": 1}
    refused = node.ask("POST", f"/v1/ledgers/{node.ledger('weak')}/tables/cars/holds", hold)
    assert "anybody can sign" in refused.json["detail"]


def test_a_deletion_dated_ahead_does_not_delay_the_expiry(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    ledger = f"/v1/ledgers/{node.ledger('ahead')}"
    document = f"{ledger}/tables/cars/documents/ada"
    assert node.ask("PUT", document, {"name": SECRET}).status == 201
    with monkeypatch.context() as patch:
        patch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 + 10**12)
        assert node.ask("DELETE", document).status == 200
    correction = {"reason": "a clock was ahead", "now": format_time(time.time_ns() // 1000)}
    assert node.ask("POST", f"{ledger}/time-corrections", correction).status == 201
    retention = {"keep_days": 1, "erase_after_days": 1}
    assert node.ask("PUT", f"{ledger}/tables/cars/retention", retention).status == 200
    eventually(lambda: not has_secret(node), "it has left the files")
    assert node.ask("GET", f"{document}?version=0").status == 410
