"""Erasing a subject on three real nodes, while the client and the leader are killed."""

from __future__ import annotations

import subprocess
import sys

import pytest

from stele.client import BlockingClient, Put
from stele.verify.erasure_list import verify_erasure_list
from stele.verify.note import VerifierKey
from tests.client.conftest import url_of
from tests.cluster.files import holding, unique_text
from tests.waiting import eventually

DOCUMENTS = 600


@pytest.mark.slow
def test_the_same_command_finishes_after_kills_and_no_file_has_the_subject(cluster, tmp_path):
    secret, staying = unique_text(), unique_text()
    listed = tmp_path / "list.json"
    command = [sys.executable, "-m", "stele.cli", "erasure", "subject", "l", "--yes", "--reason", "asked for"]
    command += ["--where", "patient = ?", "--parameter", secret, "--list-file", str(listed)]
    command += ["--endpoints", url_of(cluster)]
    environment = {"STELE_STATE_DIR": str(tmp_path / "state"), "PYTHONUTF8": "1"}
    with BlockingClient(url_of(cluster)) as client:
        client.create_ledger("l")
        books = client.ledger("l")
        books.create_table("t")
        puts = [Put("t", f"k{number}", {"patient": secret}) for number in range(DOCUMENTS)]
        books.with_context({"for": secret}).write(puts)
        books.put("t", "other", {"patient": staying})
        books.delete("t", "k0")
        assert holding(cluster.data, secret.encode())

        def left():
            return books.query("SELECT COUNT(*) AS n FROM t")[0]["n"]

        def until_erasing():
            size = books.info().size
            process = subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL)
            eventually(lambda: books.info().size > size + 10, "it erases")
            return process

        with until_erasing() as process:
            process.kill()
        assert 1 < left() < DOCUMENTS
        assert not listed.exists()

        (leader,) = (each for each in cluster.nodes() if each.id == client.cluster().leader)
        with until_erasing() as process:
            cluster.kill(leader)
        assert (process.returncode, left()) == (0, 1)
        report = verify_erasure_list(listed.read_bytes(), VerifierKey.parse(books.info().verifier_key))
    assert (len(report.erased), report.kept) == (DOCUMENTS + 1, [])
    assert holding(cluster.data, secret.encode()) == {}
    assert len(holding(cluster.data, staying.encode())) == 3
