"""A file is hidden from its owner's erasure on, before the node has erased its parts."""

import pytest

from storage.attachments import StoredFiles
from tests.commands import stele
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system


def test_a_file_of_an_erased_version_has_no_name(tmp_path, monkeypatch):
    monkeypatch.setattr(StoredFiles, "parts_left", lambda *_: [])  # Holds back the cleanup.
    served, file = Guarded(tmp_path, {"access_control": True}).start(), tmp_path / "diagnosis.txt"
    file.write_text("x")

    def run(*arguments, token=served.admin):
        return stele(*arguments, STELE_ENDPOINTS=served.url, STELE_TOKEN=token, STELE_STATE_DIR=tmp_path).out

    try:
        document = "shop", "people", "mia"
        run("ledger", "create", "shop")
        run("table", "create", "shop", "people")
        run("document", "put", *document, "{}")
        run("attachment", "put", *document, file)
        ada = served.token("ada", "reader", ledger="shop", table="people")
        assert file.name in run("changes", "shop", token=ada)
        run("erasure", "create", *document, "--all", "--reason", "asked", "--wait-s", 0)
        assert file.name not in run("attachment", "list", *document, token=ada)
        shown = run("changes", "shop", token=ada)
        assert "erased versions" in shown
        assert file.name not in shown
        assert "attached (erased)" in run("changes", "shop")
    finally:
        served.stop()
