"""A folder's node loads the console and QLDB's protocol on first use."""

import http.client
import os
import socket
from contextlib import closing

import pytest

import stele
from stele.local.folder import open_folder, socket_path

pytestmark = pytest.mark.system

OPTIONAL = {"node.console", "node.qldb", "jinja2", "amazon.ion"}

RECORD_IMPORTS = """
import sys

class Recorder:
    def find_spec(self, name, *_):
        with open({file!r}, "a", encoding="utf-8") as file:
            print(name, file=file)

if "stele.local.launcher" in sys.orig_argv:
    sys.meta_path.insert(0, Recorder())
"""


def status_of(folder, path):
    descriptor = open_folder(folder)
    address = socket_path(descriptor)
    os.close(descriptor)
    with closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(str(address))
        connection.request("GET", path)
        return connection.getresponse().status


@pytest.mark.parametrize("path", ["/console/ledgers/books", "/ledgers"])
def test_optional_parts_are_imported_by_their_first_request(books, tmp_path, monkeypatch, path):
    imports = tmp_path / "imports"
    (tmp_path / "sitecustomize.py").write_text(RECORD_IMPORTS.format(file=str(imports)), encoding="utf-8")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    with stele.open(books) as ledger:
        ledger.create_table("fees")
        ledger.put("fees", "a", {"amount": 1})
        assert ledger.get("fees", "a").data == {"amount": 1}
        assert list(ledger.query("SELECT VALUE amount FROM fees")) == [1]
        assert not OPTIONAL.intersection(imports.read_text(encoding="utf-8").split())
        assert status_of(books, path) == 200
        assert OPTIONAL.issubset(imports.read_text(encoding="utf-8").split())
