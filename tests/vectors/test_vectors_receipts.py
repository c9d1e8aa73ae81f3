"""`stele-verify`, the example and TypeScript's verifier agree with the index on every receipt."""

import runpy
import shutil
import tempfile
from pathlib import Path

import pytest

from stele.cli.offline.main import main
from stele.complete import claimed_rows
from stele.complete.recomputing import recompute
from tests.typescript import vectors
from tests.typescript.conftest import installed  # noqa: F401
from tests.typescript.test_vectors import in_node
from tests.vectors.receipts import FOLDER, index, make

EXAMPLE = Path(__file__).parents[2] / "examples" / "verify_receipt.py"


def arguments_of(entry):
    return [str(FOLDER / entry["file"]), "--policy", str(FOLDER / entry["policy"])]


def test_the_files_are_those_that_the_script_writes():
    paths = [*FOLDER.rglob("*.json"), *FOLDER.rglob("*.policy")]
    assert {str(each.relative_to(FOLDER)): each.read_text() for each in paths} == make.files()


def test_stele_verify(capsys, monkeypatch):
    monkeypatch.setattr(claimed_rows, "_in_process", lambda case, _: recompute(case))
    for entry in index():
        code, (out, err) = main(arguments_of(entry)), capsys.readouterr()
        # A file that does not have the form of a receipt has exit code 1, too.
        verdict = "newer" if "upgrade the client" in err else {0: "valid", 1: "invalid", 6: "invalid"}[code]
        assert (verdict, bool(out)) == (entry["verdict"], code == 0), entry
        assert code != 1 or entry.get("breaks", "form").startswith("form"), entry
        assert ("former keys" in out) == (code == 0 and entry.get("uses") == "former-keys"), entry


def test_the_example():
    example, unchecked = runpy.run_path(str(EXAMPLE))["main"], 2
    for entry in index():
        expected = {"valid": 0, "invalid": 6, "newer": unchecked}[entry["verdict"]]
        if entry["kind"] in ("block", "statement") or entry.get("uses") == "signed":
            expected = unchecked
        assert example(arguments_of(entry)) == expected, entry


@pytest.mark.system
def test_typescript(installed):  # noqa: F811
    cases = [
        [None, None, "accepted", {name: (FOLDER / each[name]).read_text() for name in ("file", "policy")}]
        for each in index()
    ]
    with tempfile.TemporaryDirectory(dir=installed) as folder:
        shutil.copy(Path(vectors.__file__).parent / "judge.js", folder)
        verdicts = in_node(Path(folder), cases)
    for entry, (verdict, detail) in zip(index(), verdicts, strict=True):
        assert verdict.replace("refused", "invalid") == entry["verdict"], (entry, detail)
