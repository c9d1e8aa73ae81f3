import tempfile

import pytest

from tests.local.processes import end_node


@pytest.fixture
def books(tmp_path, monkeypatch):
    """The path of a folder that does not exist yet, in the working directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    with tempfile.TemporaryDirectory() as sockets:
        monkeypatch.setenv("STELE_SOCKET_DIR", sockets)
        yield tmp_path / "books"
        end_node(tmp_path)
