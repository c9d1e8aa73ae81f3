"""An audit names the file that it cannot write."""

import errno
import io
from contextlib import suppress
from pathlib import Path

import pytest

from stele.audit.journal_copy import CopyDamaged
from stele.client import VerificationFailed
from tests.audit.test_auditor import audited, filled, served

FULL = r"cannot write .*incoming\.ndjson: No space left"


class FullFile(io.BytesIO):
    def write(self, _):
        raise OSError(errno.ENOSPC, "No space left on device")


@pytest.fixture
def full_disk(monkeypatch):
    file, real = io.BufferedWriter(FullFile()), Path.open

    def opened(path, *arguments, **options):
        return file if path.name == "incoming.ndjson" else real(path, *arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "open", opened)
        yield patch
    with suppress(OSError):
        file.close()


@pytest.mark.parametrize("documents", [1, 30])
async def test_a_full_disk_is_named_and_the_next_run_succeeds(tmp_path, full_disk, documents):
    log = filled(documents)
    with pytest.raises(CopyDamaged, match=FULL):
        await audited(served(log), tmp_path)
    full_disk.undo()
    assert (await audited(served(log), tmp_path)).size == log.size


@pytest.mark.usefixtures("full_disk")
async def test_a_full_disk_does_not_hide_a_forgery(tmp_path):
    other = filled(0)
    other.put("other", {})
    other.put("k1", {})
    with pytest.raises(VerificationFailed, match=FULL):
        await audited(served(filled(2), other), tmp_path)
