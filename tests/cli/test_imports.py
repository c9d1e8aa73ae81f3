"""`stele import`: a ledger moves to another cluster as it is, or as it was."""

from __future__ import annotations

import gzip
import json
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from node.ledger.indexing import Indexing
from node.upkeep.clocks import Clocks
from node.upkeep.recovery import recover
from stele.cli.journal import imports
from stele.cli.process.exits import Exit
from stele.cli.proofs import verification
from stele.client import BlockingLedger
from stele.format.canonical import canonicalize
from storage.apply.imported import import_blocks
from storage.check import fsck
from storage.erasure.retention import DAY_US
from storage.outcomes import Outcome
from tests.cli.conftest import Stele
from tests.node.served import ServedNode
from tests.platforms import is_open
from tests.verify.journal import Journal, Write

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def other(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedNode]:
    """A node of another cluster."""
    node = ServedNode(tmp_path_factory.mktemp("other"), {"cluster": "other", "seal_interval_s": 0.05}).start()
    yield node
    node.stop()
    assert fsck.check(node.config.data_dir).findings == []


@pytest.fixture
def export(stele: Stele, ledger: str, tmp_path: Path) -> Path:
    """With every kind of block that there is, but for a correction of the time."""
    for number in range(3):
        assert stele("document", "put", ledger, "t", "a", json.dumps({"n": number})).code == 0
    assert stele("checkpoint", "show", ledger).code == 0
    operations = [{"op": "put", "table": "t", "key": f"b{n}", "data": {"n": n}} for n in range(3)]
    operations.append({"op": "delete", "table": "t", "key": "a"})
    transaction = tmp_path / "transaction.json"
    transaction.write_text(json.dumps({"operations": operations}))
    assert stele("transact", ledger, transaction).code == 0
    assert stele("index", "create", ledger, "t", "n", "--unique").code == 0
    assert stele("table", "create", ledger, "u").code == 0
    assert stele("document", "put", ledger, "u", "ü", "{}", "--idempotency-key", "once").code == 0
    assert stele("table", "drop", ledger, "u").code == 0
    assert stele("erasure", "create", ledger, "t", "a", "--versions", "1", "--reason", "asked for").code == 0
    assert stele("document", "put", ledger, "t", "b1", '{"n":9}').code == 0
    path = tmp_path / "export.ndjson.gz"
    assert stele("export", ledger, "-o", path).code == 0
    return path


def blocks(stele: Stele, ledger: str) -> list[str]:
    exported = stele("export", ledger)
    assert exported.code == 0, exported.err
    return exported.out.splitlines()[1:]


def shown(node: ServedNode, ledger: str, key: str) -> object:
    """The document. The node logs to this test's output, which JSON of a command would stand between."""
    return node.ask("GET", f"/v1/ledgers/{ledger}/tables/t/documents/{key}").json["data"]


def test_a_ledger_is_the_same_in_another_cluster(
    stele: Stele, ledger: str, export: Path, other: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = blocks(stele, ledger)
    monkeypatch.setenv("STELE_ENDPOINTS", other.url)
    for _ in range(2):  # A repeated import changes nothing.
        done = stele("import", export)
        assert done.code == 0, done.err
        assert other.size(ledger) >= len(gzip.decompress(export.read_bytes()).splitlines()) - 1
    assert blocks(stele, ledger)[: len(here)] == here
    assert shown(other, ledger, "b1") == {"n": 9}
    assert stele("index", "create", ledger, "t", "n", "--unique", "--wait").code == 0  # It was there.
    assert stele("document", "put", ledger, "t", "b3", '{"n":9}').code == 4
    assert stele("document", "get", ledger, "t", "a").code == 3
    assert stele("document", "put", ledger, "u", "x", "{}").code == 3  # The table was dropped.
    assert stele("document", "put", ledger, "t", "b1", '{"n":10}', "--if-version", "1").code == 0
    assert stele("document", "get", ledger, "t", "b1", "--proof").code == 0
    assert stele("verify", ledger).code == 0
    assert "none can be removed" in stele("import", export, "--until-seq", "1").err


def test_rules_are_not_proved_before_they_are_enforced(
    stele: Stele, ledger: str, other: ServedNode, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A compromised leader could answer an administrator's commands by an import that it can delete."""
    assert stele("retention", "set", ledger, "t", "--keep-days", "30", "--yes").code == 0
    export, policy = tmp_path / "export.ndjson", tmp_path / "policy"
    assert stele("export", ledger, "-o", export).code == 0
    lines = export.read_bytes().partition(b"\n")[2]
    assert other.ask("POST", f"/v1/ledgers/{ledger}/import", lines).status == 200
    monkeypatch.setenv("STELE_ENDPOINTS", other.url)
    assert stele("policy", "make", ledger, "-o", policy).code == 0
    assert (
        stele("checkpoint", "show", ledger, "--policy", policy, "--timeout-s", "1").code == Exit.UNAVAILABLE
    )
    assert stele("import", export).code == 0
    done = stele("checkpoint", "show", ledger, "--policy", policy, "--timeout-s", "30")
    assert done.code == 0, done.err


def test_an_unfinished_import_is_shown_wherever_rules_are(
    stele: Stele, ledger: str, other: ServedNode, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    assert stele("document", "put", ledger, "t", "a", "{}").code == 0
    hold = stele("hold", "create", ledger, "t", "--reason", "court", "-o", "json").json["id"]
    export, path = tmp_path / "export.ndjson", f"/v1/ledgers/{ledger}"
    assert stele("export", ledger, "-o", export).code == 0
    assert other.ask("POST", f"{path}/import", export.read_bytes().partition(b"\n")[2]).status == 200
    monkeypatch.setenv("STELE_ENDPOINTS", other.url)

    def check(*, importing: bool) -> None:
        assert other.ask("GET", path).json.get("importing") == (importing or None)
        assert (repr(ledger) in other.alarms().get("import-unfinished", "")) == importing
        (listed,) = [
            each for each in stele("ledger", "list").out.splitlines() if each.startswith(f"{ledger} ")
        ]
        assert listed.endswith("true") == importing
        for command in (
            ("ledger", "show", ledger),
            ("retention", "show", ledger, "t"),
            ("retention", "explain", ledger, "t", "a"),
            ("hold", "list", ledger, "t"),
            ("hold", "show", ledger, "t", hold),
            ("approval", "rules", ledger, "t"),
            ("report", "create", ledger, "--begin", "2020-01-01", "--file", tmp_path / "report"),
        ):
            done = stele(*command)
            assert (done.code, "is unfinished" in done.err) == (0, importing), (command, done.err)
        # Until the end of the import, the note would release the hold in the original.
        signed = stele(
            "hold", "sign", ledger, "t", hold, "--yes", "--key-file", tmp_path / "k", "--name", "ada"
        )
        assert (signed.out == "", "is unfinished" in signed.err) == (importing, importing)
        assert json.loads((tmp_path / "report.json").read_text())["importing"] == importing
        first_page = (tmp_path / "report.html").read_text().partition("<h2>")[0]
        assert ("is unfinished" in first_page) == importing

    check(importing=True)
    assert stele("import", export).code == 0
    check(importing=False)


@pytest.mark.extended
@pytest.mark.parametrize("keep_days", [0, 30])
def test_erasure_and_expiry_are_said_to_wait_for_an_import(
    stele: Stele, ledger: str, other: ServedNode, monkeypatch: pytest.MonkeyPatch, keep_days: int
) -> None:
    assert stele("document", "put", ledger, "t", "a", "{}").code == 0
    days = ("--keep-days", keep_days, "--erase-after-days", 30)
    assert stele("retention", "set", ledger, "t", *days, "--yes").code == 0
    body = "\n".join(blocks(stele, ledger)).encode()
    assert other.ask("POST", f"/v1/ledgers/{ledger}/import", body).status == 200
    monkeypatch.setenv("STELE_ENDPOINTS", other.url)
    explained = stele("retention", "explain", ledger, "t", "a")
    for name in ("can_be_erased", "will_be_erased"):
        assert re.search(f"{name} .* the import is finished", explained.out), explained.out
    assert repr(ledger) in other.alarms()["import-unfinished"]
    assert "import" in explained.err


def test_a_time_after_the_last_imported_block_cannot_be_read(
    stele: Stele, ledger: str, other: ServedNode
) -> None:
    for number in range(2):
        assert stele("document", "put", ledger, "t", "a", json.dumps({"n": number})).code == 0
    lines, path = blocks(stele, ledger), f"/v1/ledgers/{ledger}"
    first, second = [json.loads(each)["header"] for each in lines if '{"n":' in each]
    assert other.ask("POST", f"{path}/import", "\n".join(lines[: first["seq"] + 1]).encode()).status == 200
    read = f"{path}/tables/t/documents/a?as_of="
    assert other.ask("GET", read + first["at"]).json["data"] == {"n": 0}
    assert other.ask("GET", read + second["at"]).slug == "ledger-importing"
    query = {"statement": "SELECT * FROM history(t, ?, ?)", "parameters": [first["at"], second["at"]]}
    assert other.ask("POST", f"{path}/query", query).slug == "ledger-importing"
    assert other.ask("POST", f"{path}/import?finish=true", "\n".join(lines).encode()).status == 200
    assert other.ask("GET", read + second["at"]).json["data"] == {"n": 1}


@pytest.mark.extended
def test_an_import_says_when_its_indexes_stall(
    stele: Stele, export: Path, other: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STELE_ENDPOINTS", other.url)
    with monkeypatch.context() as stalled:
        stalled.setattr(Indexing, "_next", lambda _: None)
        stalled.setattr("stele.journal.importing._STALLED_S", 0)
        ended = stele("import", export)
        assert (ended.code, "no progress" in ended.err) == (5, True)
    assert stele("import", export).code == 0


def test_signatures_are_given_to_one_copy(
    stele: Stele, ledger: str, other: ServedNode, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    signing = ("--sign-as", "ada", "--key-file", tmp_path / "ada.pem")
    key = stele("approval", "key", *signing, "-o", "json").json["key"]
    held = stele("hold", "create", ledger, "t", "--reason", "case 17", "--release-key", key, "-o", "json")
    sign = ("hold", "sign", ledger, "t", held.json["id"], "--name", "ada", *signing[2:], "--yes", "-o")
    assert stele(*sign, tmp_path / "here.note").code == 0
    assert stele("export", ledger, "-o", tmp_path / "export.gz").code == 0
    monkeypatch.setenv("STELE_ENDPOINTS", other.url)
    assert stele("import", tmp_path / "export.gz").code == 0
    assert stele(*sign, tmp_path / "there.note").code == 0
    release = ("hold", "release", ledger, "t", held.json["id"], "--signed")
    assert "another copy" in stele(*release, tmp_path / "here.note").err
    assert stele(*release, tmp_path / "there.note").code == 0
    assert stele("document", "put", ledger, "t", "a", "{}", *signing).code == 0
    lines = tmp_path / "lines.ndjson"
    lines.write_text('{"key":"b","data":{}}')
    assert stele("bulk", ledger, "t", lines, *signing).code == 0
    assert stele("query", ledger, "UPDATE t SET n = 1", *signing).code == 0
    assert stele("verify", ledger).code == 0


def test_a_ledger_as_it_was(
    stele: Stele, ledger: str, export: Path, other: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    exported = blocks(stele, ledger)
    at = json.loads(exported[2])["header"]["at"]
    monkeypatch.setenv("STELE_ENDPOINTS", other.url)
    assert stele("import", export, "--until-seq", 9_999).code == 1
    for outside in ("2020-01-01T00:00:00Z", "2999-01-01T00:00:00Z"):
        assert stele("import", export, "--until-time", outside).code == 1
    assert stele("import", export, "--until-time", at).code == 0
    assert shown(other, ledger, "a") == {"n": 0}
    back = stele("import", export, "--until-seq", "1")
    assert back.code == 4
    assert "none can be removed" in back.err
    assert stele("document", "put", ledger, "t", "a", "{}").code == 0
    refused = stele("import", export)
    assert refused.code == 4
    assert "has another block" in refused.err


def test_a_time_after_a_correction_includes_the_blocks_of_the_wrong_clock(
    stele: Stele, other: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ServedNode(tmp_path).start()
    name, export = node.ledger("corrected"), tmp_path / "export.ndjson"
    document = f"/v1/ledgers/{name}/tables/cars/documents/a"
    try:
        with monkeypatch.context() as patch:
            patch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 + 100 * DAY_US)
            assert node.ask("PUT", document, {"n": 0}).status == 201
        assert stele("ledger", "correct-time", name, "--reason", "ahead", "--endpoints", node.url).code == 0
        at = node.ask("PUT", document, {"n": 1}).json["at"]
        assert node.ask("PUT", document, {"n": 2}).status == 200
        assert stele("export", name, "-o", export, "--endpoints", node.url).code == 0
    finally:
        node.stop()
    assert stele("import", export, "--until-time", at, "--endpoints", other.url).code == 0
    assert other.ask("GET", document).json["data"] == {"n": 1}


def test_an_unfinished_import_can_be_given_up_despite_its_rules(
    stele: Stele, ledger: str, other: ServedNode
) -> None:
    assert stele("retention", "set", ledger, "t", "--keep-days", "30", "--yes").code == 0
    assert stele("hold", "create", ledger, "t", "--reason", "case 17").code == 0
    path = f"/v1/ledgers/{ledger}"
    assert other.ask("POST", f"{path}/import", "\n".join(blocks(stele, ledger)).encode()).status == 200
    assert other.ask("PUT", path, {"deletion_protection": False}).status == 200
    assert other.ask("DELETE", path).status == 204


@pytest.mark.parametrize("name", ["export.ndjson", "export.ndjson.gz"])
def test_an_export_during_an_erasure_can_be_imported(
    stele: Stele, ledger: str, other: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    for key in "ab":
        assert stele("document", "put", ledger, "t", key, '{"n":1e21,"é":"\\u2028"}').code == 0
    policy, file, export = tmp_path / "policy", tmp_path / name, BlockingLedger.export
    assert stele("policy", "make", ledger, "-o", policy).code == 0

    def overtaken(journal: BlockingLedger, start: int, *end: Any, **options: Any) -> Iterator[bytes]:
        if start:
            return export(journal, start, *end, **options)
        head = next(export(journal, start, *end, **options))
        journal.erase("t", "a", "all", reason="meanwhile")
        return iter([head, *list(export(journal, 0, json.loads(head)["to"]))[1:]])

    def replace_as_on_windows(*paths, replace=os.replace):
        assert not is_open(*paths)
        replace(*paths)

    with monkeypatch.context() as patch:
        patch.setattr(os, "replace", replace_as_on_windows)
        patch.setattr("stele.common.drafts.IS_UNIX", False)
        patch.setattr(BlockingLedger, "export", overtaken)
        exported = stele("export", ledger, "-o", file, "--policy", policy)
    assert (exported.code, "warning" in exported.err) == (0, False)
    assert stele("import", file, "--policy", policy, "--endpoints", other.url).code == 0
    documents = f"/v1/ledgers/{ledger}/tables/t/documents"
    assert (other.ask("GET", f"{documents}/a").slug, other.ask("GET", f"{documents}/b").status) == (
        "erased",
        200,
    )


@pytest.mark.parametrize("options", ["", "-o /dev/stdout", "--from 1 -o part", "-o whole"])
@pytest.mark.parametrize("is_marked", [False, True], ids=["withheld", "marked"])
def test_an_export_that_lacks_an_erasure_fails(
    stele: Stele, ledger: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: str, is_marked: bool
) -> None:
    """An erasure overtakes each request. A node marks it if an export without a seal is resumed."""
    keys, export = list("abcdefgh"), BlockingLedger.export

    def overtaken(journal: BlockingLedger, start: int, *end: Any, **options: Any) -> Iterator[bytes]:
        key = keys.pop()
        journal.put("t", key, {})
        head = next(export(journal, start, *end, **options))
        journal.erase("t", key, "all", reason="meanwhile")
        to_seq = json.loads(head)["to"]
        lines = list(export(journal, start, None if is_marked else to_seq))
        return iter([head, *lines[1 : 1 + to_seq - start]])

    monkeypatch.chdir(tmp_path)

    def replace_as_on_windows(*paths, replace=os.replace):
        assert not is_open(*paths)
        replace(*paths)

    with monkeypatch.context() as patch:
        patch.setattr(os, "replace", replace_as_on_windows)
        patch.setattr("stele.common.drafts.IS_UNIX", False)
        patch.setattr(BlockingLedger, "export", overtaken)
        exported = stele("export", ledger, *options.split())
    assert (exported.code, "repeat it" in exported.err) == (5, True)
    repeated = stele("export", ledger, *options.split())
    assert (repeated.code, "stele:" in repeated.err) == (0, False)  # The node `other` may log there, too.


def test_another_import_is_not_finished_with_a_shorter_file(
    stele: Stele,
    ledger: str,
    export: Path,
    other: ServedNode,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    lines = gzip.decompress(export.read_bytes()).splitlines()
    short = tmp_path / "short.ndjson"
    assert stele("export", ledger, "--to", 5, "-o", short).code == 0
    monkeypatch.setenv("STELE_ENDPOINTS", other.url)
    assert other.ask("POST", f"/v1/ledgers/{ledger}/import", b"\n".join(lines[1:9])).status == 200
    refused = stele("import", short)
    assert refused.code == 4
    assert (
        "has blocks up to 7 of an import that was interrupted, and this one ends with block 4" in refused.err
    )
    assert stele("document", "put", ledger, "t", "a", "{}").code == 4  # It is still being imported.
    assert stele("import", export).code == 0


@pytest.fixture
def target_policy(stele: Stele, other: ServedNode, tmp_path: Path) -> Path:
    path = tmp_path / "other.policy"
    assert stele("policy", "make", "$system", "-o", path, "--endpoints", other.url).code == 0
    return path


@pytest.fixture
def held(stele: Stele, ledger: str, tmp_path: Path) -> tuple[Path, Path]:
    """An export with a hold, and a longer one in which the hold was released and placed again."""
    honest, longer = tmp_path / "honest.ndjson", tmp_path / "longer.ndjson"
    assert stele("document", "put", ledger, "t", "a", "{}").code == 0
    hold = stele("hold", "create", ledger, "t", "--reason", "court", "-o", "json").json["id"]
    assert stele("export", ledger, "-o", honest).code == 0
    assert stele("hold", "release", ledger, "t", hold).code == 0
    assert stele("erasure", "create", ledger, "t", "a", "--all", "--reason", "none").code == 0
    assert stele("hold", "create", ledger, "t", "--reason", "court").code == 0
    assert stele("export", ledger, "-o", longer).code == 0
    return honest, longer


@pytest.mark.parametrize("end", [(), ("--until-seq", "2")])
def test_an_import_is_proved(
    stele: Stele, held: tuple[Path, Path], other: ServedNode, target_policy: Path, end: tuple[str, ...]
) -> None:
    command = "import", held[0], *end, "--endpoints", other.url
    for _ in range(2):
        done = stele(*command, "--target-policy", target_policy)
        assert done.code == 0, done.err
        assert re.search("proved.*true", done.out)
    assert "not proved" in stele(*command).err


def test_an_import_without_contents_is_not_proved(
    stele: Stele,
    ledger: str,
    other: ServedNode,
    target_policy: Path,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    """The ledger has no rules. Until an import is finished, contents may wait for their erasure."""
    export = tmp_path / "export.ndjson"
    assert stele("document", "put", ledger, "t", "a", "{}").code == 0
    assert stele("export", ledger, "-o", export).code == 0
    found = [json.loads(line) for line in export.read_bytes().splitlines()[1:]]
    (put,) = [each for block in found for each in block["revisions"] if each["leaf"]["key"] == "a"]
    del put["salt"], put["data"]
    put["erased"] = 9999
    lines = b"\n".join(map(canonicalize, found))
    assert other.ask("POST", f"/v1/ledgers/{ledger}/import", lines).status == 200
    monkeypatch.setattr(BlockingLedger, "import_blocks", lambda *_, **__: len(found))
    options = "--target-policy", target_policy, "--timeout-s", "3"
    assert stele("import", export, "--endpoints", other.url, *options).code == Exit.UNAVAILABLE


@pytest.mark.extended
def test_the_report_of_a_moved_ledger_says_what_it_lacks(
    stele: Stele, ledger: str, export: Path, other: ServedNode, tmp_path: Path
) -> None:
    assert stele("import", export, "--endpoints", other.url).code == 0
    for where, is_copy in (((), False), (("--endpoints", other.url), True)):
        options = "--begin", "2020-01-01", "--file", tmp_path / "report", *where
        done = stele("report", "create", ledger, *options)
        assert (done.code, "is a copy" in done.err) == (0, is_copy), done.err
        assert ("is a copy" in (tmp_path / "report.html").read_text()) == is_copy
        assert bool(json.loads((tmp_path / "report.json").read_text())["copy_id"]) == is_copy


def test_the_original_is_not_taken_for_its_copy(stele: Stele, export: Path) -> None:
    done = stele("import", export)
    assert (done.code, "is the original of the export" in done.err) == (4, True)


def test_a_seal_in_the_future_that_an_administrator_has_added_is_found(
    stele: Stele, other: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ServedNode(tmp_path, {"seal_interval_s": 1000}).start()
    name, export = node.ledger("sealed-ahead"), tmp_path / "export.ndjson"
    try:
        end = node.size(name)
        with monkeypatch.context() as patch:
            patch.setattr(Clocks, "entry_time_us", lambda _: time.time_ns() // 1000 + 100 * DAY_US)
            assert stele("export", name, "-o", export, "--endpoints", node.url).code == 0
    finally:
        node.stop()
    assert stele("import", export, "--endpoints", other.url).code == 0
    done = stele("import", export, "--until-seq", end - 1, "--endpoints", other.url)
    assert (done.code, "also later ones" in done.err) == (4, True)


def test_a_policy_of_another_cluster_proves_no_import(
    stele: Stele, ledger: str, held: tuple[Path, Path], other: ServedNode, tmp_path: Path
) -> None:
    policy = tmp_path / "source.policy"
    assert stele("policy", "make", ledger, "-o", policy).code == 0
    done = stele("import", held[0], "--endpoints", other.url, "--target-policy", policy, "--timeout-s", "2")
    assert done.code == 6
    assert "is of this cluster" in done.err


def test_blocks_that_an_administrator_has_added_to_an_import_are_found(
    stele: Stele, held: tuple[Path, Path], other: ServedNode, target_policy: Path
) -> None:
    honest, longer = held
    assert stele("import", longer, "--endpoints", other.url).code == 0
    for options in [(), ("--target-policy", target_policy)]:
        done = stele("import", honest, "--endpoints", other.url, *options)
        assert (done.code, "also later ones" in done.err) == (4, True), done.err


@pytest.mark.parametrize("end", [(), ("--until-seq", "2")])
@pytest.mark.parametrize("change", ["longer", "shorter"])
def test_a_file_that_changes_after_its_verification_is_not_imported(
    stele: Stele,
    ledger: str,
    held: tuple[Path, Path],
    other: ServedNode,
    monkeypatch: pytest.MonkeyPatch,
    change: str,
    end: tuple[str, ...],
) -> None:
    file, replacement = held if change == "longer" else held[::-1]
    verify = verification.verify_export_file

    def replacing(*arguments: Any, **options: Any) -> Any:
        report = verify(*arguments, **options)
        file.write_bytes(replacement.read_bytes())
        return report

    monkeypatch.setattr(imports, "verify_export_file", replacing)
    done = stele("import", file, *end, "--endpoints", other.url)
    assert (done.code, "has changed since" in done.err) == (Exit.ERROR, True), done.err
    assert other.ask("GET", f"/v1/ledgers/{ledger}").status == 404


def test_an_added_seal_with_information_is_found(
    stele: Stele,
    held: tuple[Path, Path],
    other: ServedNode,
    target_policy: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """GetBlock would serve it as a block of QLDB."""
    read = BlockingLedger.blocks

    def with_a_seal(self: BlockingLedger, from_seq: int, *, limit: int | None) -> Iterator[dict[str, Any]]:
        *_, last = read(self, from_seq, limit=limit)
        header = last["header"] | {"kind": "seal", "seq": last["header"]["seq"] + 1}
        yield {"header": header, "info": {"by": "stele", "qldb": "{blockHash:{{}}}"}, "revisions": []}

    monkeypatch.setattr(BlockingLedger, "blocks", with_a_seal)
    done = stele("import", held[0], "--endpoints", other.url, "--target-policy", target_policy)
    assert (done.code, "also later ones" in done.err) == (4, True), done.err


@pytest.mark.parametrize("fault", ["substituted", "extended", "unfinished", "dropped"])
def test_a_node_that_lies_about_an_import_is_found(
    stele: Stele,
    ledger: str,
    held: tuple[Path, Path],
    other: ServedNode,
    target_policy: Path,
    monkeypatch: pytest.MonkeyPatch,
    fault: str,
) -> None:
    honest, longer = [each.read_bytes().splitlines()[1:] for each in held]
    path = f"/v1/ledgers/{ledger}"
    if fault == "substituted":
        assert other.ask("POST", f"{path}/import?finish=true", honest[0]).status == 200
        for number in range(len(honest)):
            assert stele("table", "create", ledger, f"t{number}", "--endpoints", other.url).code == 0
    elif fault == "extended":
        assert other.ask("POST", f"{path}/import?finish=true", b"\n".join(longer)).status == 200
    elif fault == "unfinished":
        assert other.ask("POST", f"{path}/import", b"\n".join(honest)).status == 200
    monkeypatch.setattr(BlockingLedger, "import_blocks", lambda *_, **__: len(honest))
    options = "--target-policy", target_policy, "--timeout-s", "3"
    done = stele("import", held[0], "--endpoints", other.url, *options)
    expected = {"extended": 4, "unfinished": Exit.UNAVAILABLE}.get(fault, 6)
    assert (done.code, "the original ledger" in done.err) == (expected, True), done.err


def test_another_ledger_with_the_same_name_and_more_blocks(
    stele: Stele, ledger: str, export: Path, other: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STELE_ENDPOINTS", other.url)
    assert stele("ledger", "create", ledger).code == 0
    assert stele("table", "create", ledger, "t").code == 0
    for number in range(len(gzip.decompress(export.read_bytes()).splitlines())):
        other.ask("PUT", f"/v1/ledgers/{ledger}/tables/t/documents/{number}", b"{}")
    refused = stele("import", export)
    assert refused.code == 4
    assert "has another block" in refused.err


def test_contents_that_were_erased_need_the_erasure(
    stele: Stele, ledger: str, export: Path, other: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    exported = blocks(stele, ledger)
    erasure = next(json.loads(each)["header"]["seq"] for each in exported if '"kind":"erasure"' in each)
    monkeypatch.setenv("STELE_ENDPOINTS", other.url)
    first = "\n".join(exported[:5]).encode()
    unfinished = other.ask("POST", f"/v1/ledgers/{ledger}/import?finish=true", first)
    assert f"block {erasure} has erased contents of earlier ones" in unfinished.json["detail"]
    assert stele("document", "put", ledger, "t", "a", "{}").code == 4  # The ledger is being imported.
    assert stele("import", export, "--until-seq", erasure).code == 0
    assert stele("document", "put", ledger, "t", "a", "{}").code == 0


def test_an_altered_block_is_refused_by_the_command_and_by_the_cluster(
    stele: Stele,
    ledger: str,
    export: Path,
    other: ServedNode,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    lines = gzip.decompress(export.read_bytes()).splitlines()
    monkeypatch.setenv("STELE_ENDPOINTS", other.url)
    for number, line in enumerate(lines[1:], start=1):
        for old, new in ((b'"n":', b'"m":'), (b'"by":"', b'"by":"x')):
            if old not in line:
                continue
            altered = line.replace(old, new, 1)
            path = tmp_path / "altered.ndjson"
            path.write_bytes(b"\n".join([*lines[:number], altered, *lines[number + 1 :]]))
            assert stele("import", path).code == 6
            body = b"\n".join([*lines[1:number], altered])
            assert other.ask("POST", f"/v1/ledgers/{ledger}/import", body).slug == "import-refused"
    assert other.fatal == []


def test_the_cluster_refuses_a_block_that_no_verifier_would_accept(other: ServedNode) -> None:
    journal = Journal()
    table = journal.create_table("cars")
    entry = {
        "name": "cars",
        "indexes": [],
        "state": "active",
        "created_seq": 1,
        "retention": {"keep_days": 9},
    }
    journal.append([Write("$tables@0", "cars", entry)])
    journal.append([Write(table, "ada", {"n": 1})])
    journal.erase(table, "ada", 0)
    refused = other.ask("POST", f"/v1/ledgers/{journal.name}/import", b"\n".join(journal.export()[1:]))
    assert (refused.slug, "kept for 9 days" in refused.json["detail"]) == ("import-refused", True)


def test_a_seal_over_another_state_leaves_nothing(ledger: str, export: Path, other: ServedNode) -> None:
    lines = gzip.decompress(export.read_bytes()).splitlines()
    seal = next(number for number, line in enumerate(lines) if b'"kind":"seal"' in line)
    forged = re.sub(rb'"state_root":"[0-9a-f]{8}', b'"state_root":"00000000', lines[seal])
    refused = other.ask("POST", f"/v1/ledgers/{ledger}/import", b"\n".join([*lines[1:seal], forged]))
    assert "does not match the blocks before it" in refused.json["detail"]
    assert other.ask("GET", f"/v1/ledgers/{ledger}").status == 404
    assert other.fatal == []


@pytest.mark.extended
def test_an_import_holds_up_other_writes_for_a_moment_at_a_time(
    ledger: str, export: Path, other: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every node applies a whole command at once."""
    sizes: list[list[int]] = []

    def counted(*args: Any) -> Outcome:
        sizes.append([1 + len(block.revisions) for block in args[2].blocks])
        return import_blocks(*args)

    monkeypatch.setattr("storage.apply.machine.import_blocks", counted)
    monkeypatch.setattr("node.api.v1.imports.STEP_ROWS_MAX", 4)
    body = b"\n".join(gzip.decompress(export.read_bytes()).splitlines()[1:])
    assert other.ask("POST", f"/v1/ledgers/{ledger}/import", body).status == 200
    assert any(len(each) > 1 for each in sizes)
    assert all(len(each) == 1 or sum(each) <= 4 for each in sizes)


def test_no_import_obtains_checkpoints_of_another_ledger(other: ServedNode) -> None:
    victim = f"/v1/ledgers/{other.ledger('victim')}"
    name = victim.rpartition("/")[2]
    genesis = other.ask("GET", f"{victim}/export").body.splitlines()[1].replace(name.encode(), b"sandbox")
    assert other.ask("GET", f"{victim}/checkpoint").status == 200
    assert other.ask("POST", "/v1/ledgers/sandbox/import?finish=true", genesis).slug == "import-refused"
    assert other.ask("PUT", victim, {"deletion_protection": False}).status == 200
    assert other.ask("DELETE", victim).status == 204
    assert other.ask("POST", "/v1/ledgers/sandbox/import?finish=true", genesis).slug == "import-refused"


def test_a_node_with_an_unfinished_import_can_be_recovered(
    stele: Stele, ledger: str, export: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ServedNode(tmp_path, {"cluster": "unfinished"}).start()
    first = "\n".join(blocks(stele, ledger)[:5]).encode()
    assert node.ask("POST", f"/v1/ledgers/{ledger}/import", first).status == 200
    node.stop()
    assert fsck.check(node.config.data_dir).findings == []
    recover(node.config, "a drill", lambda: None)
    node = ServedNode(tmp_path, {"cluster": "unfinished"}).start()
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    assert stele("import", export).code == 0
    node.stop()
