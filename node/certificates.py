"""A certificate authority for one cluster, and the certificates of its nodes.

All files are in one folder: `ca.pem` and `ca-key.pem`, for each node `<id>.pem` and `<id>-key.pem`, and for
each client certificate `clients/<principal>.pem`.

A node needs `ca.pem` and its own two files. `ca-key.pem` can certify new members, so it must not be copied to
the nodes. Certificates follow RFC 5280; their identities have the form that consensus/wire/tls.py reads.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ec import (
    SECP256R1,
    EllipticCurvePrivateKey,
    generate_private_key,
)
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from consensus.wire.tls import CredentialFiles, member_uri
from node.access.http_tls import principal_uri
from stele.common.drafts import one_writer
from stele.common.files import write_private, write_together
from stele.key_files.pem import plain_pem

AUTHORITY_VALID_DAYS = 3_650

_AUTHORITY = "ca"
_LOOPBACK = ("localhost", "127.0.0.1", "::1")
_BACKDATED = timedelta(days=1)
"""Certificates are valid from one day before their creation, so that a node whose clock is hours behind can
start with a new one. This is no risk: the key did not exist earlier. The days until expiry count from
creation."""


class CertificatesFailed(Exception):
    """The certificates cannot be created. The message never shows a file's contents."""


@dataclass(frozen=True, slots=True)
class Validity:
    """The validity period of a certificate."""

    not_before: datetime
    not_after: datetime

    @classmethod
    def days(cls, days: int) -> Validity:
        now = datetime.now(UTC)
        return cls(now - _BACKDATED, now + timedelta(days=days))


@dataclass(frozen=True, slots=True)
class Issued:
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: EllipticCurvePrivateKey

    def certificate_pem(self) -> bytes:
        return self.certificate.public_bytes(Encoding.PEM)

    def key_pem(self) -> bytes:
        return self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def new_authority(cluster: str, validity: Validity) -> Issued:
    """Create a self-signed CA that can issue node and client certificates, but no intermediate CAs."""
    key = generate_private_key(SECP256R1())
    name = _name("certificate authority", cluster)
    builder = (
        _builder(name, name, key, validity)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
    )
    return Issued(builder.sign(key, SHA256()), key)


def new_member(
    authority: Issued, cluster: str, node_id: str, validity: Validity, hosts: Sequence[str] = ()
) -> Issued:
    """The certificate of a node, for replication links and for its HTTP API.

    `hosts` are the names and addresses by which clients reach the node; the loopback ones are added.
    """
    uri = x509.UniformResourceIdentifier(member_uri(cluster, node_id))
    names = [uri, *map(_host_name, dict.fromkeys((*hosts, *_LOOPBACK)))]
    both_ends = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    return _certified(authority, _name("node", node_id), names, both_ends, validity)


def new_client(authority: Issued, cluster: str, principal: str, validity: Validity) -> Issued:
    """A client certificate that authenticates this principal to the HTTP API."""
    names = [x509.UniformResourceIdentifier(principal_uri(cluster, principal))]
    usage = [ExtendedKeyUsageOID.CLIENT_AUTH]
    return _certified(authority, _name("principal", principal), names, usage, validity)


def _host_name(host: str) -> x509.GeneralName:
    """The subject alternative name for an IP address or a DNS name. Raises CertificatesFailed."""
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        pass
    try:
        return x509.DNSName(host)
    except ValueError as error:
        raise CertificatesFailed(f"{host!r} is not a host name in its ASCII form") from error


def _certified(
    authority: Issued,
    subject: x509.Name,
    names: Sequence[x509.GeneralName],
    usage: Sequence[x509.ObjectIdentifier],
    validity: Validity,
) -> Issued:
    """Create a key and its certificate, which expires no later than its authority."""
    key = generate_private_key(SECP256R1())
    issuer = authority.certificate
    validity = Validity(validity.not_before, min(validity.not_after, issuer.not_valid_after_utc))
    issuer_key = x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.key.public_key())
    builder = (
        _builder(subject, issuer.subject, key, validity)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usage), critical=False)
        .add_extension(issuer_key, critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
    )
    return Issued(builder.sign(authority.key, SHA256()), key)


def credential_files(folder: Path, node_id: str) -> CredentialFiles:
    """The paths of a node's files in a folder of certificates."""
    return CredentialFiles(
        authority=folder / f"{_AUTHORITY}.pem",
        certificate=folder / f"{node_id}.pem",
        key=folder / f"{node_id}-key.pem",
    )


def create(
    folder: Path,
    cluster: str,
    node_ids: Sequence[str],
    days: int,
    hosts: Mapping[str, Sequence[str]] | None = None,
) -> list[str]:
    """Create the authority, and certificates for nodes without one.

    `hosts` maps node ids to the hosts where clients reach their HTTP API. Returns the nodes that got a
    certificate. Raises CertificatesFailed, also when the folder belongs to another cluster.
    """
    for each in node_ids:
        # The folder also has log-key.pem, and NODE-key.pem for each node.
        if each in (_AUTHORITY, "log") or each.endswith("-key"):
            raise CertificatesFailed(
                f"no node can be named {each!r}: its files would have the names of others"
            )
    try:
        folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        with one_writer(folder / _AUTHORITY):
            files = credential_files(folder, _AUTHORITY)
            if not files.certificate.exists() and not files.key.exists():
                write(files, new_authority(cluster, Validity.days(AUTHORITY_VALID_DAYS)))
            if not files.certificate.exists():
                raise CertificatesFailed(
                    f"{files.certificate} is missing: copy it from a node. If the command that created "
                    f"{files.key} was interrupted, give another folder"
                )
            authority = read_authority(folder, cluster)
            made = [each for each in node_ids if not credential_files(folder, each).certificate.exists()]
            for node_id in made:
                issued = new_member(
                    authority, cluster, node_id, Validity.days(days), (hosts or {}).get(node_id, ())
                )
                write(credential_files(folder, node_id), issued)
    except OSError as error:
        raise CertificatesFailed(f"{error.filename or folder}: {error.strerror}") from error
    return made


def renew(
    folder: Path,
    cluster: str,
    node_ids: Sequence[str],
    days: int,
    *,
    within_days: int,
    hosts: Mapping[str, Sequence[str]] | None = None,
) -> list[str]:
    """Replace the keys and certificates that expire in at most `within_days`, or have other `hosts`.

    Nodes that are not in `hosts` keep theirs. Running nodes reload the files by themselves. Returns the nodes
    that got a new certificate. Raises CertificatesFailed.
    """
    hosts = hosts or {}
    renewed: list[str] = []
    try:
        authority = read_authority(folder, cluster)
        with one_writer(folder / _AUTHORITY):
            for node_id in node_ids:
                files = credential_files(folder, node_id)
                former = _read_certificate(files.certificate)
                expires = former.not_valid_after_utc - datetime.now(UTC) <= timedelta(days=within_days)
                if expires or node_id in hosts:
                    names = hosts.get(node_id) or _hosts_of(former)
                    write(files, new_member(authority, cluster, node_id, Validity.days(days), names))
                    renewed.append(node_id)
    except OSError as error:
        raise CertificatesFailed(f"{error.filename or folder}: {error.strerror}") from error
    return renewed


def create_client(folder: Path, cluster: str, principal: str, days: int) -> Path:
    """Create a client certificate for a principal, with its key in the same file.

    An earlier certificate stays valid. Returns the file's path. Raises CertificatesFailed.
    """
    path = folder / "clients" / f"{principal}.pem"
    try:
        issued = new_client(read_authority(folder, cluster), cluster, principal, Validity.days(days))
        path.parent.mkdir(exist_ok=True, mode=0o700)
        write_private(path, issued.certificate_pem() + issued.key_pem())
    except OSError as error:
        raise CertificatesFailed(f"{error.filename or folder}: {error.strerror}") from error
    return path


def _hosts_of(certificate: x509.Certificate) -> list[str]:
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return [*names.get_values_for_type(x509.DNSName), *map(str, names.get_values_for_type(x509.IPAddress))]


def write(files: CredentialFiles, issued: Issued) -> None:
    """Write the key, then the certificate.

    A node that reloads between the two writes keeps its old key and certificate (consensus/wire/tls.py).
    """
    write_together({files.key: issued.key_pem(), files.certificate: issued.certificate_pem()}, mode=0o600)


def _read_certificate(path: Path) -> x509.Certificate:
    """Read the first certificate of a file. Raises OSError and CertificatesFailed."""
    try:
        return x509.load_pem_x509_certificate(plain_pem(path.read_bytes()))
    except ValueError as error:
        raise CertificatesFailed(f"{path} holds no PEM certificate that can be read") from error


def read_authority(folder: Path, cluster: str) -> Issued:
    """Load and check the cluster's CA certificate and key. Raises OSError and CertificatesFailed."""
    files = credential_files(folder, _AUTHORITY)
    certificate = _read_certificate(files.certificate)
    try:
        key = load_pem_private_key(plain_pem(files.key.read_bytes()), password=None)
    except (ValueError, TypeError) as error:
        raise CertificatesFailed(f"{files.key} is not an unencrypted PEM private key") from error
    if not isinstance(key, EllipticCurvePrivateKey) or key.public_key() != certificate.public_key():
        raise CertificatesFailed(f"{files.key} is not the key of {files.certificate}")
    if certificate.subject != _name("certificate authority", cluster):
        raise CertificatesFailed(f"{files.certificate} is not the authority of cluster {cluster!r}")
    return Issued(certificate, key)


def _name(role: str, of: str) -> x509.Name:
    """A subject name, for display only: nodes check the subject alternative name."""
    return x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, "Stele"),
            x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, role),
            x509.NameAttribute(NameOID.COMMON_NAME, of),
        ]
    )


def _builder(
    subject: x509.Name, issuer: x509.Name, key: EllipticCurvePrivateKey, validity: Validity
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(validity.not_before)
        .not_valid_after(validity.not_after)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )
