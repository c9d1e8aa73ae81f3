"""Files that belong together are all replaced, or all stay."""

import errno
import os
from pathlib import Path

import pytest

from stele.common import system
from stele.common.files import write_together


def files_in(folder):
    return {each.name: (each.read_bytes(), each.stat().st_mode) for each in folder.iterdir()}


@pytest.mark.parametrize("in_use", ["a.json", "a.html", "a.note"])
def test_the_former_files_stay_if_one_cannot_be_replaced(tmp_path, monkeypatch, in_use):
    def replace(source, path, real=os.replace):
        if Path(path).name == in_use:
            raise PermissionError(errno.EACCES, "Access denied")
        real(source, path)

    for name in ("a.json", "a.html", "a.note"):
        (tmp_path / name).write_text(f"former {name}")
        (tmp_path / name).chmod(0o600)
    before = files_in(tmp_path)
    monkeypatch.setattr(os, "replace", replace)
    with pytest.raises(PermissionError):
        write_together({tmp_path / name: b"new" for name in ("a.new", "a.json", "a.html", "a.note")})
    assert files_in(tmp_path) == before


def test_the_former_files_stay_if_one_cannot_be_deleted(tmp_path):
    report, note = tmp_path / "a.json", tmp_path / "a.note"
    report.write_text("former")
    note.mkdir()
    with pytest.raises(OSError, match=r"a\.note"):
        write_together({report: b"new", note: None})
    assert report.read_text() == "former"


def test_windows_names_the_likely_cause_of_a_refusal(monkeypatch):
    def refuse():
        raise PermissionError(errno.EACCES, "Access denied")

    monkeypatch.setattr(system, "IS_UNIX", False)
    monkeypatch.setattr(system, "_IN_USE_ATTEMPTS_MAX", 0)
    with pytest.raises(PermissionError, match="another program"):
        system.retry_in_use(refuse)
