"""An export replaces only an export that it contains."""

import json
import shutil

import pytest

from stele.client import BlockingClient
from stele.common.errors import InputError
from stele.encryption.keys import temporary_keys
from stele.journal.exporting import export_journal
from tests.node.served import ServedNode

pytestmark = pytest.mark.system


@pytest.fixture
def books(tmp_path):
    with ServedNode(tmp_path) as node, BlockingClient(node.url) as client:
        for name in ("books", "other"):
            node.ledger(name, "t")
        client.ledger("books").put("t", "a", {"pin": "secret"})
        yield client.ledger("books"), client.ledger("other")


def refused(ledger, file, *blocks, **options):
    before = file.read_bytes()
    with pytest.raises(InputError, match="move that file away"):
        export_journal(ledger, file, *blocks, **options)
    return file.read_bytes() == before


@pytest.mark.parametrize("name", ["export", "export.gz"])
def test_another_ledger_or_fewer_blocks_are_refused(books, tmp_path, name):
    (ledger, other), file = books, tmp_path / name
    export_journal(ledger, file)
    assert refused(other, file)
    assert refused(ledger, file, 1)
    assert refused(ledger, file, 0, 2)
    shutil.move(file, tmp_path / "away")
    export_journal(other, file)


def test_a_longer_export_replaces_a_part_and_erased_contents(books, tmp_path):
    ledger, file = books[0], tmp_path / "export"
    file.write_bytes(b"notes")
    assert refused(ledger, file)
    file.write_bytes(b"")
    export_journal(ledger, file, 1, 3)
    export_journal(ledger, file)
    ledger.put("t", "a", {})
    ledger.erase("t", "a", reason="asked for", versions=[0])
    export_journal(ledger, file)
    assert b"secret" not in file.read_bytes()


def test_another_history_is_refused(books, tmp_path):
    ledger, file = books[0], tmp_path / "export"
    export_journal(ledger, file)
    *lines, last = file.read_text().splitlines()
    block = json.loads(last)
    block["header"]["tx"] = "0" * 32
    file.write_text("\n".join([*lines, json.dumps(block), ""]))
    ledger.put("t", "b", {})
    assert refused(ledger, file)


def test_contents_that_are_now_withheld_are_kept(books, tmp_path, monkeypatch):
    ledger, file = books[0], tmp_path / "export"
    export_journal(ledger, file)
    export = type(ledger).export

    def as_an_auditor(*arguments, **options):
        for line in map(json.loads, export(*arguments, **options)):
            if "revisions" in line:
                line["revisions"] = [{"leaf": each["leaf"]} for each in line["revisions"]]
            yield json.dumps(line).encode()

    monkeypatch.setattr(type(ledger), "export", as_an_auditor)
    assert refused(ledger, file)
    for _ in range(2):
        assert export_journal(ledger, tmp_path / "own", without_contents=True)


def test_an_encrypted_export_cannot_be_compared_and_its_name_needs_a_recipient(books, tmp_path):
    ledger, file, keys = books[0], tmp_path / "export.age", temporary_keys()[0].names
    with pytest.raises(InputError, match="--recipient"):
        export_journal(ledger, file)
    export_journal(ledger, file, recipients=keys)
    assert refused(ledger, file, recipients=keys)
