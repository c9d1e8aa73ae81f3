import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from storage import keys
from storage.check.findings import no_progress
from storage.database import directory
from storage.errors import RulesViolated
from storage.snapshot.received.receiver import ReceivedSnapshot


def install_in_place(sender_dir, store, progress=no_progress):
    """Replace a closed sender's database by the database that `store` makes of it as a snapshot."""
    with TemporaryDirectory(dir=sender_dir.parent) as folder:
        received = ReceivedSnapshot(Path(folder))
        shutil.copytree(sender_dir / directory.STORE, Path(folder, directory.RECEIVED, "files"))
        received.complete(store, lambda _sent, _own: None, progress=progress)
        Path(folder, directory.NEXT).rename(sender_dir / directory.NEXT)
    directory.prepare(sender_dir, directory.nothing)


def replicated_rows(store):
    """All rows, except those that depend on when a node stops or learns of a deletion."""
    return {key: row for key, row in store.engine.scan(*keys.EVERYTHING) if key[:1] not in b"WY"}


def refused_for(code, naming=None):
    """Expect a snapshot to be refused. `naming` is a word that tells checks with one code apart."""
    return pytest.raises(RulesViolated, match=naming, check=lambda error: error.code == code)
