"""A short, changed or foreign archive never passes for a whole one."""

import re
import shutil
from contextlib import closing

import msgspec
import obstore
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from obstore.exceptions import GenericError, PermissionDeniedError

from consensus.log import record
from consensus.log.durable_log import DurableLog
from node.restore import checked_restore
from node.stamps import Stamps
from node.trust.keys.key_journal import RecordedKeys
from node.trust.keys.key_rotation import add_log_key, rotate_log
from node.trust.keys.signing_keys import load_log_keys
from stele.backup.archive import Archive
from stele.backup.repository import Repository
from stele.backup.segment import Body, Served, SignedHead, digest, message
from stele.encryption import Identities, Recipients
from stele.format.canonical import canonicalize
from stele.format.errors import InvalidNote
from stele.format.key_statement import reset_log_text
from stele.format.note import SigningKey, sign_note
from stele.verify.key_history import KEYS_TABLE
from storage.commands import Operation, Transact, encode_group
from storage.store import Store
from tests.advice.following import advised
from tests.archive.archiving import NewNode, Site, segments_in, steled, succeeds
from tests.commands import stele

pytestmark = pytest.mark.system

KEYS = ["a", "b", "c"]


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    """A lost cluster whose archive has each of KEYS in a segment of its own, after a key rotation."""
    site = Site(tmp_path_factory.mktemp("made"))
    try:
        (site.former_key,) = load_log_keys(site.node.config.log_key_path)
        follower = site.follow()
        add_log_key(site.node.config)
        rotate_log(site.node.config)
        for key in KEYS:
            site.put(key)
            follower.catch_up()
        succeeds(site.stele("backup", "create", site.folder / "backups"))
    finally:
        site.stop()
    return site


@pytest.fixture
def place(made, tmp_path):
    return shutil.copytree(made.place, tmp_path / "place")


def restore(made, place, *options):
    return NewNode(made.folder).restore(place, "--policy", made.policy, *options)


def segment_with(place, key):
    archive = Archive(Repository(str(place)))
    (name,) = [
        each
        for each in archive.names(archive.chain_ids()[0])
        if b'{"key":"%b"}' % key.encode() in b"".join(archive.read(each).body(Identities()).records)
    ]
    return place / name.path


def forged_put(ledger="books"):
    stamps = Stamps()
    at = stamps.now_us()
    put = Operation("put", "t", "forged", b"{}", stamps.salt())
    return encode_group([Transact(ledger, stamps.transaction_id(at), at, "root", (put,))], at)


def append(place, key, *, named=None, payload=None, checkpoints=()):
    """Continue the archive with a put, in a segment that `key` signs and that names the key `named`."""
    archive = Archive(Repository(str(place)))
    end = archive.read(archive.end(archive.chain_ids()[0])).head
    entry = record.encode(end.last + 1, 1 << 20, record.Kind.REGULAR, payload or forged_put())
    body = Body([entry], list(checkpoints)).encoded()
    head = msgspec.structs.replace(
        end,
        after=end.last,
        previous=end.end,
        last=end.last + 1,
        end=digest(entry),
        at_us=end.at_us + 1,
        is_current=False,
        body_size_bytes=len(body),
        body_sha256=digest(body),
        log_key=named or key.public_key().public_bytes_raw(),
    )
    encoded = msgspec.msgpack.encode(head)
    archive.store(Served(SignedHead(encoded, key.sign(message(encoded))), body, ""), head, Recipients())
    return end


def _flip(offset):
    def change(path, _):
        content = bytearray(path.read_bytes())
        content[offset] ^= 1
        path.write_bytes(content)

    return change


def _swap(path, other):
    content = path.read_bytes()
    path.write_bytes(other.read_bytes())
    other.write_bytes(content)


def _rehashed(path, other):
    """Another body, with a right hash of the stored bytes."""
    magic, own, foreign = (
        path.read_bytes()[:16],
        *(msgspec.msgpack.decode(each.read_bytes()[16:]) for each in (path, other)),
    )
    path.write_bytes(magic + msgspec.msgpack.encode([own[0], *foreign[1:]]))


DAMAGE = {
    "deleted": lambda path, _: path.unlink(),
    "cut": lambda path, _: path.write_bytes(path.read_bytes()[:-9]),
    "emptied": lambda path, _: path.write_bytes(b""),
    "extended": lambda path, _: path.write_bytes(path.read_bytes() + b"\0"),
    "head changed": _flip(60),
    "body changed": _flip(-9),
    "body replaced": _rehashed,
    "reordered": _swap,
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_damaged_segment_stops_a_restore_unless_the_time_precedes_it(made, place, damage):
    DAMAGE[damage](segment_with(place, "b"), segment_with(place, "c"))
    assert stele("backup", "verify", place).code == 6
    text = restore(made, place).refused(1)
    earlier = restore(made, place, *advised(r"add (--until \S+)", text), "--yes")
    assert earlier.documents() == ["a"]
    assert "unknown: acts" in earlier.text


def test_list_and_check_backup_show_a_missing_segment(made, place):
    def until():
        (base,) = succeeds(stele("backup", "list", place, "--archive", "-o", "json")).json
        return base["restores_until"]

    whole = until()
    segment_with(place, "b").unlink()
    assert until() < whole
    assert restore(made, place, "--until", until(), "--yes").documents() == ["a"]
    restore(made, place, "--until", whole, "--yes").refused(1, "are missing")
    assert steled("check-backup", place, "--policy", made.policy).code == 1


def test_a_base_without_segments_is_restored_only_on_request(made, place):
    shutil.rmtree(place / "archive/log")
    assert stele("backup", "verify", place).code == 6
    text = restore(made, place).refused(1, "missing")
    given = *advised(r"give the place (\S+)", text), *advised(r"with (--backup \S+)", text)
    assert restore(made, *given).documents() == []


@pytest.mark.parametrize("failure", [GenericError("500"), PermissionDeniedError("403"), FileNotFoundError()])
@pytest.mark.parametrize("key", [pytest.param("b", marks=pytest.mark.extended), "c"])
def test_a_failed_download_is_not_the_end(made, place, monkeypatch, failure, key):
    failing, get = segment_with(place, key).name, obstore.get

    def fail(store, path, **options):
        if path.endswith(failing):
            raise failure
        return get(store, path, **options)

    monkeypatch.setattr(obstore, "get", fail)
    restore(made, place).refused(1 if isinstance(failure, FileNotFoundError) else 2, failing)


def test_a_folder_that_cannot_be_listed_is_not_the_end(made, place):
    folder = segments_in(place)[-1].parent
    folder.with_name("00000000001").symlink_to(folder)
    restore(made, place).refused(2, "00000000001")


def test_only_the_current_log_key_can_append(made, place, tmp_path):
    stranger = Ed25519PrivateKey.generate()
    (current,) = [
        each
        for each in load_log_keys(made.node.config.log_key_path)
        if each.public_key() != made.former_key.public_key()
    ]
    forgers = {
        "no log key of this cluster": (stranger, None),
        "differs from what was signed": (stranger, current.public_key().public_bytes_raw()),
        "had been replaced": (made.former_key, None),
    }
    for text, (key, named) in forgers.items():
        copy = shutil.copytree(place, tmp_path / text)
        append(copy, key, named=named)
        restore(made, copy).refused(1, text)
        assert steled("check-backup", copy, "--policy", made.policy).code == 1
    append(place, current)
    holder = restore(made, place)
    assert "forged" in holder.documents()
    assert re.search(r"books: .* [1-9] signed by the log key alone", holder.text)


def test_segments_of_another_cluster_with_the_same_key_are_refused(made, place, tmp_path):
    (tmp_path / "other").mkdir()
    shutil.copy(made.node.config.log_key_path, tmp_path / "other")
    other = Site(tmp_path / "other")
    try:
        follower = other.follow()
        other.put(*map(str, range(40)))
        follower.catch_up()
    finally:
        other.stop()
    own = segments_in(place)[-1].parent
    for each in segments_in(other.place):
        shutil.copy(each, own)
    restore(made, place).refused(1)


def forging(monkeypatch, change):
    """Alter each backup after its download, as a forger with matching hashes would have."""
    download = checked_restore.restore

    def forged(repository, backup, folder, *arguments, **options):
        download(repository, backup, folder, *arguments, **options)
        with closing(Store.open(folder, ignore_mark=True)) as store:
            change(store, DurableLog(store.raft_rows))

    monkeypatch.setattr(checked_restore, "restore", forged)


def test_a_block_that_was_added_to_a_base_is_refused(made, place, monkeypatch):
    def add_block(store, _):
        store.machine._applied_index -= 1
        store.machine.apply(store.machine.applied_index + 1, forged_put())

    forging(monkeypatch, add_block)
    restore(made, place).refused(1, "the base may be forged")


@pytest.mark.parametrize("folder", ["place", "backups"])
def test_an_entry_that_was_added_to_a_backups_log_is_dropped(made, monkeypatch, folder):
    def add_entry(_, log):
        log.append_new(log.last_term, record.Kind.REGULAR, forged_put())
        log.sync()

    forging(monkeypatch, add_entry)
    restored = restore(made, made.folder / folder)
    assert restored.documents() == KEYS
    with closing(Store.open(restored.data_dir)) as store:
        log = DurableLog(store.raft_rows)
        entries = log.records(log.first_index, count_max=10_000, size_bytes_max=1 << 30)
    assert not any(b"forged" in each for each in entries)


def test_a_segments_message_is_never_the_text_of_a_note():
    signed = message(b"any head")
    with pytest.raises(InvalidNote):
        SigningKey("bank/books", Ed25519PrivateKey.generate()).sign(signed[:17].decode() + "\n1\nroot\n")


def test_a_forger_cannot_make_its_key_the_log_key_by_a_reset(made, place):
    with closing(Store.open(made.node.config.data_dir, ignore_mark=True)) as store:
        name = RecordedKeys(store).history().log.name
    stranger, stamps = Ed25519PrivateKey.generate(), Stamps()
    signer, at = SigningKey(name, stranger), stamps.now_us()
    document = canonicalize({"statement": sign_note(reset_log_text(signer.verifier_key()), signer)})
    put = Operation("put", KEYS_TABLE, "log", document, stamps.salt())
    reset = Transact("$system", stamps.transaction_id(at), at, "root", (put,))
    append(place, stranger, payload=encode_group([reset], at))
    assert steled("check-backup", place, "--policy", made.policy).code == 1
    restore(made, place).refused(1, "no log key of this cluster")
