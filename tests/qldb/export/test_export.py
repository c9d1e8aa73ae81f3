"""Checking whole exports: what holds, and that each thing that does not is named."""

from __future__ import annotations

import json
import random
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from stele.format.canonical import canonicalize
from stele.qldb.document import from_json
from stele.qldb.errors import QldbFormatError
from stele.qldb.export import checking
from stele.qldb.export.block import (
    CUT,
    DELETION,
    HASH_ONLY,
    OMITTED,
    OUTDATED,
    REDACTED,
    TIME,
    TRANSACTION,
    UNREDACTED,
)
from stele.qldb.export.digests import KeptDigest, read_digests
from stele.qldb.export.errors import ExportUnreadable
from stele.qldb.export.journal import GAP, Journal, JournalReport
from stele.qldb.export.journal_reader import read_journal
from stele.qldb.export.listing import list_export
from stele.qldb.export.location import ExportPlace
from stele.qldb.export.reading import Wanted, check_piece, read_values
from stele.qldb.export.splitting import cut
from stele.qldb.ion import read_text, write_text
from stele.qldb.ion_hash import ion_hash
from stele.qldb.tree import root
from stele.verify.errors import VerificationError
from tests.qldb.export import synthetic
from tests.qldb.export.synthetic import Block, Format, made_id, write_export

CAR, BIKE = made_id("car"), made_id("bike")


@pytest.fixture
def journal() -> synthetic.Journal:
    return synthetic.Journal()


@pytest.fixture
def blocks(journal: synthetic.Journal) -> list[Block]:
    """With every kind of revision, and blocks without any."""
    return [
        journal.create_table("Vehicle"),
        journal.put("Vehicle", CAR, {"VIN": "1N4AL11D75C109151", "text": "} // {{ \" ''' {"}),
        journal.commit(["SELECT * FROM Vehicle"]),
        journal.commit(
            ["UPDATE a", "INSERT b"],
            [("Vehicle", CAR, {"data": {"a": 1}}), ("Bike", BIKE, {"data": {"b": 1}})],
        ),
        journal.delete("Vehicle", CAR),
        journal.commit(["UPDATE b"], [("Bike", BIKE, {"dataHash": ion_hash({"secret": 1})})]),
        journal.put("Bike", BIKE, {"b": 3}),
    ]


def check(
    folder: Path, digests: list[KeptDigest] | None = None, wanted: Wanted | None = None
) -> JournalReport:
    place = ExportPlace(str(folder))
    listing = list_export(place)
    wanted = wanted or Wanted()
    journal = Journal(listing.strand, listing.files[0].first, digests or [], partial=wanted.partial)
    for _ in read_journal(place, listing, journal, wanted):
        pass
    return journal.report()


def test_a_frozen_program_checks_a_large_export_itself(
    journal: synthetic.Journal, blocks: list[Block], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checking, "_ALONE_SIZE_BYTES", 0)
    monkeypatch.setattr("sys.frozen", True, raising=False)
    write_export(tmp_path / "export", journal, blocks)
    assert check(tmp_path / "export", []).blocks == 7


@pytest.mark.parametrize("output_format", ["ION_TEXT", "ION_BINARY"])
def test_an_export_holds_and_reaches_the_digests_that_were_kept(
    journal: synthetic.Journal,
    blocks: list[Block],
    output_format: Format,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(checking, "_ALONE_SIZE_BYTES", 0)  # As for a large export.
    write_export(tmp_path / "export", journal, blocks, output_format=output_format)
    kept = tmp_path / "digests"
    kept.mkdir()
    (kept / "answer.json").write_text(journal.digest(3))
    (kept / "registry-digest.ion.txt").write_text(journal.saved_digest(5))
    report = check(tmp_path / "export", read_digests([str(kept)]))
    assert (report.first, report.blocks, report.revisions) == (0, 7, 6)
    assert (report.digests, report.anchored_to) == (2, 5)
    (kept / ".DS_Store").write_bytes(b"hidden")
    stored = read_digests([kept.as_uri()])
    assert [(each.tip, each.file) for each in stored] == [
        (3, f"{kept.as_uri()}/answer.json"),
        (5, f"{kept.as_uri()}/registry-digest.ion.txt"),
    ]
    assert read_digests([stored[0].file]) == stored[:1]
    assert [(each.what, each.count, each.blocks, each.documents) for each in report.unverified] == [
        (TRANSACTION, 2, [0, 2], []),
        (HASH_ONLY, 1, [5], [BIKE]),
    ]


@pytest.mark.system
@pytest.mark.parametrize("output_format", ["ION_TEXT", "ION_BINARY"])
def test_a_changed_byte_is_named(
    journal: synthetic.Journal, blocks: list[Block], output_format: Format, tmp_path: Path
) -> None:
    """Unless Ion reads the same value, or it is one of the two members that no hash covers."""
    paths = write_export(tmp_path, journal, blocks, output_format=output_format)
    kept = [KeptDigest(journal.strand, 6, root(journal.hashes), "kept")]
    whole = check(tmp_path, kept)
    chosen = random.Random(21)
    for _ in range(400):
        path = chosen.choice(paths)
        data = path.read_bytes()
        place = chosen.randrange(len(data))
        changed = bytearray(data)
        changed[place] ^= 1 << chosen.randrange(8)
        path.write_bytes(changed)
        try:
            found: JournalReport | str = check(tmp_path, kept)
        except VerificationError as error:
            found = str(error)
        if isinstance(found, str):
            assert re.match(rf"{path.name}: (block \d|last block)", found)
        else:
            assert found != whole or _uncovered(changed) == _uncovered(data)
        path.write_bytes(data)


def _uncovered(data: bytes | bytearray) -> list[Block]:
    """The blocks without what no hash covers."""
    found = [value for piece in cut([bytes(data)]) for value in read_values(piece.data)]
    return [
        {name: member for name, member in value.items() if name not in ("blockTimestamp", "transactionId")}
        for value in found
    ]


def test_a_rewritten_journal_is_found_by_a_kept_digest(journal: synthetic.Journal, tmp_path: Path) -> None:
    """Every hash in it holds, and only somebody who kept a digest can tell."""
    journal.put("T", CAR, {"cents": 100})
    kept = tmp_path / "digest.json"
    kept.write_text(journal.digest(0))
    other = synthetic.Journal()
    write_export(tmp_path / "export", other, [other.put("T", CAR, {"cents": 999})])
    assert check(tmp_path / "export").anchored_to is None
    with pytest.raises(VerificationError, match=r"block 0: the digest kept in .*digest.json: expected"):
        check(tmp_path / "export", read_digests([str(kept)]))


@pytest.mark.parametrize(
    ("member", "left"),
    [("revisions", None), ("revisions", []), ("revisions", "hashes")],
)
def test_parts_that_a_block_lacks_are_noticed(
    journal: synthetic.Journal, blocks: list[Block], member: str, left: object, tmp_path: Path
) -> None:
    """Every hash that is left is right."""
    changed = blocks[3]
    if left == "hashes":
        changed["revisions"][1] = {"hash": changed["revisions"][1]["hash"]}
    elif left is None:
        del changed[member]
    else:
        changed[member] = left
    write_export(tmp_path, journal, blocks)
    with pytest.raises(
        VerificationError,
        match=r"block 3: a revision .* is missing; to import the block without it, add --partial",
    ):
        check(tmp_path)


def test_revisions_in_another_order_are_noticed(journal: synthetic.Journal, tmp_path: Path) -> None:
    """QLDB's hash of two revisions is the same in either order."""
    block = journal.commit(["UPDATE a"], [("T", CAR, {"data": {"n": n}}) for n in range(2)])
    block["revisions"].reverse()
    write_export(tmp_path, journal, [block])
    with pytest.raises(VerificationError, match=f"earlier versions are missing: version 1 of {CAR}"):
        check(tmp_path)
    with pytest.raises(VerificationError, match=f"version 0 of {CAR} follows version 1"):
        check(tmp_path, wanted=Wanted(partial=True))


def test_a_first_version_that_was_reduced_to_its_hash_is_noticed(
    journal: synthetic.Journal, tmp_path: Path
) -> None:
    block = journal.commit(["INSERT a", "UPDATE a"], [("T", CAR, {"data": {"n": n}}) for n in range(2)])
    block["revisions"][0] = {"hash": block["revisions"][0]["hash"]}
    write_export(tmp_path, journal, [block])
    with pytest.raises(VerificationError, match=f"block 0: .* are missing: version 1 of {CAR}; .* --partial"):
        check(tmp_path)
    gaps = [each for each in check(tmp_path, wanted=Wanted(partial=True)).unverified if each.what == GAP]
    assert [(each.blocks, each.documents) for each in gaps] == [([0], [CAR])]


@pytest.mark.parametrize("output_format", ["ION_TEXT", "ION_BINARY", "JSON"])
def test_content_that_was_cut_out_is_no_deletion(
    journal: synthetic.Journal, output_format: Format, tmp_path: Path
) -> None:
    blocks = [
        journal.put("T", CAR, {"n": 1}),
        journal.commit(["DELETE FROM T"], [("T", CAR, {"data": {"n": 2}}), ("T", CAR, {})]),
    ]
    wanted = Wanted(json=output_format == "JSON")
    write_export(tmp_path, journal, blocks, output_format=output_format)
    assert check(tmp_path, wanted=wanted).unverified == []
    # The transaction has deleted the document, so this revision may be the deletion.
    del blocks[1]["revisions"][0]["data"]
    write_export(tmp_path, journal, blocks, output_format=output_format)
    with pytest.raises(VerificationError, match=f"block 1: .*{CAR} has version 2 after its deletion"):
        check(tmp_path, wanted=wanted)
    del blocks[0]["revisions"][0]["data"]
    write_export(tmp_path, journal, blocks, output_format=output_format)
    with pytest.raises(VerificationError, match=rf"block 0: the content of a revision is missing.*{CAR}"):
        check(tmp_path, wanted=wanted)
    report = check(tmp_path, wanted=Wanted(json=True, partial=True))
    assert {(each.what, *each.documents) for each in report.unverified} == {
        (CUT, CAR, CAR),
        (DELETION, CAR),
        (TIME, CAR),
    }


@pytest.mark.parametrize(
    ("late_ms", "others", "wrong"),
    [
        (0, False, None),
        (42_000, False, "block 1: the txTime of .* does not fit the startTime"),
        (-11_000, False, "block 1: the txTime of .* does not fit the startTime"),
        (20_000, False, "block 2: an earlier block has a later txTime"),
        (0, True, None),
        (1, True, None),
        (11_000, True, "block 1: the txTime of .* does not fit the block's other revisions"),
    ],
)
def test_the_time_of_a_deletion_that_no_hash_confirms(
    journal: synthetic.Journal, late_ms: int, others: bool, wrong: str | None, tmp_path: Path
) -> None:
    """How QLDB hashed deletions is not public: here, in a way that the importer does not know."""
    writes: list[tuple[str, str, dict[str, Any]]] = [("T", CAR, {"dataHash": b"?" * 32})]
    if others:
        writes.append(("T", BIKE, {"data": {"n": 1}}))
    blocks = [
        journal.put("T", CAR, {"n": 1}),
        journal.commit(["DELETE FROM T"], writes),
        journal.put("T", made_id("other"), {"n": 2}),
    ]
    deletion = blocks[1]["revisions"][0]
    del deletion["dataHash"]
    deletion["metadata"]["txTime"] = synthetic.time_of(60 + late_ms)
    write_export(tmp_path, journal, blocks)
    if wrong is None:
        found = {each.what: (each.count, each.blocks, each.documents) for each in check(tmp_path).unverified}
        assert found == {DELETION: (1, [1], [CAR])} | (
            {} if others and not late_ms else {TIME: (1, [1], [CAR])}
        )
    else:
        with pytest.raises(VerificationError, match=wrong):
            check(tmp_path)


def test_a_revision_with_an_empty_hash_is_not_taken_for_a_deletion(
    journal: synthetic.Journal, tmp_path: Path
) -> None:
    """It would not change the root of the revisions' hashes."""
    block = journal.put("T", CAR, {"n": 1}, "DELETE FROM T")
    added = {**block["revisions"][0], "hash": b""}
    added["metadata"] = {**added["metadata"], "version": 1}
    del added["data"]
    block["revisions"].append(added)
    write_export(tmp_path, journal, [block])
    with pytest.raises(VerificationError, match=r"revisions\[1\].hash is not a hash of 32 bytes"):
        check(tmp_path)


@pytest.mark.parametrize("output_format", ["ION_TEXT", "ION_BINARY", "JSON"])
def test_redacted_content_does_not_return_from_an_earlier_export(
    journal: synthetic.Journal, output_format: Format, tmp_path: Path
) -> None:
    blocks = [journal.put("T", CAR, {"secret": n, "at": synthetic.time_of(0)}) for n in range(3)]
    redaction = journal.redact(blocks[0])
    later = synthetic.redacted(blocks[0])
    wanted = Wanted(json=output_format == "JSON", lines=True)

    def export(folder: str, found: list[Block], blocks_per_file: int = 4) -> None:
        write_export(
            tmp_path / folder, journal, found, blocks_per_file=blocks_per_file, output_format=output_format
        )

    def unverified(folder: str) -> dict[str, list[str]]:
        place = ExportPlace(str(tmp_path / folder))
        listing = list_export(place)
        read = Journal(listing.strand, 0, [])
        lines = b"".join(line for lines in read_journal(place, listing, read, wanted) for line in lines)
        assert b'"secret":1' in lines
        assert b'"secret":0' not in lines
        return {each.what: each.documents for each in read.report().unverified if each.documents}

    # The redaction is in a block of a later export.
    export("joined/first", blocks)
    export("joined/second", [redaction])
    assert unverified("joined")[OUTDATED] == [CAR]
    # It is not exported, but a copy of the block lacks the content. That copy is not imported.
    export("copied/first", blocks)
    export("copied/second", [later, blocks[1]], blocks_per_file=2)
    assert list_export(ExportPlace(str(tmp_path / "copied"))).copies[0].last == 1
    assert unverified("copied")[OMITTED] == [CAR]
    # The whole journal, exported after the redaction, and before only the copy.
    export("whole", [later, *blocks[1:], redaction])
    assert unverified("whole")[REDACTED] == [CAR]
    export("part", [later, *blocks[1:]])
    assert unverified("part")[HASH_ONLY] == [CAR]


def test_the_original_of_a_redacted_block_has_no_documents(
    journal: synthetic.Journal, tmp_path: Path
) -> None:
    """Also if a tool has changed the order of members, by which documents are found in the text."""
    writes = [("T", each, {"data": {"secret": each}}) for each in (CAR, BIKE)]
    block = journal.commit(["INSERT"], writes)
    redaction = journal.redact(block)
    second = block["revisions"][1]
    block["revisions"][1] = {"data": second["data"], **second}
    write_export(tmp_path, journal, [block, redaction])
    place = ExportPlace(str(tmp_path))
    read = read_journal(place, list_export(place), Journal(journal.strand, 0, []), Wanted(lines=True))
    original = json.loads(next(read)[0])["block"]
    assert "secret" not in original
    assert original.count("dataHash") == 1


def test_a_redaction_that_was_cut_out_is_noticed(journal: synthetic.Journal, tmp_path: Path) -> None:
    blocks = [journal.put("T", CAR, {"n": n}) for n in range(2)]
    blocks.append(journal.redact(blocks[0]))
    del blocks[2]["redactionInfo"]
    write_export(tmp_path, journal, blocks)
    with pytest.raises(VerificationError, match=f"block 2: {UNREDACTED}"):
        check(tmp_path)


def test_a_damaged_copy_with_redactions_is_named(journal: synthetic.Journal, tmp_path: Path) -> None:
    blocks = [journal.put("T", CAR, {"n": n}) for n in range(3)]
    write_export(tmp_path / "first", journal, blocks)
    (copy,) = write_export(tmp_path / "second", journal, [synthetic.redacted(blocks[0]), blocks[1]])
    copy.write_bytes(copy.read_bytes()[:-9])
    with pytest.raises(ExportUnreadable, match=rf"second/{copy.name}: byte .*copy it again, or remove it"):
        check(tmp_path)


def test_an_empty_file_is_noticed(journal: synthetic.Journal, blocks: list[Block], tmp_path: Path) -> None:
    write_export(tmp_path, journal, blocks)[-1].write_bytes(b"")
    with pytest.raises(VerificationError, match=r"4-6.ion: block 4: the file is empty"):
        check(tmp_path)


def test_several_exports_are_joined(journal: synthetic.Journal, blocks: list[Block], tmp_path: Path) -> None:
    write_export(tmp_path / "first", journal, blocks[:3], blocks_per_file=2)
    write_export(tmp_path / "second", journal, blocks[1:], blocks_per_file=5, output_format="ION_BINARY")
    assert check(tmp_path).blocks == 7


def test_the_same_blocks_in_several_formats_are_joined(
    journal: synthetic.Journal, blocks: list[Block], tmp_path: Path
) -> None:
    formats: list[Format] = ["JSON", "ION_BINARY", "ION_TEXT"]
    for each in formats:
        write_export(tmp_path / each, journal, blocks, output_format=each)
    for path in (tmp_path / "ION_TEXT").iterdir():  # As an editor or a tool on Windows saves it.
        path.write_bytes(path.read_bytes().replace(b"\n", b"\r\n"))
    place = ExportPlace(str(tmp_path))
    assert [file.item.path.partition("/")[0] for file in list_export(place).files] == ["ION_BINARY"] * 2
    assert check(tmp_path).blocks == 7
    # JSON only where there is nothing else.
    for folder in formats[1:]:
        next((tmp_path / folder).glob("*.0-3.ion")).unlink()
    assert [file.is_json for file in list_export(place).files] == [True, False]


def test_a_range_that_begins_later_is_a_chain_without_an_anchor(
    journal: synthetic.Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path, journal, blocks[2:])
    report = check(tmp_path, [KeptDigest(journal.strand, 6, root(journal.hashes), "kept")])
    assert (report.first, report.blocks, report.anchored_to) == (2, 5, None)
    assert any(each.what.startswith("kept: ") for each in report.unverified)


def _lose_a_file(folder: Path) -> None:
    next(folder.glob("*.2-3.ion")).unlink()


def _add_another_journal(folder: Path) -> None:
    other = synthetic.Journal("other")
    write_export(folder, other, [other.create_table("T")])


def _lose_all(folder: Path) -> None:
    for path in folder.iterdir():
        path.unlink()


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (_lose_a_file, r"blocks 2 to 3 are missing.*a manifest names .*\.2-3\.ion"),
        (_add_another_journal, "several journals"),
        (_lose_all, "no blocks of an export"),
    ],
)
def test_files_that_are_no_export(
    damage: Callable[[Path], None],
    message: str,
    journal: synthetic.Journal,
    blocks: list[Block],
    tmp_path: Path,
) -> None:
    write_export(tmp_path, journal, blocks, blocks_per_file=2)
    damage(tmp_path)
    with pytest.raises(ExportUnreadable, match=message):
        check(tmp_path)


def test_what_the_files_leave_open_is_noted(
    journal: synthetic.Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path, journal, blocks, blocks_per_file=2)
    next(tmp_path.glob("*.6-6.ion")).unlink()
    assert "cannot find 1 file that a manifest names" in list_export(ExportPlace(str(tmp_path))).notes[0]
    next(tmp_path.glob("*.completed.manifest")).unlink()
    assert "was not completed" in list_export(ExportPlace(str(tmp_path))).notes[0]


def test_a_failed_export_that_was_repeated_leaves_nothing_open(
    journal: synthetic.Journal, blocks: list[Block], tmp_path: Path
) -> None:
    write_export(tmp_path, journal, blocks[:4], blocks_per_file=2, export="failed")
    for path in tmp_path.glob("failed.*.completed.manifest"):
        path.unlink()
    assert list_export(ExportPlace(str(tmp_path))).unfinished == ["failed.started.manifest"]
    write_export(tmp_path, journal, blocks, blocks_per_file=3, export="repeated", output_format="JSON")
    listing = list_export(ExportPlace(str(tmp_path)))
    assert (listing.unfinished, listing.missing, listing.has_end) == ([], [], True)
    # A later one is missing.
    path = tmp_path / "failed.started.manifest"
    path.write_bytes(re.sub(rb"exclusiveEndTime:\d+", b"exclusiveEndTime:2025", path.read_bytes()))
    assert list_export(ExportPlace(str(tmp_path))).unfinished == ["failed.started.manifest"]


def test_json_is_checked_as_far_as_its_types_allow(
    journal: synthetic.Journal, blocks: list[Block], tmp_path: Path
) -> None:
    blocks.append(journal.put("Bike", BIKE, {"photo": b"1"}))
    (path,) = write_export(tmp_path, journal, blocks, output_format="JSON", blocks_per_file=10)
    with pytest.raises(VerificationError, match="exported as JSON"):
        check(tmp_path)
    kept = [KeptDigest(journal.strand, 7, root(journal.hashes), "kept")]
    report = check(tmp_path, kept, Wanted(json=True))
    assert report.anchored_to == 7
    assert [(each.count, each.blocks) for each in report.unverified if "JSON" in each.what] == [(1, [7])]
    path.write_bytes(path.read_bytes().replace(b"SELECT * FROM Vehicle", b"SELECT x FROM Vehicle"))
    with pytest.raises(VerificationError, match="block 2: transactionInfo"):
        check(tmp_path, kept, Wanted(json=True))


@pytest.mark.parametrize(
    "document",
    [
        {"sold": synthetic.time_of(0), "days": [read_text("2017-08-21"), read_text("2017T")]},
        {"speed": 1.25},
        {"at": read_text("2017-08-21T10:00:00+02:00"), "sizes": [{"cm": 2.5}], "no time": "2017-99-99"},
    ],
)
def test_types_that_json_has_lost_are_restored_if_the_hash_confirms_them(
    journal: synthetic.Journal, document: dict[str, object], tmp_path: Path
) -> None:
    block = journal.put("Bike", BIKE, document)
    for each in ("JSON", "ION_BINARY"):
        write_export(tmp_path / each, journal, [block], output_format=each)
    (found, expected) = [
        check_piece(next(cut([next((tmp_path / each).glob("*.0-0.*")).read_bytes()])), Wanted(True, True))
        for each in ("JSON", "ION_BINARY")
    ]
    assert found == expected


@pytest.mark.parametrize(
    ("ion", "written", "is_verified"),
    [
        ("[90.25, 1.10, 12345678901234567.89]", "[9025e-2, 110e-2, 1234567890123456789e-2]", True),
        ("[1d400, 1d-400, -0.00, 7.]", "[1E+400, 1e-400, -0e-2, 7e0]", True),
        ("[1.10, 2.5e0]", "[110e-2, 2.5e0]", True),
        ("[1.10, 1e0]", "[1.10, 1e0]", True),
        ("[12345678901234567.89, euro]", '[1234567890123456789e-2, "euro"]', False),
    ],
)
def test_decimals_in_json_keep_their_digits(
    journal: synthetic.Journal, ion: str, written: str, is_verified: bool
) -> None:
    amounts = read_text(ion)
    block = journal.put("Bike", BIKE, {"amounts": amounts})
    block["revisions"][0]["data"] = {"amounts": "AMOUNTS"}
    text = synthetic.encode(block, "JSON").replace(b'"AMOUNTS"', written.encode())
    (found,), (line,), failure = check_piece(next(cut([text])), Wanted(lines=True, json=True))
    assert (failure, not found.doubts) == (None, is_verified)
    expected = amounts if is_verified else [amounts[0], "euro"]
    stored = from_json(canonicalize(json.loads(line)["revisions"][0]["data"]))
    assert write_text(stored["amounts"]) == write_text(expected)


@pytest.mark.parametrize("written", ["1e" + "9" * 30, "1e9999999999", "nan", "[" * 5000 + "]" * 5000])
def test_json_with_an_impossible_value_is_refused(journal: synthetic.Journal, written: str) -> None:
    text = synthetic.encode(journal.put("Bike", BIKE, {"n": "N"}), "JSON").replace(b'"N"', written.encode())
    assert check_piece(next(cut([text])), Wanted(lines=True, json=True)).failure is not None


@pytest.mark.parametrize(
    "text", ["", "{", "{digest:1}", '{"digest":"AAAA","digestTipAddress":"x"}', "[1]", "a b"]
)
def test_a_file_that_is_no_digest(text: str, tmp_path: Path) -> None:
    path = tmp_path / "digest"
    path.write_text(text)
    with pytest.raises(QldbFormatError, match="is not a digest"):
        read_digests([str(path)])


@pytest.mark.parametrize("output_format", ["ION_TEXT", "ION_BINARY", "JSON"])
def test_system_blocks_are_accepted_and_listed(journal, blocks, tmp_path, output_format):
    for number in (0, 2):
        del blocks[number]["transactionInfo"]
    blocks[0]["revisions"] = [{"hash": blocks[0]["entriesHashList"][2]}]
    write_export(tmp_path, journal, blocks, output_format=output_format)
    report = check(tmp_path, [], Wanted(lines=True, json=True))
    assert [each.blocks for each in report.unverified if "transactionInfo" in each.what] == [[0, 2]]
