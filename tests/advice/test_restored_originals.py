"""An import into a restored original tells the truth about the export's further blocks."""

import shutil

import pytest

from stele import open as open_ledger
from stele.cli.process.exits import Exit
from tests.commands import stele

pytestmark = pytest.mark.system


def test_an_export_with_lost_blocks_is_kept_and_imported_elsewhere(tmp_path, monkeypatch):
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    books, backups, restored, new = (tmp_path / name for name in ("books", "backups", "restored", "new"))
    early, late = tmp_path / "early.ndjson", tmp_path / "late.ndjson"

    def run(*words, code=Exit.OK):
        done = stele(*words)
        assert done.code == code, done.err
        return done

    def says_to_keep(export):
        said = run("import", export, "--local", restored, code=Exit.REFUSED).err
        assert ("Keep the export" in said) != ("nothing to import" in said), said
        return "Keep the export" in said

    with open_ledger(books) as ledger:
        ledger.create_table("t")
        ledger.put("t", "a", {})
        run("export", "books", "-o", early, "--local", books)
        ledger.backup(backups)
        ledger.put("t", "b", {"n": 7})
        run("export", "books", "-o", late, "--local", books)
    ledger.close(wait=True)
    run("backup", "restore", backups, restored)
    shutil.copytree(backups / "keys", restored / "keys")
    with open_ledger(restored) as copy:
        assert (says_to_keep(early), says_to_keep(late)) == (False, True)
        for key in "cdef":
            copy.put("t", key, {})
        assert (says_to_keep(early), says_to_keep(late)) == (False, True)
    copy.close(wait=True)
    with open_ledger(new) as other:
        run("import", late, "--local", new)
        assert '"n"' in run("document", "get", "books", "t", "b", "--local", new).out
    other.close(wait=True)
