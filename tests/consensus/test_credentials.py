"""Certificate, key and authority of one member: which files are refused, and how new ones are taken up."""

from __future__ import annotations

import codecs
import logging
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from consensus.errors import CredentialsInvalid
from consensus.wire.tls import CredentialFiles, MutualTls
from node import certificates
from node.certificates import Validity, credential_files, new_authority, new_member
from node.trust.timestamping import read_authorities
from stele.cli.options.connection import Connection
from stele.common.files import write_private
from stele.key_files.private_keys import encode_private_key, read_private_keys

DAY = Validity.days(1)
PAST = Validity(datetime.now(UTC) - timedelta(days=9), datetime.now(UTC) - timedelta(days=1))


@pytest.fixture
def files(tmp_path: Path) -> CredentialFiles:
    certificates.create(tmp_path, "test", ["n0", "n1"], days=1)
    return credential_files(tmp_path, "n0")


def load(files: CredentialFiles) -> MutualTls:
    return MutualTls(files, cluster="test", node_id="n0")


def check_invalid(files: CredentialFiles, said: str) -> None:
    with pytest.raises(CredentialsInvalid, match=said) as refused:
        load(files)
    assert "PRIVATE" not in str(refused.value)
    assert "SECRET" not in str(refused.value)


@pytest.mark.parametrize("mode", [0o644, 0o604, 0o610, 0o660])
def test_a_key_that_others_may_read_is_refused(files: CredentialFiles, mode: int) -> None:
    files.key.chmod(mode)
    check_invalid(files, f"n0-key.pem is open to others \\(mode 0{mode:o}\\).* chmod 600 {files.key}")


def test_files_from_a_kubernetes_secret(files: CredentialFiles, tmp_path: Path) -> None:
    """They are links into a directory of the present version, and readable by the group of the pod."""
    version, mounted = tmp_path / "..2026_11_23", tmp_path / "mounted"
    version.mkdir()
    mounted.mkdir()
    links = []
    for path in (files.authority, files.certificate, files.key):
        path.chmod(0o440)
        path.rename(version / path.name)
        (mounted / path.name).symlink_to(version / path.name)
        links.append(mounted / path.name)
    secret = CredentialFiles(*links)
    assert load(secret).not_after_s > 0
    secret.key.chmod(0o444)  # What a Secret without defaultMode has.
    check_invalid(secret, "mode 0444.* set defaultMode: 0440")


SAVED = {
    "by Notepad": lambda pem: codecs.BOM_UTF8 + pem.replace(b"\n", b"\r\n"),
    "by Notepad as Unicode": lambda pem: pem.decode().replace("\n", "\r\n").encode("utf-16"),
    "from a mail": lambda pem: (
        "Grüße!\r\n\r\n".encode("latin-1") + pem.replace(b"\n", b"\r\n") + b"--\r\nAda\r\n"
    ),
    "with an indent": lambda pem: b"  " + pem.replace(b"\n", b"\n  "),
    "in two files that were joined": lambda pem: (codecs.BOM_UTF8 + pem) * 2,
}
"""Ways in which people save PEM files. OpenSSL passes over the first block in some of them."""


@pytest.mark.parametrize("saved", SAVED.values(), ids=SAVED)
def test_pem_files_that_were_saved_by_other_programs(
    files: CredentialFiles, tmp_path: Path, saved: Callable[[bytes], bytes]
) -> None:
    for path in (files.authority, files.certificate, files.key):
        write_private(path, saved(path.read_bytes()))
    assert load(files).not_after_s > 0
    certificates.create(tmp_path, "test", ["n2"], days=1)  # The authority's key is unchanged.
    write_private(tmp_path / "ca-key.pem", saved((tmp_path / "ca-key.pem").read_bytes()))
    certificates.create(tmp_path, "test", ["n3"], days=1)

    assert read_authorities(files.authority)
    connection = Connection(ca_file=files.authority, certificate_file=tmp_path / "client.pem")
    write_private(tmp_path / "client.pem", files.certificate.read_bytes() + files.key.read_bytes())
    if saved is not SAVED["by Notepad as Unicode"]:  # The second mark is text within UTF-16.
        assert connection.tls() is not None

    key = Ed25519PrivateKey.generate()
    write_private(tmp_path / "log-key.pem", saved(encode_private_key(key)))
    assert read_private_keys(tmp_path / "log-key.pem")[0].public_key() == key.public_key()


def test_files_that_are_not_there_or_not_what_they_should_be(files: CredentialFiles, tmp_path: Path) -> None:
    for part, said in (
        ("authority", "ca.pem"),
        ("certificate", "n0.pem and .*n0-key.pem are not"),
        ("key", "n0-key.pem are not"),
    ):
        path: Path = getattr(files, part)
        content = path.read_bytes()
        path.write_bytes(b"SECRET")
        check_invalid(files, said)
        path.unlink()
        check_invalid(files, path.name)
        write_private(path, content)
        load(files)


def test_the_credentials_of_another_are_refused_at_start(files: CredentialFiles, tmp_path: Path) -> None:
    own = certificates.read_authority(tmp_path, "test")
    for issued, said in (
        (new_member(own, "test", "n1", DAY), "certificate of urn:stele:test:node:n1, not of"),
        (new_member(own, "other", "n0", DAY), "certificate of urn:stele:other:node:n0, not of"),
        (new_member(own, "test", "n0", PAST), "certificate has expired"),
        (new_member(new_authority("test", DAY), "test", "n0", DAY), "does not verify against"),
        (own, "n0.pem"),
    ):
        certificates.write(files, issued)
        check_invalid(files, said)


def test_a_certificate_without_its_key_is_refused(files: CredentialFiles, tmp_path: Path) -> None:
    other_key = credential_files(tmp_path, "n1").key
    check_invalid(CredentialFiles(files.authority, files.certificate, other_key), "are not a PEM certificate")


def test_renewed_files_are_taken_up_and_broken_ones_are_not(
    files: CredentialFiles, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    tls = load(files)
    first = tls.server_context()
    assert tls.server_context() is first
    key = files.key.read_bytes()
    write_private(files.key, b"SECRET")
    assert tls.server_context() is first
    assert tls.client_context() is not None
    assert [each.levelno for each in caplog.records] == [logging.ERROR]
    assert "SECRET" not in caplog.text
    assert f"{files.key} are not a PEM certificate" in tls.refused
    write_private(files.key, key)
    assert tls.refused == ""
    second = tls.server_context()
    assert second is not first
    expires_s = tls.not_after_s
    assert certificates.renew(tmp_path, "test", ["n0"], days=2, within_days=9) == ["n0"]
    renewed = tls.server_context()
    assert renewed is not second
    assert tls.not_after_s > expires_s
    certificates.write(files, new_member(certificates.read_authority(tmp_path, "test"), "test", "n0", PAST))
    assert tls.server_context() is renewed
    assert "certificate has expired" in tls.refused
