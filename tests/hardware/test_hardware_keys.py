"""Keys in a PKCS#11 token, used in this process as a program would."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from stele.format.note import SigningKey, sign_note
from stele.hardware import (
    HardwareKey,
    KeyRefused,
    KeyUri,
    TokenUnavailable,
    keys_in,
    token,
)
from stele.key_files.private_keys import (
    PrivateKeyInvalid,
    encode_private_key,
    load_or_create_key,
    read_private_keys,
)
from stele.verify.note import VerifierKey, open_note
from tests.hardware.softhsm import PIN, SoftHsm, lossy_module
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture
def key(softhsm: SoftHsm) -> HardwareKey:
    return HardwareKey.create(softhsm.uri(softhsm.token(), "log"))


def until_it_signs(key: HardwareKey) -> bytes:
    def signature():
        with suppress(TokenUnavailable):
            return key.sign(b"again")

    return eventually(signature, "the token is back")


def test_a_key_signs_notes_that_verify(key: HardwareKey) -> None:
    signer = SigningKey("board/alice", key)
    note = sign_note("approved\n", signer)
    assert open_note(note, [VerifierKey.parse(signer.verifier_key())]).text == "approved\n"
    assert key.failure is None


def test_a_key_is_found_by_its_uri_and_never_leaves(softhsm: SoftHsm, key: HardwareKey) -> None:
    found = HardwareKey.open(str(key.uri))
    assert found.public_key() == key.public_key()
    assert [str(each.uri) for each in keys_in(key.uri)] == [str(key.uri)]
    with pytest.raises(KeyRefused, match="does not leave its token"):
        key.private_bytes_raw()
    with pytest.raises(KeyRefused, match="the key already exists"):
        HardwareKey.create(key.uri)
    with pytest.raises(KeyRefused, match="no such Ed25519 key"):
        HardwareKey.open(softhsm.uri(key.uri.token or "", "other"))


def test_a_token_that_was_taken_out_is_reported_and_taken_up_again(
    softhsm: SoftHsm, key: HardwareKey
) -> None:
    key.sign(b"before")
    with softhsm.taken_out():
        with pytest.raises(TokenUnavailable, match="the token was not found"):
            key.sign(b"without")
        assert "the token was not found" in (key.failure or "")
    until_it_signs(key)
    assert key.failure is None


def test_a_module_that_lost_its_connection_is_reinitialized(
    key: HardwareKey, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(token, "RETRY_S", 0.0)
    outage = tmp_path / "outage"
    remote = HardwareKey.open(replace(key.uri, module_path=str(lossy_module(tmp_path, outage))))
    remote.sign(b"before")
    outage.touch()
    for _ in range(2):
        with pytest.raises(TokenUnavailable, match="DeviceError"):
            remote.sign(b"without")
    outage.unlink()
    assert remote.sign(b"after") == key.sign(b"after")


def test_a_token_that_hangs_costs_one_deadline(
    softhsm: SoftHsm, key: HardwareKey, monkeypatch: pytest.MonkeyPatch
) -> None:
    key.sign(b"before")
    monkeypatch.setattr(token, "CALL_TIMEOUT_S", 0.5)
    with softhsm.hanging():
        with pytest.raises(TokenUnavailable, match=r"does not answer.*restart this process"):
            key.sign(b"held up")
        monkeypatch.setattr(token, "CALL_TIMEOUT_S", 3_600.0)  # A second wait would hang.
        with pytest.raises(TokenUnavailable, match="does not answer"):
            key.sign(b"refused at once")
    until_it_signs(key)


def test_a_wrong_pin_is_tried_once_and_never_shown(
    softhsm: SoftHsm, key: HardwareKey, monkeypatch: pytest.MonkeyPatch
) -> None:
    with softhsm.taken_out(), pytest.raises(TokenUnavailable):
        key.sign(b"x")  # Ends the session in which the PIN was given.
    monkeypatch.setenv("STELE_PIN", "hunter2hunter2")
    monkeypatch.setattr(token, "RETRY_S", 0.0)
    uri = softhsm.uri(key.uri.token or "", "log", "env:STELE_PIN")
    said = []
    for _ in range(12):  # More often than a token forgives.
        with pytest.raises(KeyRefused, match="PIN") as refused:
            HardwareKey.open(uri)
        said.append(str(refused.value))
    assert "hunter2" not in "".join(said)
    monkeypatch.setenv("STELE_PIN", PIN)
    assert HardwareKey.open(uri).public_key() == key.public_key()


def test_a_key_file_names_it_and_is_read_without_the_token(
    softhsm: SoftHsm, key: HardwareKey, tmp_path: Path
) -> None:
    path = tmp_path / "log-key.pem"
    in_file = Ed25519PrivateKey.generate()
    path.write_bytes(encode_private_key(in_file) + encode_private_key(key))
    path.chmod(0o600)
    with softhsm.taken_out():
        found = read_private_keys(path)
    assert [each.public_key() for each in found] == [in_file.public_key(), key.public_key()]
    path.write_text(f"{key.uri}\n")
    with pytest.raises(PrivateKeyInvalid, match="without its public key"):
        read_private_keys(path)


def test_signers_name_a_key_in_hardware_where_a_file_stands(key: HardwareKey) -> None:
    assert load_or_create_key(Path(str(key.uri))).public_key() == key.public_key()


def test_a_pin_is_read_from_a_file_that_windows_saved(tmp_path: Path) -> None:
    file = tmp_path / "pin"
    file.write_bytes("1234 ü\r\n".encode("utf-8-sig"))
    file.chmod(0o600)
    assert KeyUri(module_path="/m.so", pin_source=f"file:{file}").pin() == "1234 ü"


def test_what_a_file_holds_instead_of_a_private_key_is_named(tmp_path: Path) -> None:
    key, file = Ed25519PrivateKey.generate(), tmp_path / "id_ed25519"
    file.touch(mode=0o600)
    public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    of_ssh = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    for content, kind in ((public, "PUBLIC KEY"), (of_ssh, "OPENSSH PRIVATE KEY")):
        file.write_bytes(content)
        with pytest.raises(PrivateKeyInvalid, match=f"it holds: {kind}"):
            load_or_create_key(file)


def test_a_module_that_cannot_be_loaded_is_named() -> None:
    with pytest.raises(TokenUnavailable, match="cannot be loaded"):
        HardwareKey.open("pkcs11:object=log?module-path=/nowhere.so")
