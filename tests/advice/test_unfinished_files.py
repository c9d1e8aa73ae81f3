"""A file that is still being copied is refused, and the repeat with the finished file stores all of it."""

import io
import random
from pathlib import Path

import pytest

from stele.client import BlockingLedger, Client, Invalid
from stele.common.user_files import UserFile
from stele.load import Records
from tests.advice.following import advised, succeeds, written

pytestmark = pytest.mark.system

ROWS = [{"id": f"k{n:05}", "n": n} for n in range(2_000)]
CSV = ("id,n\n" + "".join(f"{each['id']},{each['n']}\n" for each in ROWS)).encode()
ZIP = b"PK\x03\x04" + random.Random(1).randbytes(50_000)


@pytest.fixture
def vault(stele, books):
    """A ledger with the write-once table w."""
    succeeds(stele("table", "create", books.name, "w", "--write-once"))
    return books


@pytest.fixture
def copy(monkeypatch):
    """Writes the start of a file, and the rest once a method has run."""

    def begin(content, size_bytes, kind, method):
        def finish(*arguments, **options):
            monkeypatch.setattr(kind, method, original)
            result = original(*arguments, **options)
            with path.open("ab") as file:
                file.write(content[size_bytes:])
            return result

        original, path = getattr(kind, method), Path("inbox.csv")
        path.write_bytes(content[:size_bytes])
        monkeypatch.setattr(kind, method, finish)
        return path

    return begin


def downloaded(ledger):
    ledger.download("w", "k", "inbox.csv", file := io.BytesIO())
    return file.getvalue()


@pytest.mark.parametrize(
    ("content", "flags"), [(ZIP, []), (CSV, []), (CSV, ["--refuse-growth"])], ids=["zip", "text", "flag"]
)
def test_an_unfinished_file_is_attached_when_it_is_finished(stele, vault, copy, content, flags):
    path = copy(content, 1_000, UserFile, "measure")
    command = "attachment", "put", vault.name, "w", "k", path, "--data", "{}", *flags
    assert (stele(*command).code, written(vault, "w")) == (1, [])
    succeeds(stele(*command))
    assert downloaded(vault) == content


def test_a_live_log_is_attached_up_to_its_first_size(stele, vault, copy):
    command = "attachment", "put", vault.name, "w", "k", "--data", "{}"
    refused = stele(*command, copy(CSV, 1_000, UserFile, "measure"))
    succeeds(stele(*command, copy(CSV, 1_000, UserFile, "measure"), *advised(r"with (--\S+)", refused.err)))
    assert downloaded(vault) == CSV[:1_000]


def test_the_blocking_client_refuses_growing_text(vault, copy):
    with copy(CSV, 1_000, UserFile, "measure").open("rb") as file:
        with pytest.raises(Invalid):
            vault.attach("w", "k", file, data={})
        vault.attach("w", "k", file, data={})
    assert downloaded(vault) == CSV


async def test_the_asynchronous_client_refuses_growing_text(node, vault, copy):
    path = copy(CSV, 1_000, UserFile, "measure")
    async with Client(node.url) as client:
        ledger = client.ledger(vault.name)
        with pytest.raises(Invalid):
            await ledger.attach("w", "k", path, data={})
        assert (await ledger.attach("w", "k", path, data={})).size_bytes == len(CSV)


def test_an_unfinished_file_is_loaded_when_it_is_finished(stele, vault, copy):
    path = copy(CSV, 1_003, Records, "follow")
    command = "bulk", vault.name, "w", path, "--key", "id"
    assert (stele(*command).code, written(vault, "w")) == (1, [])
    succeeds(stele(*command))
    assert written(vault, "w") == ROWS


def test_a_load_whose_file_grows_late_is_finished_with_the_printed_flags(stele, vault, copy):
    path = copy(CSV, CSV.index(b"k01900"), BlockingLedger, "bulk")
    command = "bulk", vault.name, "w", path, "--key", "id"
    refused = stele(*command)
    assert (refused.code, len(written(vault, "w"))) == (1, 1_900)
    succeeds(stele(*command, *advised(r"repeat with (--.*?) to load", refused.err)))
    assert written(vault, "w") == ROWS
