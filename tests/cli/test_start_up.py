"""Everyday commands import little, and still trust exactly this machine's authorities."""

import os
import ssl
import subprocess
import sys

import pytest
import trustme

from tests.node.served import ServedNode

pytestmark = pytest.mark.system

UNUSED = (
    "rich",
    "jinja2",
    "stele.load.records",
    "stele.journal",
    "stele.query.plan.statement",
    "stele.hardware",
)
PROGRAM = "import sys, stele.cli.main\ntry: stele.cli.main.main()\nfinally: print(*sys.modules)"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder, authority, tls = tmp_path_factory.mktemp("node"), trustme.CA(), ssl.create_default_context()
    authority.configure_trust(tls)
    authority.cert_pem.write_to_path(folder / "ca.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(folder / "node.pem")
    (folder / "node.pem").chmod(0o600)
    settings = dict.fromkeys(("http_certificate_file", "http_key_file"), folder / "node.pem")
    with ServedNode(folder, settings, tls=tls) as served:
        served.ledger("books")
        yield served


def run(node, *arguments, authorities):
    environment = os.environ | {"STELE_ENDPOINTS": node.url, "SSL_CERT_FILE": str(authorities)}
    command = [sys.executable, "-c", PROGRAM, *arguments]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def test_everyday_commands_import_no_loader_planner_or_drawing(node):
    for arguments in (
        ["document", "put", "books", "cars", "a", "{}"],
        ["document", "get", "books", "cars", "a"],
        ["query", "books", "SELECT COUNT(*) FROM cars"],
    ):
        ended = run(node, *arguments, authorities=node.directory / "ca.pem")
        assert ended.returncode == 0, ended.stderr
        assert {"aiohttp", *UNUSED} & set(ended.stdout.split()) == {"aiohttp"}


def test_a_node_of_an_unknown_authority_is_refused(node):
    assert run(node, "document", "get", "books", "cars", "a", authorities=os.devnull).returncode == 5
