"""Encrypted backups and exports. The program `age` judges the format."""

import gzip
import json
import resource
import shutil
import subprocess
import sys
import threading
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest
from obstore.store import MemoryStore
from pyrage import x25519

from chaos.checkers.traces import search_bytes, search_files
from stele.backup.repository import Repository
from stele.client import BlockingLedger, ServerFailed
from stele.client.admin.database_copy import DatabaseCopy
from stele.journal import exporting
from tests.cli.conftest import start
from tests.cli.test_imports import other
from tests.required import lacking

__all__ = ["other"]

pytestmark = pytest.mark.system

SECRETS = [b"payroll_table", b"grace-hopper", b"a confidential note"]


class Key(NamedTuple):
    public: str
    file: Path


@pytest.fixture
def keys(tmp_path):
    found = []
    for number in range(3):
        secret, file = x25519.Identity.generate(), tmp_path / f"key{number}.txt"
        file.write_text(f"# public key: {secret.to_public()}\n{secret}\n")
        found.append(Key(str(secret.to_public()), file))
    return found


@pytest.fixture
def ledger(stele, ledger):
    table, key, note = map(bytes.decode, SECRETS)
    assert stele("table", "create", ledger, table).code == 0
    assert stele("document", "put", ledger, table, key, json.dumps({"note": note})).code == 0
    return ledger


@pytest.fixture
def place(tmp_path, ledger):
    return tmp_path / "place"


def age(*arguments, data=None, program="age"):
    if shutil.which(program) is None:
        lacking(f"{program} is not installed")
    return subprocess.run([program, *map(str, arguments)], input=data, capture_output=True, check=True).stdout


def back_up(stele, place, *keys, options=()):
    made = stele(
        "backup", "create", place, *(f"--recipient={each.public}" for each in keys), *options, "-ojson"
    )
    assert made.code == 0, made.err
    return json.loads(made.out)


def stored(place):
    return {each for each in place.rglob("*") if each.is_file()}


def cut(data):
    return data[:-20]


def altered(data, at=-30):
    return data[:at] + (b"A" if data[at:][:1] != b"A" else b"B") + data[at:][1:]


def limited(size_bytes, *arguments):
    """Run a command. A limit on the size of files stands in for a full disk."""
    limit = partial(resource.setrlimit, resource.RLIMIT_FSIZE, (size_bytes, size_bytes))
    command = [sys.executable, "-m", "stele.cli", *map(str, arguments)]
    return subprocess.run(command, preexec_fn=limit, capture_output=True, text=True, check=False)


def test_a_backup_shows_nothing_and_each_recipient_restores_it(stele, ledger, place, keys, tmp_path):
    back_up(stele, place, *keys[:2])
    sought = [*SECRETS, ledger.encode()]
    assert search_files(place, sought) == {}
    both = tmp_path / "both.txt"
    both.write_text(keys[2].file.read_text() + keys[1].file.read_text(), newline="\r\n")
    for name, files in {"first": [keys[2].file, keys[0].file], "second": [both]}.items():
        restored = stele(
            "backup", "restore", place, tmp_path / name, *(f"--identity={each}" for each in files)
        )
        assert restored.code == 0, restored.err
        assert search_files(tmp_path / name, sought).keys() == set(sought)
    backup = Repository(str(place)).get(None)
    for file in backup.files:
        expected = (tmp_path / "first" / "store" / file.name).read_bytes()
        assert age("-d", "-i", keys[1].file, place / backup.path_of(file)) == expected


@pytest.mark.parametrize("is_remote", [False, True])
def test_changes_of_recipients_keep_earlier_backups(stele, place, keys, tmp_path, monkeypatch, is_remote):
    if is_remote:
        store, place = MemoryStore(), "s3://bucket"
        monkeypatch.setattr("stele.backup.destination.open_store", lambda url, **_options: store)
    made = [
        back_up(stele, place),
        back_up(stele, place, keys[0], keys[1]),
        back_up(stele, place, keys[1], keys[0], keys[1]),
        back_up(stele, place, keys[0], keys[1], options=["--whole"]),
        back_up(stele, place, keys[0]),
    ]
    assert [each["copied_size_bytes"] == each["size_bytes"] for each in made] == [1, 1, 0, 1, 1]
    for each in made:
        options = "--backup", each["id"], "--identity", keys[0].file
        assert stele("backup", "restore", place, tmp_path / each["id"], *options).code == 0
    assert stele("backup", "restore", place, tmp_path / "former", "--identity", keys[1].file).code == 1

    monkeypatch.setitem(sys.modules, "pyrage", None)
    listed = json.loads(stele("backup", "list", place, "-ojson").out)
    assert [each["encrypted"] for each in listed] == [False, True, True, True, True]
    assert "1 backup without encryption" in stele("backup", "prune", place, "--keep", 5).err
    assert stele("backup", "prune", place, "--keep", 1).err == ""
    assert stele("backup", "verify", place).code == 0
    repository = Repository(str(place))
    (kept,) = repository.backups()
    paths = {each["path"] for each in repository.store.list().collect()}
    beside = f"backups/{kept.id}.json", f"lineage/{kept.id}.json"
    assert paths == {kept.manifest_path, *beside, *map(kept.path_of, kept.files)}
    assert "./sdk[age]" in stele("backup", "create", place, "--recipient", keys[0].public).err


def test_a_job_without_its_recipients_writes_nothing_readable(stele, place, keys, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("STELE_BACKUP_RECIPIENTS", " ")
        assert (stele("backup", "create", place).code, place.exists()) == (2, False)
        patch.setenv("STELE_BACKUP_RECIPIENTS", f"{keys[0].public}, {keys[1].public} {keys[2].public}\n")
        assert back_up(stele, place)["recipients"] == sorted(each.public for each in keys)
    before = stored(place)
    assert stele("backup", "create", place).code == 2
    assert stele("backup", "create", place, "--recipient", "").code != 0
    assert stored(place) == before
    assert "recipients" not in back_up(stele, place, options=["--plain"])


def test_a_secret_key_in_the_wrong_option_is_not_shown(stele, ledger, place, keys):
    text, pem = keys[0].file.read_text(), "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXk"
    secret = text.split()[-1]
    for command in (
        ("backup", "create", place, "--recipient", secret),
        ("backup", "create", place, "--recipient", pem),
        ("backup", "create", place, "--recipient", *text.split()),
        ("export", ledger, "--recipient", text),
        ("backup", "restore", place, place, "--identity", secret),
        ("verify", "--file", "-", "--identity", pem),
    ):
        refused = stele(*command)
        assert (refused.code != 0, refused.out, place.exists()) == (True, "", False)
        assert secret[-20:] not in refused.err
        assert pem[-10:] not in refused.err


def test_a_failed_restore_leaves_no_database(stele, place, keys, tmp_path):
    back_up(stele, place, keys[0])
    target = tmp_path / "target"
    restore = "backup", "restore", place, target
    for options in ((), ("--identity", keys[1].file)):
        refused = stele(*restore, *options)
        assert (refused.code, keys[0].public in refused.err, [*target.glob("*")]) == (1, True, [])
    full = limited(1000, *restore, "--identity", keys[0].file)
    assert (full.returncode, "File too large" in full.stderr, [*target.glob("*")]) == (1, True, [])
    largest = max(stored(place / "files"), key=lambda each: each.stat().st_size)
    intact = largest.read_bytes()
    for damage in (cut, altered, partial(altered, at=50)):
        largest.write_bytes(damage(intact))
        refused = stele(*restore, "--identity", keys[0].file)
        assert (refused.code, largest.name in refused.err, [*target.glob("*")]) == (6, True, [])
        assert stele("backup", "verify", place).code == 6


def test_a_backup_to_a_full_disk_leaves_nothing(stele, place, keys, tmp_path):
    back_up(stele, place, keys[0])
    size_bytes = max(each.stat().st_size for each in stored(place / "files")) // 2
    full = limited(size_bytes, "backup", "create", tmp_path / "small", "--recipient", keys[0].public)
    assert (full.returncode, "File too large" in full.stderr, stored(tmp_path / "small")) == (1, True, set())


def test_a_damaged_node_is_noticed_by_the_hash_of_the_plaintext(stele, place, keys, monkeypatch):
    back_up(stele, place, keys[0])
    before, read = stored(place), DatabaseCopy.read

    async def damaged(copy, file):
        async for piece in read(copy, file):
            yield piece[::-1]

    monkeypatch.setattr(DatabaseCopy, "read", damaged)
    assert stele("backup", "create", place, "--recipient", keys[1].public).code == 6
    assert stored(place) == before


@pytest.mark.parametrize("name", ["export.age", "export.gz.age", "export.gz"])
def test_age_decrypts_an_export_and_another_cluster_imports_it(stele, ledger, keys, other, tmp_path, name):
    file = tmp_path / name
    assert stele("export", ledger, "-o", file, *(f"--recipient={each.public}" for each in keys)).code == 0
    assert search_bytes(file.read_bytes(), SECRETS) == set()
    assert stele("import", file, "--identity", keys[0].file, "--endpoints", other.url).code == 0
    assert (
        SECRETS[2].decode()
        in stele("document", "get", ledger, *map(bytes.decode, SECRETS[:2]), "--endpoints", other.url).out
    )
    plain = age("-d", "-i", keys[2].file, file)
    assert search_bytes(gzip.decompress(plain) if ".gz" in name else plain, SECRETS) == set(SECRETS)


def test_files_of_age_are_read_and_ssh_keys_work(stele, ledger, tmp_path):
    ssh, own, file = tmp_path / "ssh", tmp_path / "own", tmp_path / "export"
    age("-o", own, program="age-keygen")
    age("-t", "ed25519", "-N", "", "-f", ssh, program="ssh-keygen")
    public = ssh.with_suffix(".pub").read_text()
    piped, _ = start("export", ledger, "--recipient", public).communicate()
    plain = age("-d", "-i", ssh, data=piped)
    for options, identity in ((["-e", "-i", own], own), (["-a", "-r", public.strip()], ssh)):
        file.write_bytes(age(*options, data=gzip.compress(plain)))
        assert stele("verify", "--file", file, "--identity", identity).code == 0
    process = start("verify", "--file", "-", "--identity", ssh)
    assert (b"consistent" in process.communicate(piped)[0], process.returncode) == (True, 0)


@pytest.mark.parametrize("name", ["export.age", "export.gz.age"])
def test_an_unreadable_export_imports_nothing(stele, ledger, keys, other, tmp_path, name):
    file = tmp_path / name
    assert stele("export", ledger, "-o", file, "--recipient", keys[0].public).code == 0
    intact = file.read_bytes()
    for content, options, code, words in (
        (intact, [], 1, "--identity"),
        (intact, ["--identity", keys[1].file], 1, "other recipients"),
        (cut(intact), ["--identity", keys[0].file], 6, "cut or altered"),
        (altered(intact), ["--identity", keys[0].file], 6, "cut or altered"),
    ):
        file.write_bytes(content)
        for command in (("verify", "--file", file), ("import", file, "--endpoints", other.url)):
            refused = stele(*command, *options)
            assert (refused.code, words in refused.err, refused.out) == (code, True, "")
    assert other.ask("GET", f"/v1/ledgers/{ledger}").status == 404
    assert "age" not in [each.name for each in threading.enumerate()]


def test_an_export_to_a_full_disk_fails(stele, ledger, keys, tmp_path):
    export, file = ("export", ledger, "--recipient", keys[0].public, "-o"), tmp_path / "export.age"
    full = limited(1000, *export, file)
    assert (full.returncode, "cannot write" in full.stderr, [*tmp_path.glob("export*")]) == (1, True, [])
    assert "No space left" in stele(*export, "/dev/full").err


@pytest.mark.parametrize("name", ["export.age", "export.gz.age"])
def test_an_overtaken_export_is_extended_without_plaintext_on_disk(
    stele, ledger, keys, other, tmp_path, monkeypatch, name
):
    file, export, left = tmp_path / "out" / name, BlockingLedger.export, ["a", "b"]
    file.parent.mkdir()

    def overtaken(journal, first, *end, **options):
        if first:
            return export(journal, first, *end, **options)
        journal.put("t", left[-1], {})
        head = next(export(journal, first, *end, **options))
        journal.erase("t", left.pop(), "all", reason="meanwhile")
        return iter([head, *list(export(journal, 0, json.loads(head)["to"]))[1:]])

    with monkeypatch.context() as patch:
        patch.setattr(BlockingLedger, "export", overtaken)
        patch.setattr(exporting, "TemporaryFile", lambda dir: (tmp_path / "tail").open("w+b"))
        exported = stele("export", ledger, "-o", file, "--recipient", keys[0].public)
    assert (exported.code, left, [*file.parent.iterdir()]) == (0, [], [file])
    assert (tmp_path / "tail").read_bytes().startswith(b"age-encryption.org/")
    assert file.read_bytes().count(b"\n-> X25519 ") == 1
    assert stele("import", file, "--identity", keys[0].file, "--endpoints", other.url).code == 0


def test_a_failed_export_to_a_stream_does_not_decrypt(stele, ledger, keys, tmp_path, monkeypatch):
    def failing(journal, *span, **options):
        yield next(export(journal, *span, **options))
        yield from [b'{"header":{},"info":{},"revisions":[]}'] * 50_000
        raise ServerFailed("the node has stopped")

    export, file = BlockingLedger.export, tmp_path / "stream"
    monkeypatch.setattr(BlockingLedger, "export", failing)
    with file.open("wb") as stream:
        failed = stele("export", ledger, "-o", f"/dev/fd/{stream.fileno()}", "--recipient", keys[0].public)
    assert (failed.code, file.stat().st_size > 100_000) == (1, True)
    with pytest.raises(subprocess.CalledProcessError):
        age("-d", "-i", keys[0].file, file)
