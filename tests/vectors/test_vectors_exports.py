"""`stele verify` and the example agree on the vectors of exports, on old exports and on altered ones."""

import re
import runpy
from pathlib import Path

import pytest

from stele.common.errors import InputError
from stele.journal.verifying import VerifiedExport
from stele.rules.errors import RuleBroken
from stele.verify.errors import Malformed, VerificationError
from stele.verify.export import verify_export
from stele.verify.limits import EXPORT_LINE_SIZE_BYTES_MAX, EXPORT_START_SIZE_BYTES_MAX
from stele.verify.policy import TrustPolicy
from tests.commands import stele
from tests.releases import RELEASES, unpack
from tests.vectors.exports import FOLDER, index, make
from tests.vectors.exports.alterations import altered

ROOT = Path(__file__).parents[2]
VALID = "valid"

REASONS = {
    "file-form": "is empty|Compressed file ended",
    "head-form": "first line: (the member|Object missing)",
    "head-range": "from <= to <= size",
    "export-whole": "only a whole export",
    "checkpoint-present": "no checkpoint",
    "checkpoint-form": "a note ends in",
    "checkpoint-signature": "does not match the text|no trusted key signed|one created again",
    "checkpoint-quorum": "cosignatures of the checkpoint",
    "checkpoint-size": "size of the checkpoint",
    "checkpoint-origin": "ledger name in the checkpoint",
    "block-extra": "continues after its last block",
    "block-form": r"block \d: (member .* repeated|Expected `|JSON is malformed|Object contains unknown)",
    "block-seq": ": seq:",
    "block-ledger": ": ledger:",
    "block-link": ": prev:",
    "block-tx": ": tx:",
    "block-time": ": at:",
    "genesis": "block 0: name:|another than genesis|genesis block only",
    "seal-form": "without state_root|corrections( without| belong|: expected 'a time)|count: expected 0",
    "seal-corrections": ": corrections: (?!expected 'a time)",
    "state-root": ": state root:",
    "info-hash": "; info:",
    "erasure-form": "without versions|ranges of versions|revisions of an erasure|an erasure belongs",
    "erasure-match": "expected 'erasure'|what it erased",
    "erasure-signature": "the erasure of .*: the signature|of an erasure alone",
    "erasure-target": "erases .* by no block",
    "correction": ": previous_at:|revisions of a correction|a correction (belongs|without)",
    "revision-count": ": revision_count: expected [1-9]",
    "revision-root": ": revision_root:",
    "revision-form": ": revision 0: ",
    "commitment": "commitment to the data",
    "revision-prev": "prev_seq of version",
    "catalogue-alone": "only revision of its block",
    "revision-signature": "signed twice|not of this write|not verified its user",
    "catalogue-entry": "entry has the name|catalogue is withheld|no earlier revision has|: entry in the",
    "catalogue-order": r"exists already, and cannot|the id in its next entry|@\d+ was created by no block",
    "revision-table": ": table '.*' was created by no block|dropped or was never created",
    "revision-version": ": (version|prev_seq) of '",
    "block-missing": "blocks of the export",
    "erasure-missing": "lacks erasures",
    "journal-root": "root of the journal",
    "rule-table-change": r"makes one change|entry of table .* at `\$\.(?!name|state|created_seq)",
    "rule-declaration": "is declared INT",
    "rule-reference": "references no document",
    "rule-write-once": "is write-once",
    "rule-approval": "needs the signatures",
    "rule-retention": "must be kept",
    "rule-hold": "is on hold",
    "rule-lifetime": "erases too early",
    "rule-index-root": r"of index '|belongs to no index|not a roots table|block \d+: root '",
}
"""Stele's errors do not name the checks, so these patterns tell which check has failed."""


@pytest.fixture
def example(monkeypatch):
    """A function that gives the example's verdict: VALID, or the name of the failed check."""
    monkeypatch.syspath_prepend(ROOT / "examples")
    verify_export = runpy.run_path(str(ROOT / "examples" / "verify_export.py"))["verify_export"]

    def verdict(path, policy):
        try:
            verify_export(path.read_bytes(), policy)
        except Exception as error:
            if not hasattr(error, "check"):
                error.add_note(f"the export is {path}")
                raise
            return error.check
        return VALID

    return verdict


def checks_in(message):
    return [check for check, pattern in REASONS.items() if re.search(pattern, message)]


def verdict_of_stele(path, policy):
    """The verdict of the function behind `stele verify --file`: VALID, "rule" or "integrity"."""
    try:
        VerifiedExport(path, policy and TrustPolicy.parse(policy))
    except (InputError, VerificationError) as error:
        rules = [check.startswith("rule-") for check in checks_in(str(error))]
        is_rule = all(rules) if rules else isinstance(error.__context__, RuleBroken)
        return "rule" if is_rule else "integrity"
    return VALID


def test_the_files_are_those_that_the_script_writes():
    assert {each.relative_to(FOLDER).as_posix(): each.read_bytes() for each in make.written()} == make.files()


def test_each_check_of_the_specification_has_a_vector():
    page = (ROOT / "docs" / "reference" / "export-format.md").read_text()
    checks = page.partition("\n## Checks of integrity")[2].partition("\n## Details")[0]
    named = re.findall(r"^\| `([a-z-]+)` \|", checks, re.MULTILINE)
    assert {each["breaks"] for each in index() if "breaks" in each} == {*named} == {*REASONS}


WITHOUT_CONTENTS = ("valid/withheld.ndjson", "valid/partial-start.ndjson")


def test_stele_verify():
    for entry in index():
        policy = ["--policy", FOLDER / entry["policy"]] if entry["policy"] else []
        done = stele("verify", "--file", FOLDER / entry["file"], *policy)
        if entry["verdict"] == "invalid":
            code = 1 if entry["breaks"] in ("file-form", "export-whole", "checkpoint-present") else 6
            assert (done.code, checks_in(done.err)) == (code, [entry["breaks"]]), (entry, done.err)
        elif entry["verdict"] == "newer":
            assert (done.code, "upgrade the client" in done.err) == (1, True), entry
        elif entry["file"] in WITHOUT_CONTENTS:
            accepted = stele("verify", "--file", FOLDER / entry["file"], *policy, "--without-contents")
            assert (done.code, accepted.code) == (1, 0), (entry, accepted.err)
        else:
            assert done.code == 0, (entry, done.err)


def test_the_example(example):
    found, expected = {}, {}
    for entry in index():
        name, policy = entry["file"], entry["policy"] and (FOLDER / entry["policy"]).read_text()
        check = entry.get("breaks") or {"valid": VALID, "newer": "block-form"}[entry["verdict"]]
        expected[name] = VALID if check.startswith("rule-") else check
        found[name] = example(FOLDER / name, policy)
    assert found == expected


@pytest.mark.parametrize(
    ("number", "limit_bytes", "check"),
    [(0, EXPORT_START_SIZE_BYTES_MAX, "head-form"), (2, EXPORT_LINE_SIZE_BYTES_MAX, "block-form")],
)
def test_both_refuse_a_line_that_is_too_long(number, limit_bytes, check, example, tmp_path):
    """These files are too large to be vectors."""
    lines = bytes(make.plain()).splitlines()
    lines[number] = lines[number].ljust(limit_bytes)
    verify_export(lines, None)
    lines[number] += b" "
    with pytest.raises(Malformed, match=": bytes: "):
        verify_export(lines, None)
    (tmp_path / "long").write_bytes(b"\n".join(lines))
    assert example(tmp_path / "long", None) == check


@pytest.mark.parametrize("release", RELEASES)
def test_both_accept_the_export_of_a_release(release, example, tmp_path):
    old = unpack(release, tmp_path)
    path, policy = old / "export.ndjson", old / "policy"
    assert stele("verify", "--file", path, "--policy", policy).code == 0
    assert example(path, policy.read_text()) == VALID


def test_both_agree_on_the_integrity_of_altered_exports(example, tmp_path):
    disagreements, reached = [], set()
    for seed in range(1000):
        data, name = altered(seed)
        path, policy = tmp_path / f"{seed}-{name or 'no-policy'}.ndjson", make.POLICIES.get(name)
        path.write_bytes(data)
        first, second = verdict_of_stele(path, policy), example(path, policy)
        reached.add(second)
        if (first, second) == ("integrity", VALID) or first == VALID != second:
            disagreements.append(f"{path}: Stele: {first}; the example: {second}")
        else:
            path.unlink()
    if disagreements:
        pytest.fail("\n".join(disagreements), pytrace=False)
    assert reached >= {"state-root", "erasure-match", "revision-signature", "revision-version", "correction"}
