"""An answer about the past never changes, and a ledger that met a wrong clock gets its time back."""

from __future__ import annotations

import json
import time
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import quote

import pytest

from stele.format.times import format_time, parse_time
from stele.verify import ProofVerifier
from stele.verify.document import with_data
from stele.verify.entry import Moment
from stele.verify.errors import Incomplete
from stele.verify.export import verify_export
from stele.verify.note import VerifierKey
from tests.node.served import Answer, ServedNode

TEN_YEARS_NS = 10 * 365 * 86_400 * 1_000_000_000


def now(**ahead: float) -> str:
    return format_time(time.time_ns() // 1000 + int(timedelta(**ahead).total_seconds() * 1e6))


def documents(ledger: str) -> str:
    return f"/v1/ledgers/{ledger}/tables/cars/documents"


def put(node: ServedNode, ledger: str, key: str, n: int) -> dict[str, Any]:
    answer = node.ask("PUT", f"{documents(ledger)}/{key}", {"n": n})
    assert answer.status in (200, 201), answer.body
    written: dict[str, Any] = answer.json
    return written


def as_of(node: ServedNode, ledger: str, key: str, at: str, *more: str) -> Answer:
    return node.ask("GET", "&".join([f"{documents(ledger)}/{key}?as_of={quote(at)}", *more]))


def test_what_a_reader_was_told_of_a_moment_stays_so(node: ServedNode, ledger: str) -> None:
    """Also when the write had come, and waited, before the moment."""
    put(node, ledger, "a", 0)
    for n in range(1, 20):
        at = now()
        told = as_of(node, ledger, "a", at).json
        written = put(node, ledger, "a", n)
        assert written["at"] > at
        assert as_of(node, ledger, "a", at).json == told
        assert as_of(node, ledger, "a", written["at"]).json["version"] == n


def test_a_past_that_blocks_have_reached_costs_no_entry(node: ServedNode, ledger: str) -> None:
    first, second = put(node, ledger, "a", 0), put(node, ledger, "a", 1)
    index = node.node.services.replica.status().last_index
    for at in (first["at"], second["at"]):
        assert as_of(node, ledger, "a", at).status == 200
    assert node.node.services.replica.status().last_index == index


def test_lists_tables_and_proofs_are_as_final(node: ServedNode, ledger: str) -> None:
    put(node, ledger, "a", 0)
    at = now()
    paths = [documents(ledger), f"/v1/ledgers/{ledger}/tables"]
    before = [node.ask("GET", f"{path}?as_of={quote(at)}").json for path in paths]
    proved = as_of(node, ledger, "a", at, "proof=true")
    put(node, ledger, "b", 0)
    put(node, ledger, "a", 1)
    assert node.ask("PUT", f"/v1/ledgers/{ledger}/tables/boats").status == 201
    assert [node.ask("GET", f"{path}?as_of={quote(at)}").json for path in paths] == before
    again = as_of(node, ledger, "a", at, "proof=true")
    assert (proved.json["version"], again.json["version"]) == (0, 0)


def test_a_moment_that_is_nearly_here_is_waited_for_and_a_later_one_refused(
    node: ServedNode, ledger: str
) -> None:
    put(node, ledger, "a", 0)
    at = now(milliseconds=150)
    assert as_of(node, ledger, "a", at).status == 200
    assert now() >= at
    refused = as_of(node, ledger, "a", now(minutes=5))
    assert (refused.status, refused.slug) == (400, "as-of-in-future")
    assert abs(datetime.fromisoformat(refused.json["server_time"]) - datetime.now(UTC)) < timedelta(seconds=5)
    assert refused.json["field"] == "as_of"


@pytest.fixture
def hit(node: ServedNode, ledger: str) -> tuple[str, str]:
    """A ledger that was written to while the clock was ten years ahead, and the time before."""
    put(node, ledger, "before", 0)
    at = now()
    assert as_of(node, ledger, "before", at).status == 200
    clocks = node.node.services.clocks
    clocks._wall_ns = lambda: time.time_ns() + TEN_YEARS_NS
    put(node, ledger, "meanwhile", 0)
    clocks._wall_ns = time.time_ns
    return ledger, at


def correct(node: ServedNode, ledger: str, at: str, headers: dict[str, str] | None = None) -> Answer:
    body = {"reason": "the clock of n0 was ten years ahead", "now": at}
    return node.ask("POST", f"/v1/ledgers/{ledger}/time-corrections", body, headers)


def test_a_ledger_hit_by_a_wrong_clock_says_so_and_can_be_corrected(
    node: ServedNode, hit: tuple[str, str]
) -> None:
    ledger, before = hit
    written = put(node, ledger, "after", 0)
    assert written["at"] > now(days=3000)
    refused = as_of(node, ledger, "after", now())
    assert (refused.status, refused.slug) == (409, "ledger-time-ahead")
    assert ledger in node.alarms()["ledger-time-ahead"]
    assert as_of(node, ledger, "before", before).status == 200

    assert correct(node, ledger, now(days=1)).slug == "invalid-field"
    corrected = correct(node, ledger, now())
    assert corrected.status == 201, corrected.body
    assert corrected.json["first_seq"] == written["seq"] - 1
    assert corrected.json["previous_at"] == written["at"]
    assert "alarms" not in node.ask("GET", "/readyz").json
    assert correct(node, ledger, now()).slug == "time-not-ahead"

    for key in ("before", "meanwhile", "after"):
        assert as_of(node, ledger, key, now()).status == 200
    assert as_of(node, ledger, "meanwhile", before).status == 404
    assert now(seconds=-10) < put(node, ledger, "later", 0)["at"] < now(seconds=1)


def test_a_correction_has_the_id_that_the_node_chose_where_it_came_in(
    node: ServedNode, hit: tuple[str, str]
) -> None:
    """That node names it when the leader does not answer."""
    tx = "0197f3a2b4c57d1e8f00112233445568"
    forwarded = {"X-Stele-Forwarded": "n9", "X-Stele-Transaction": tx}
    corrected = correct(node, hit[0], now(), forwarded)
    assert (corrected.status, corrected.json["tx"]) == (201, tx)


def test_a_corrected_journal_verifies_and_proofs_know_the_correction(
    node: ServedNode, hit: tuple[str, str]
) -> None:
    ledger, before = hit
    old = node.ask("GET", f"{documents(ledger)}/meanwhile?proof=true").json
    corrected = correct(node, ledger, now()).json
    put(node, ledger, "meanwhile", 1)
    info = node.ask("GET", f"/v1/ledgers/{ledger}").json
    key = VerifierKey.parse(info["verifier_key"])
    verifier = ProofVerifier(key, info["id"])
    assert verifier.current(with_data(old["proof"], old["data"]), "cars", "meanwhile").revision is not None

    for at, version in ((corrected["at"], 0), (before, None), (now(), 1)):
        shown = as_of(node, ledger, "meanwhile", at, "proof=true").json
        proof = with_data(shown["proof"], shown["data"]) if "data" in shown else shown["proof"]
        proven = verifier.as_of(proof, "cars", "meanwhile", Moment(at=at))
        assert (None if proven.revision is None else proven.revision.version) == version

    # A seal that names the corrections cannot be left out.
    proof = as_of(node, ledger, "meanwhile", before, "proof=true").json["proof"]
    del proof["seal"]
    with pytest.raises(Incomplete):
        verifier.as_of(proof, "cars", "meanwhile", Moment(at=before))
    exported = node.ask("GET", f"/v1/ledgers/{ledger}/export").body
    report = verify_export(exported.splitlines(keepends=True), key)
    assert parse_time(report.last_at) < parse_time(now(minutes=1))
    part = node.ask("GET", f"/v1/ledgers/{ledger}/export?from={corrected['seq'] + 1}").body
    verify_export(part.splitlines(keepends=True), None)
    kinds = [json.loads(line)["header"]["kind"] for line in exported.splitlines()[1:]]
    assert kinds.count("correction") == 1
