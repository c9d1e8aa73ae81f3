"""Damaged exports from QLDB are repaired as their errors say."""

import itertools
import shutil
from pathlib import Path

import pytest

from tests.advice.following import advised, succeeds, written
from tests.qldb.export.synthetic import Journal, made_id, redacted, write_export

ROWS = [{"n": n} for n in range(3)]
IMPORT = "import", "qldb", "export"
_numbers = itertools.count()


@pytest.fixture
def journal():
    return Journal(f"registry{next(_numbers)}")


@pytest.fixture
def blocks(journal):
    return [journal.put("t", made_id("car"), row) for row in ROWS]


@pytest.mark.parametrize("repair", ["copy it again", "remove it"])
def test_a_damaged_copy_is_repaired(stele, client, journal, blocks, repair):
    write_export(Path("export/first"), journal, blocks)
    (copy,) = write_export(Path("export/second"), journal, [redacted(blocks[0]), blocks[1]])
    whole = copy.read_bytes()
    copy.write_bytes(whole[:-9])
    said = stele(*IMPORT).err
    advised(f"{copy.name}.*({repair})", said)
    copy.unlink()
    if repair == "copy it again":
        copy.write_bytes(whole)
    succeeds(stele(*IMPORT))
    ledger = client.ledger(journal.name)
    if repair == "remove it" and "erase" in said:
        ledger.erase("t", made_id("car"), [0], reason="redacted in QLDB")
    assert written(ledger)[1:] == ROWS[1:]
    assert ROWS[0] not in written(ledger)


@pytest.mark.parametrize("kind", ["started", "completed"])
def test_an_empty_manifest_is_copied_again(stele, client, journal, blocks, kind):
    write_export(Path("bucket"), journal, blocks)
    shutil.copytree("bucket", "export")
    next(Path("export").glob(f"*.{kind}.manifest")).write_bytes(b"")
    shutil.copy(Path("bucket", *advised(r"([\w.]+) is empty: copy it", stele(*IMPORT).err)), "export")
    succeeds(stele(*IMPORT))
    assert written(client.ledger(journal.name)) == ROWS


@pytest.mark.parametrize("repair", ["add the manifest", "remove its started manifest", "--partial"])
def test_an_unfinished_export_is_repaired(stele, client, journal, blocks, repair):
    write_export(Path("export"), journal, blocks[:1], export="first")
    write_export(Path("bucket"), journal, blocks[1:], export="later")
    shutil.copy("bucket/later.started.manifest", "export")
    (name,) = advised(rf"([\w.]+) has no completed manifest.*{repair}", stele(*IMPORT).err)
    is_partial = repair == "--partial"
    if repair == "add the manifest":
        shutil.copytree("bucket", "export", dirs_exist_ok=True)
    elif not is_partial:
        write_export(Path("export"), journal, blocks[1:], export="repeated")
        Path("export", name).unlink()
    succeeds(stele(*IMPORT, *[repair] * is_partial))
    assert written(client.ledger(journal.name)) == (ROWS[:1] if is_partial else ROWS)


@pytest.mark.parametrize("repair", ["add the exports", "--partial"])
def test_an_export_that_ends_before_a_digest_is_completed(stele, client, journal, blocks, repair):
    write_export(Path("export"), journal, blocks[:1], export="first")
    Path("digests").mkdir()
    for tip in range(len(blocks)):
        Path(f"digests/{tip}").write_text(journal.saved_digest(tip))
    command = *IMPORT, "--digests", "digests"
    advised(f"({repair})", stele(*command).err)
    is_partial = repair == "--partial"
    if not is_partial:
        write_export(Path("export"), journal, blocks[1:], export="later")
    succeeds(stele(*command, *[repair] * is_partial))
    assert written(client.ledger(journal.name)) == (ROWS[:1] if is_partial else ROWS)


def test_a_weak_proof_is_repeated_with_a_policy(stele, client, journal, blocks):
    write_export(Path("export"), journal, blocks)
    succeeds(stele(*IMPORT))
    ledger = client.ledger(journal.name)
    said = stele(*IMPORT, "--verifier-key", ledger.info().verifier_key).err
    succeeds(stele(*advised("can forge.*`stele (.*)`", said), ledger.name, "-o", "policy"))
    assert "can forge" not in succeeds(stele(*IMPORT, "--policy", "policy")).err
    assert written(ledger) == ROWS
