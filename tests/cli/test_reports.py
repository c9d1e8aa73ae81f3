"""Reports for auditors: what they say of a sound ledger, and of one with a tampered block."""

from __future__ import annotations

import json
import shlex
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from msgspec import UNSET

from node.upkeep.clocks import Clocks
from stele.client import BlockingLedger, NotFound, SignedCheckpoint
from stele.format.canonical import canonicalize
from stele.format.key_statement import set_replica_text
from stele.format.note import sign_note
from stele.report.changes import Change, Changes
from stele.report.findings import Period, Report, examine, now
from stele.report.page import page
from stele.rules.system import ATTACHMENTS_TABLE, CONTEXTS_TABLE
from stele.verify import shape
from stele.verify.history import CATALOGUE
from stele.verify.note import VerifierKey
from storage.erasure.retention import DAY_US
from tests.cli.conftest import Stele
from tests.node.guarded import Guarded
from tests.node.served import ServedNode
from tests.verify.journal import VERIFIER, Journal, Write, at, sample
from tests.verify.key_ledger import Keys, cosigner_key

ALWAYS = Period("2000-01-01T00:00:00.000000Z", "2999-01-01T00:00:00.000000Z")


@pytest.mark.system
def test_a_report_of_a_sound_ledger(stele: Stele, ledger: str, tmp_path: Path) -> None:
    assert stele("document", "put", ledger, "t", "k", '{"n":1}').code == 0
    assert stele("document", "put", ledger, "t", "old", '{"n":2}').code == 0
    erased = stele("erasure", "create", ledger, "t", "old", "--all", "--reason", "asked <for>\u202e")
    assert erased.code == 0, erased.err
    for erase_after in (["--erase-after-days", "40"], [], ["--erase-after-days", "never"]):
        assert stele("retention", "set", ledger, "t", "--keep-days", "30", *erase_after, "--yes").code == 0
    assert stele("hold", "create", ledger, "t", "--reason", "case 17").code == 0
    stem = tmp_path / "report"
    made = stele(
        "report", "create", ledger, "--begin", "2026-01-01", "--file", stem,
        "--signing-key-file", tmp_path / "auditor.pem",
    )  # fmt: skip
    assert made.code == 0, made.err
    key = made.err.partition("signed with ")[2].split()[0]
    report = json.loads(stem.with_suffix(".json").read_text())["journal"]
    assert (report["verdict"], report["transactions"]) == ("verified", 6)
    changes = [each["what"] for each in report["changes"]["events"]]
    assert changes == [
        "table t@1: created",
        "table t@1: contents are kept 30 days, and erased after 40 days without a change",
        "table t@1: contents are kept 30 days, and not erased by age",
        "table t@1: hold 7 placed on the whole table",
    ]
    assert report["changes"]["events"][-1]["reason"] == "case 17"
    (erasure,) = report["erasures"]["events"]
    assert erasure["reason"] == "asked <for>\u202e"
    html = stem.with_suffix(".html").read_text()
    assert r"asked &lt;for&gt;\u202e" in html, "a reader would see the rest reversed"
    assert "<strong>Verified</strong>" in html
    assert report["ended_at"] >= report["changes"]["events"][-1]["at"]

    for command in json.loads(stem.with_suffix(".json").read_text())["repeat"]:
        repeated = stele(*shlex.split(command.replace("FOLDER", str(tmp_path / "copy")))[1:])
        assert repeated.code == 0, repeated.err
    assert f"stele report verify report.json \\\n  --key {key}" in html
    checked = stele("report", "verify", stem.with_suffix(".json"), "--key", key, "-o", "json")
    assert (checked.json["verdict"], checked.json["html"]) == ("verified", "signed")
    for suffix in (".json", ".note", ".html"):
        mailed = stem.with_suffix(suffix)
        mailed.write_bytes(mailed.read_bytes().replace(b"\n", b"\r\n"))
    assert stele("report", "verify", stem.with_suffix(".json"), "--key", key).code == 0
    stem.with_suffix(".html").write_text(html.replace("asked", "not asked"))
    altered = stele("report", "verify", stem.with_suffix(".json"), "--key", key)
    assert (altered.code, "report.html" in altered.err) == (6, True)
    stem.with_suffix(".html").unlink()
    assert "not checked" in stele("report", "verify", stem.with_suffix(".json"), "--key", key).out
    stem.with_suffix(".json").write_text("{}")
    assert stele("report", "verify", stem.with_suffix(".json"), "--key", key).code == 6


def test_an_auditor_sees_who_has_approved_what(stele: Stele, ledger: str, tmp_path: Path) -> None:
    keys = [("--sign-as", name, "--key-file", tmp_path / f"{name}.pem") for name in ("ada", "ben")]
    ada, ben = [stele("approval", "key", *key, "-o", "json").json["key"] for key in keys]
    assert stele("document", "put", ledger, "t", "k", '{"n":1}').code == 0
    required = stele("approval", "require", ledger, "t", "put", "erase", "--approver", ada)
    assert required.code == 0
    for asked in (
        ("approval", "erase", ledger, "t", "k", "--reason", "court order"),
        ("approval", "require", ledger, "t", "put", "--required", "1", "--approver", ada, "--approver", ben),
        ("approval", "unrequire", ledger, "t", "erase"),
    ):
        request = stele(*asked, "-o", "json").json["id"]
        assert stele("approval", "sign", ledger, request, "--yes", *keys[0]).code == 0
    placed = stele("hold", "create", ledger, "t", "--reason", "case 17", "--release-key", ben, "-o", "json")
    hold, note = placed.json["id"], tmp_path / "ben.note"
    assert stele("hold", "sign", ledger, "t", hold, "--name", *keys[1][1:], "--yes", "-o", note).code == 0
    assert stele("hold", "release", ledger, "t", hold, "--signed", note).code == 0
    made = stele("report", "create", ledger, "--begin", "2026-01-01", "--file", tmp_path / "report")
    assert made.code == 0, made.err
    report = json.loads((tmp_path / "report.json").read_text())["journal"]
    assert [(each["what"], each.get("signed_by")) for each in report["changes"]["events"][1:]] == [
        (f"table t@1: put and erase need 1 of {ada}", None),
        (f"table t@1: put needs 1 of {ada}, {ben}", ada),
        ("table t@1: erase needs no approvals any more", ada),
        (f"table t@1: hold {hold} placed on the whole table; 1 of {ben} must sign its release", None),
        (f"table t@1: hold {hold} on the whole table released", ben),
    ]
    assert [each["signed_by"] for each in report["erasures"]["events"]] == [ada]
    assert [(each["kind"], each["until"] is None) for each in report["in_force"]] == [
        *[("approvals", False)] * 2,
        ("approvals", True),
        ("hold", False),
    ]
    assert report["in_force"][-1]["from"]["seq"] == hold
    assert report["signers"] == [{"key": ada, "signed": 3}, {"key": ben, "signed": 1}]
    assert "timestamped any block" in (tmp_path / "report.html").read_text()
    assert "waited more than a day" not in (tmp_path / "report.html").read_text()
    revisions = sum(each["revisions"] for each in report["writers"])
    assert revisions == sum(each["puts"] + each["deletes"] for each in report["tables"])


def revision(table: str, key: str, data: str | None = None) -> shape.Revision:
    leaf = shape.Leaf("", key, "put" if data else "delete", None, table, 0)
    return shape.Revision(leaf, data=msgspec.Raw(data.encode()) if data else UNSET)


def test_changes_of_access_are_those_of_the_cluster_s_own_ledger() -> None:
    token = '{"principal":"ada","sha256":"","expires_at":"2027-01-31T00:00:00.000000Z","revoked":%s}'
    documents = {
        "token 1f of ada created, valid until 2027-01-31": revision("tokens@3", "1f", token % "false"),
        "token 1f of ada revoked": revision("tokens@3", "1f", token % "true"),
        "role reader on the cluster granted to ada": revision("grants@1", "ada:reader", "{}"),
        "role writer on ledger pay, table t taken from ada": revision("grants@1", "ada:writer:pay:t"),
        "access control turned on": revision("settings@1", "access_control", "{}"),
    }
    access, other = Changes("$access"), Changes("pay")
    for what, each in documents.items():
        assert access.describe(each, 5) == [Change(what)]
        assert other.describe(each, 5) == []


def test_every_difference_of_an_entry_is_listed() -> None:
    hold = {"id": 2, "by": "ada", "reason": "case 17", "release_keys": ["ben+1+"], "release_quorum": 1}
    changes = Changes("pay")
    entries: list[dict[str, object]] = [{}, {"holds": [hold]}, {"retention": {"keep_days": 3}}]
    described: list[Change] = []
    for seq, members in enumerate(entries, start=1):
        entry = {"name": "t", "state": "active", "created_seq": None if seq == 1 else 1, **members}
        each = revision(CATALOGUE, "t", json.dumps(entry))
        each.leaf.prev_seq = seq - 1 or None
        described = changes.describe(each, seq)
    assert [each.what for each in described] == [
        "table t@1: contents are kept 3 days, and not erased by age",
        "table t@1: hold 2 on the whole table released; the signatures were not recorded",
    ]


def test_tables_with_the_same_name_are_told_apart() -> None:
    journal = Journal()
    old = journal.create_table("t")
    journal.append([Write(old, "bob", {})])
    journal.append([Write(CATALOGUE, "t", {"name": "t", "state": "dropped"})])
    new = journal.create_table("t")
    journal.append([Write(new, "bob", {})])
    entry = {"name": "t", "state": "active", "created_seq": 4}
    hold = {"id": 6, "by": "ada", "reason": "case 17", "key": "ada", "table_id": old}
    for holds in ([hold], []):
        journal.append([Write(CATALOGUE, "t", {**entry, "holds": holds})])
    journal.erase(old, "bob", 0)
    shown = dict(journal.blocks[5]["revisions"][0])
    journal.erase(new, "bob", 0)
    journal.blocks[5]["revisions"] = [shown]
    found = examine("registry", journal.export(), VERIFIER, ALWAYS)
    assert [each.what for each in (*found.changes.events, *found.erasures.events)] == [
        "table t@1: created",
        "table t@1: dropped",
        "table t@4: created",
        "dropped table t@1: hold 6 placed on document 'ada'",
        "dropped table t@1: hold 6 on document 'ada' released",
        "version 0 of 'bob' in dropped table t@1",
        "version 0 of 'bob' in table t@4; but the server shows only 0 of these 1 as erased by this block",
    ]
    assert [(each.table_id, each.puts) for each in found.tables] == [(CATALOGUE, 5), (old, 1), (new, 1)]
    report = Report(cluster="c", made_at=now(), made_by="a", period=ALWAYS, trust="policy", journal=found)
    assert "These are dropped now: t@1." in page(report)
    assert "<td>t@4</td>" in page(report)


def test_rules_and_holds_of_the_period_are_listed_with_their_ends() -> None:
    journal = Journal()
    journal.create_table("t")
    entry = {"name": "t", "state": "active", "created_seq": 1}

    def change(**members: object) -> None:
        entry.update(members)
        journal.append([Write(CATALOGUE, "t", dict(entry))])

    def holds(*ids: int) -> list[dict[str, object]]:
        return [{"id": each, "by": "ada", "reason": f"case {each}"} for each in ids]

    change(holds=holds(2))
    change(holds=holds(2, 3))
    change(holds=holds(3))
    change(retention={"keep_days": 3})  # Block 5.
    change(declaration={"fields": [{"name": "n", "type": "INT"}], "closed": True})
    change(holds=[])
    change(retention={"keep_days": 9})
    change(state="dropped")
    journal.create_table("t")  # Block 10.
    change(state="active", created_seq=10, retention=None, declaration=None, write_once_seq=11)

    def in_force(first: int, end: int) -> list[tuple[str, int, int | None]]:
        found = examine("registry", journal.export(), VERIFIER, Period(at(first), at(end)))
        assert found.verdict == "verified", found.fault
        return [(each.kind, each.since.seq, each.until and each.until.seq) for each in found.in_force]

    assert in_force(0, 2) == []
    assert in_force(4, 5) == [("hold", 2, 4), ("hold", 3, 7)]
    assert in_force(6, 8) == [("hold", 3, 7), ("retention", 5, 8), ("declaration", 6, 9)]
    # The retention of a dropped table outlasts its name. No block lies in this period.
    assert in_force(20, 21) == [("retention", 8, None), ("write-once", 11, None)]


def test_inserts_overwrites_and_deletes_are_counted_apart() -> None:
    journal = Journal()
    table = journal.create_table("t")
    for writes in (
        {"old": {}, "back": {}},
        {"back": None},
        {"old": {}, "back": {}, "new": {}},  # Block 4.
        {"back": {}, "new": None},
        {"new": {}},
    ):
        journal.append([Write(table, key, data) for key, data in writes.items()])
    (counted,) = examine("registry", journal.export(), VERIFIER, Period(at(4), ALWAYS.end)).tables
    assert (counted.inserts, counted.overwrites, counted.deletes, counted.puts) == (3, 2, 1, 5)


@pytest.mark.parametrize("system", [True, False])
def test_system_tables_are_summed_up_unless_a_user_made_them(system: bool) -> None:
    journal = Journal()
    for name in (ATTACHMENTS_TABLE, CONTEXTS_TABLE):
        journal.append([Write(CATALOGUE, name, {"name": name, "state": "active", "system": system})])
    parts, contexts = f"{ATTACHMENTS_TABLE}@1", f"{CONTEXTS_TABLE}@2"
    journal.append([Write(contexts, "tx", {}), *(Write(parts, f"part{n}", {}) for n in range(3))])
    for table, key in ((contexts, "tx"), *((parts, f"part{n}") for n in range(3))):
        journal.erase(table, key, 0)
    found = examine("registry", journal.export(), VERIFIER, ALWAYS)
    assert found.verdict == "verified", found.fault
    assert [each.puts for each in found.system_tables] == ([3, 1] if system else [])
    assert (len(found.tables), found.changes.count) == ((0, 0) if system else (3, 2))
    assert (found.erasures.count, found.erased_parts.count) == ((1, 3) if system else (4, 0))
    report = Report(cluster="c", made_at=now(), made_by="a", period=ALWAYS, trust="policy", journal=found)
    assert (ATTACHMENTS_TABLE in page(report)) != system


@pytest.mark.parametrize("readable", ["", "t", "u"])
def test_only_contents_that_the_role_includes_count_as_missing(readable: str) -> None:
    journal = Journal()
    seq = journal.append([Write(journal.create_table(name), "k", {}) for name in ("t", "u")])
    hidden = journal.blocks[seq]["revisions"][0]
    del hidden["salt"], hidden["data"]
    found = examine("registry", journal.export(), VERIFIER, ALWAYS, may_read=lambda table: table == readable)
    report = Report(cluster="c", made_at=now(), made_by="a", period=ALWAYS, trust="policy", journal=found)
    assert (found.withheld, found.unreadable) == (1, readable != "t")
    assert ("may have been destroyed" in page(report)) == (readable == "t")


def test_a_statement_about_keys_counts_only_with_its_signatures() -> None:
    keys = Keys()
    keys.state(sign_note(set_replica_text("n1", [str(cosigner_key("n1"))]), keys.log))
    found = examine("$system", keys.journal.export(), VerifierKey.parse(keys.log.verifier_key()), ALWAYS)
    assert found.changes.events[-1].what == "an invalid statement about keys, without effect"
    assert found.key_names == [keys.log.name]


def test_a_report_of_a_ledger_whose_checkpoint_is_refused(stele: Stele, ledger: str, tmp_path: Path) -> None:
    made = stele(
        "report", "create", ledger, "--begin", "2026-01-01", "--file", tmp_path / "report",
        "--verifier-key", VERIFIER, "--signing-key-file", tmp_path / "auditor.pem",
    )  # fmt: skip
    assert made.code == 6, made.err
    report = json.loads((tmp_path / "report.json").read_text())["journal"]
    assert report["verdict"] == "NOT VERIFIED"
    assert "not signed as trusted" in report["fault"]
    html = (tmp_path / "report.html").read_text()
    assert "no block could be verified" in html
    # The report claims nothing about a journal that was not read.
    assert not any(claim in html for claim in ("Nothing was", "was not corrected", "No key of"))


def test_a_report_without_the_journal_of_keys_is_not_verified(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shown = BlockingLedger.checkpoint

    def hiding(ledger: BlockingLedger) -> SignedCheckpoint:
        if ledger.name == "$system":
            raise NotFound("there is no such ledger")
        return shown(ledger)

    monkeypatch.setattr(BlockingLedger, "checkpoint", hiding)
    made = stele("report", "create", ledger, "--begin", "2026-01-01", "--file", tmp_path / "report")
    assert made.code == 6, made.err
    assert "the server denies this ledger" in (tmp_path / "report.html").read_text()


def test_a_report_without_the_contents_of_keys_is_not_verified(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    export = BlockingLedger.export

    def withholding(ledger: BlockingLedger, *span: int) -> Iterator[bytes]:
        for line in export(ledger, *span):
            block = json.loads(line)
            hidden = [
                each for each in block.get("revisions", ()) if each["leaf"]["table"].startswith("keys@")
            ]
            for each in hidden:
                del each["salt"], each["data"]
            yield canonicalize(block) if hidden else line

    monkeypatch.setattr(BlockingLedger, "export", withholding)
    made = stele("report", "create", ledger, "--begin", "2026-01-01", "--file", tmp_path / "report")
    assert made.code == 6, made.err
    html = (tmp_path / "report.html").read_text()
    assert "withholds" in html
    assert "No key of" not in html


@pytest.mark.parametrize("period", ["--begin 2026-01-01 --end 2025-01-01", "--begin 2999-01-01"])
def test_a_period_that_holds_no_time_is_refused(stele: Stele, ledger: str, period: str) -> None:
    refused = stele("report", "create", ledger, *period.split())
    assert refused.code == 2
    assert f"{ledger} has blocks from 20" in refused.err


def test_all_keys_of_the_policy_that_signed_are_named(
    stele: Stele, ledger: str, policy: Path, tmp_path: Path
) -> None:
    export, stem = tmp_path / "x.ndjson", tmp_path / "report"
    made = stele("report", "create", ledger, "--begin", "2026-01-01", "--file", stem, "--policy", policy)
    assert made.code == 0, made.err
    names = json.loads(stem.with_suffix(".json").read_text())["journal"]["signed_by"]
    assert len(names) == 2
    assert stele("export", ledger, "-o", export, "--policy", policy).code == 0
    for what in ([ledger], ["--file", export]):
        verified = stele("verify", *what, "--policy", policy, "-o", "json")
        assert verified.json["signed_by"].split(", ") == names


def test_an_old_journal_of_keys_is_pointed_out(stele: Stele, ledger: str, tmp_path: Path) -> None:
    policy, stem = tmp_path / "policy", tmp_path / "report"
    assert stele("policy", "make", ledger, "-o", policy).code == 0
    assert (
        stele("report", "create", ledger, "--begin", "2026-01-01", "--file", stem, "--policy", policy).code
        == 0
    )
    report = msgspec.json.decode(stem.with_suffix(".json").read_bytes(), type=Report)
    assert "was not recovered" in page(report, "")
    report.journal.signed_by.append(f"{report.cluster}/recovered")
    assert "may hide a recovery" in page(report, "")
    assert "was not recovered" not in page(report, "")


def test_a_tampered_block_is_on_the_first_page() -> None:
    lines = sample().export()
    place = next(number for number, line in enumerate(lines) if number > 2 and b'"data":{' in line)
    lines[place] = lines[place].replace(b'"data":{', b'"data":{"forged":1,', 1)
    found = examine("registry", lines, VERIFIER, ALWAYS)
    assert (found.verdict, found.checked) == ("NOT VERIFIED", place - 1)
    report = Report(
        cluster="c", made_at=now(), made_by="auditor", period=ALWAYS, trust="policy", journal=found
    )
    html = page(report)
    assert not report.is_verified
    assert html.index("NOT VERIFIED") < html.index("What was verified")
    assert f"block {place - 1}" in html
    assert "version 0 of 'people' in $tables" in found.suspect
    assert "What came later is unknown." in html


@pytest.mark.parametrize("value", [b"[" * 5000 + b"]" * 5000, b'"\xff"', b'"\\ud800"', b"9" * 5000, b"1e999"])
@pytest.mark.parametrize("member", [b'"data":{', b'"info":{', b'"header":{'])
def test_a_block_that_cannot_be_parsed_is_reported(member: bytes, value: bytes) -> None:
    lines = sample().export()
    lines[3] = lines[3].replace(member, member + b'"by":' + value + b",", 1)
    assert examine("registry", lines, VERIFIER, ALWAYS).verdict == "NOT VERIFIED"


def test_a_report_has_the_alarms_of_the_nodes(stele: Stele, tmp_path: Path) -> None:
    node = ServedNode(tmp_path).start()
    former = node.config.data_dir / "damaged-20261225T180000Z"
    former.mkdir()
    (former / "000017.sst").touch()
    try:
        command = "report", "create", node.ledger("alarmed"), "--begin", "2026-01-01", "--endpoints", node.url
        assert stele(*command, "--file", tmp_path / "report").code == 0
    finally:
        node.stop()
    assert "is a former database" in (tmp_path / "report.html").read_text()


def test_the_first_page_names_nodes_that_may_still_have_erased_contents(stele: Stele, tmp_path: Path) -> None:
    node = ServedNode(tmp_path).start()

    def uncleared() -> list[str]:
        command = "report", "create", "erased", "--begin", "2026-01-01", "--file", tmp_path / "report"
        assert stele(*command, "--endpoints", node.url).code == 0
        found: list[str] = json.loads((tmp_path / "report.json").read_text())["uncleared"]
        assert ("may still be in the files" in (tmp_path / "report.html").read_text()) == bool(found)
        return found

    try:
        node.ask("PUT", f"/v1/ledgers/{node.ledger('erased')}/tables/cars/documents/ada", {"n": 1})
        erase = "erasure", "create", "erased", "cars", "ada", "--all", "--reason", "asked for"
        assert stele(*erase, "--endpoints", node.url).code == 0
        assert uncleared() == []
        former = node.config.data_dir / "damaged-20261225T180000Z"
        former.mkdir()
        (former / "000017.sst").touch()
        assert uncleared() == [node.config.node_id]
    finally:
        node.stop()


def test_a_report_has_what_happened_while_the_clock_was_ahead(
    stele: Stele, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ServedNode(tmp_path).start()
    name = node.ledger("ahead")

    def report() -> tuple[int, bool]:
        command = "report", "create", name, "--begin", "2026-01-01", "--endpoints", node.url
        assert stele(*command, "--file", tmp_path / "report").code == 0
        found = json.loads((tmp_path / "report.json").read_text())["journal"]
        return found["transactions"], "dated after this report" in (tmp_path / "report.html").read_text()

    try:
        with monkeypatch.context() as patch:
            patch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 + 100 * DAY_US)
            assert node.ask("PUT", f"/v1/ledgers/{name}/tables/cars/documents/a", {}).status == 201
        assert report() == (2, True)
        assert "may have ended early" in stele("verify", name, "--endpoints", node.url).err
        audit = "audit", name, "--copy", tmp_path / "copy", "--endpoints", node.url
        for _ in ("new blocks", "saved replay"):
            audited = stele(*audit)
            assert (audited.code, "may have ended early" in audited.err) == (0, True)
        assert stele("ledger", "correct-time", name, "--reason", "ahead", "--endpoints", node.url).code == 0
        assert report() == (2, False)
        audited = stele(*audit)
        assert (audited.code, "may have ended early" in audited.err) == (0, False)
    finally:
        node.stop()


def test_erasures_inside_a_retention_by_the_corrected_time_are_named(
    stele: Stele, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ServedNode(tmp_path).start()
    name, at = node.ledger("early"), ("--endpoints", node.url)
    audit = "audit", name, "--copy", tmp_path / "copy"
    report = "report", "create", name, "--begin", "2026-01-01", "--file", tmp_path / "report"
    try:
        for table in ("kept", "free"):
            assert stele("table", "create", name, table, *at).code == 0
            assert stele("document", "put", name, table, "k", "{}", *at).code == 0
        assert stele("retention", "set", name, "kept", "--keep-days", "30", "--yes", *at).code == 0
        with monkeypatch.context() as patch:
            patch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 + 100 * DAY_US)
            # The node would notice that only the time of its entries is ahead.
            patch.setattr("storage.apply.erasure.contents_kept", lambda *_: None)
            for table in ("kept", "free"):
                erasure = {"table": table, "key": "k", "versions": "all", "reason": "early"}
                assert node.ask("POST", f"/v1/ledgers/{name}/erasures", erasure).status < 300
            assert stele("verify", name, *at).code == 0  # Waits for a seal.
        assert "corrected time" not in stele(*audit, *at).err  # The next audit resumes after the erasures.
        assert stele("ledger", "correct-time", name, "--reason", "ahead", *at).code == 0
        results = [stele(*command, *at) for command in (("verify", name), report, audit)]
    finally:
        node.stop()
    seq = json.loads((tmp_path / "report.json").read_text())["journal"]["erasures"]["events"][0]["seq"]
    for done in results:
        assert (done.code, f"retention had ended, in block {seq}." in done.err) == (0, True), done.err
    first_page = (tmp_path / "report.html").read_text().partition("What was verified")[0]
    assert f"retention had ended</strong>, in block {seq}." in first_page


def test_a_backdated_correction_removes_nothing_from_a_report(
    stele: Stele, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ServedNode(tmp_path).start()
    begin, name = now(), node.ledger("backdated")
    try:
        with monkeypatch.context() as patch:
            patch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 - 6 * DAY_US)
            assert (
                stele("ledger", "correct-time", name, "--reason", "hide", "--endpoints", node.url).code == 0
            )
        receipt, at = tmp_path / "receipt.json", ["--endpoints", node.url]
        assert stele("receipt", "get", name, "cars", "a", "--as-of", begin, "-o", receipt, *at).code == 0
        key = node.ask("GET", f"/v1/ledgers/{name}").json["verifier_key"]
        assert "relies_on_correction" in stele("verify", receipt, "--key", key, "-o", "json").json
        assert "set the time back" in stele("verify", name, *at).err
        command = "report", "create", name, "--begin", begin, "--endpoints", node.url
        assert stele(*command, "--file", tmp_path / "report").code == 0
    finally:
        node.stop()
    found = json.loads((tmp_path / "report.json").read_text())["journal"]
    assert (found["changes"]["count"], found["time_corrections"]["count"], found["first_seq"]) == (1, 1, 0)
    assert "may be dated before it" in (tmp_path / "report.html").read_text()


def test_the_first_page_says_if_changes_are_not_listed(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An administrator could otherwise hide the release of a hold behind trivial changes."""
    command = "report", "create", ledger, "--begin", now(), "--file", tmp_path / "report"
    monkeypatch.setattr("stele.report.findings.LISTED_MAX", 1)
    for name, is_full in (("first", False), ("second", True)):
        assert stele("table", "create", ledger, name).code == 0
        assert ("not listed" in stele(*command).err) == is_full
        assert ("does not list" in (tmp_path / "report.html").read_text().partition("<h2>")[0]) == is_full


def test_an_auditor_s_report_has_the_newest_writes(
    stele: Stele, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They are not sealed yet."""
    node = Guarded(tmp_path, {"access_control": True}).start()
    try:
        for path in ("", "/tables/t"):
            node.send(node.admin, "PUT", f"/v1/ledgers/fresh{path}")
        for count, scope in enumerate(({}, {"ledger": "fresh"}, {}), start=1):
            monkeypatch.setenv("STELE_TOKEN", node.token(f"auditor{count}", "auditor", days=1, **scope))
            node.send(node.admin, "PUT", "/v1/ledgers/fresh/tables/t/documents/a", {})
            command = "report", "create", "fresh", "--begin", "2026-01-01", "--endpoints", node.url
            made = stele(*command, "--file", tmp_path / "report")
            assert made.code == 0, made.err
            report = json.loads((tmp_path / "report.json").read_text())
            assert report["journal"]["transactions"] == 1 + count
            assert report["journal"]["unreadable"] == report["journal"]["withheld"] == count
            assert 'class="warning"' not in (tmp_path / "report.html").read_text().partition("<h2>")[0]
            assert ("unknown" in report["alarms"][-1]) == bool(scope)
            assert scope or f"granted to auditor{count}" in report["access"]["changes"]["events"][-1]["what"]
    finally:
        node.stop()


def test_the_report_names_a_deleted_ledger_with_the_same_name(stele: Stele, tmp_path: Path) -> None:
    name = "reported-twice"
    for is_second in (False, True):
        assert stele("ledger", "create", name, "--no-deletion-protection").code == 0
        key = stele("ledger", "show", name, "-o", "json").json["verifier_key"]
        options = "--begin", "2020-01-01", "--file", tmp_path / "report", "--verifier-key", key
        done = stele("report", "create", name, *options)
        assert (done.code, "was deleted" in done.err) == (0, is_second), done.err
        assert ("with this name was deleted" in (tmp_path / "report.html").read_text()) == is_second
        assert stele("ledger", "delete", name).code == 0
