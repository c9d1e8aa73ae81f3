"""Timestamps of an outside authority, made by OpenSSL: recorded, put into receipts, and checked offline."""

from __future__ import annotations

import json
import socket
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import product
from pathlib import Path
from threading import Thread
from typing import Any, cast

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from rfc3161_client import TimestampRequestBuilder

from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.trust import timestamping
from node.trust.keys.key_rotation import add_log_key, rotate_log
from node.trust.timestamping import in_der_order
from stele.cli.main import run
from stele.client import BlockingClient, NotFound
from stele.client import TrustPolicy as Policy
from stele.client.models import Timestamp
from stele.format.canonical import canonicalize
from stele.report.timestamps import Coverage
from stele.verify.errors import InvalidTimestamp
from stele.verify.note import VerifierKey, open_note, split_note
from stele.verify.policy import TrustPolicy
from stele.verify.receipt import verify_receipt
from stele.verify.timestamp import check_stamped, parse_authorities, stated_by, verify_timestamp
from storage.commands import Operation
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system


SETTINGS = """
[tsa]
default_tsa = own
[own]
serial = serial
signer_digest = sha256
default_policy = 1.2.3.4.1
digests = sha256, sha384, sha512
ess_cert_id_alg = sha256
"""


class Authority(ThreadingHTTPServer):
    """Answers with what `openssl ts -reply` makes, certificates in the order of their chain."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.redirect = ""
        self.replayed = b""
        folder.mkdir()
        self.ca_file = folder / "ca.pem"
        self._write_files()
        super().__init__(("127.0.0.1", 0), _Intake)
        Thread(target=self.serve_forever, daemon=True).start()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_port}"

    def _write_files(self) -> None:
        root_key, key = [rsa.generate_private_key(65537, 2048) for _ in range(2)]
        root, name = [
            x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, each)]) for each in ("root", "time.example")
        ]
        now = datetime.now(UTC)

        def certificate(subject: x509.Name, public_key: rsa.RSAPublicKey, use: x509.ExtensionType) -> bytes:
            return (
                x509.CertificateBuilder(root, subject, public_key, x509.random_serial_number())
                .not_valid_before(now - timedelta(days=1))
                .not_valid_after(now + timedelta(days=1))
                .add_extension(use, critical=True)
                .sign(root_key, hashes.SHA256())
                .public_bytes(serialization.Encoding.PEM)
            )

        constraints = x509.BasicConstraints(ca=True, path_length=None)
        self.ca_file.write_bytes(certificate(root, root_key.public_key(), constraints))
        # It is longer than the root's, so DER would have it last.
        usage = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.TIME_STAMPING])
        (self.folder / "signer.pem").write_bytes(certificate(name, key.public_key(), usage))
        (self.folder / "key.pem").write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.PKCS8,
                serialization.NoEncryption(),
            )
        )
        (self.folder / "openssl.cnf").write_text(SETTINGS)
        (self.folder / "serial").write_text("01\n")

    def reply(self, query: bytes) -> bytes:
        (self.folder / "query").write_bytes(query)
        command = "openssl ts -reply -config openssl.cnf -queryfile query"
        signer = "-signer signer.pem -inkey key.pem -chain ca.pem"
        return subprocess.run(
            [*command.split(), *signer.split()], cwd=self.folder, check=True, capture_output=True
        ).stdout

    def stamp(self, text: str) -> bytes:
        openssl = ["openssl", "ts", "-query", "-cert"]
        query = subprocess.run(openssl, input=text.encode(), check=True, capture_output=True).stdout
        return in_der_order(self.reply(query))


class _Intake(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        authority, query = cast(Authority, self.server), self.rfile.read(int(self.headers["Content-Length"]))
        answer, redirect = authority.replayed or authority.reply(query), authority.redirect
        self.send_response(307 if redirect else 200)
        self.send_header("Location", redirect)
        self.send_header("Content-Type", "application/timestamp-reply")
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, format: str, *args: object) -> None:
        """Nothing on the terminal."""


@pytest.fixture
def authority(tmp_path: Path) -> Iterator[Authority]:
    made = Authority(tmp_path / "authority")
    yield made
    made.shutdown()
    made.server_close()


@pytest.fixture
def node(authority: Authority, tmp_path: Path) -> Iterator[ServedNode]:
    directory = tmp_path / "node"
    directory.mkdir()
    settings = {
        "timestamp_url": authority.url,
        "timestamp_ca_file": authority.ca_file,
        "timestamp_interval_s": 0.05,
    }
    served = ServedNode(directory, settings).start()
    yield served
    served.stop()


def test_a_receipt_gets_a_timestamp_that_holds_offline(
    node: ServedNode, authority: Authority, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    ledger, of_keys = node.ledger("deeds"), node.size(SYSTEM_LEDGER)
    node.ask("PUT", f"/v1/ledgers/{ledger}/tables/cars/documents/a", {"n": 1})
    key = node.ask("GET", f"/v1/ledgers/{ledger}").json["verifier_key"]
    policy = TrustPolicy((VerifierKey.parse(key),))
    with BlockingClient(node.url, trust=Policy(key)) as client:
        receipt = client.ledger(ledger).receipt("cars", "a")
        eventually(lambda: _timestamped(client, ledger, receipt) is not None, "a timestamp")
        stamped = client.ledger(ledger).timestamped(receipt)
    assert node.size(SYSTEM_LEDGER) == of_keys, "clients replay it, so nothing else may make it grow"
    authorities = parse_authorities(authority.ca_file.read_bytes())
    existed_at = verify_receipt(stamped, policy, authorities).existed_at
    assert existed_at is not None
    assert abs(existed_at - datetime.now(UTC)) < timedelta(minutes=1)
    assert verify_receipt(receipt, policy, authorities).existed_at is None

    openssl = ["openssl", "ts", "-query", "-data", str(authority.ca_file), "-cert"]
    query = subprocess.run(openssl, check=True, capture_output=True).stdout
    of_another_text = in_der_order(authority.reply(query))
    refusal = bytes.fromhex("30053003020102")
    for token in (b"", refusal, of_another_text):
        altered = json.loads(stamped)
        altered["timestamp"]["token"] = b64encode(token).decode()
        with pytest.raises(InvalidTimestamp):
            verify_receipt(json.dumps(altered).encode(), policy)

    other = Authority(tmp_path / "other")
    other.shutdown()
    with pytest.raises(InvalidTimestamp, match="is invalid"):
        verify_receipt(stamped, policy, parse_authorities(other.ca_file.read_bytes()))

    file = tmp_path / "receipt.json"
    file.write_bytes(stamped)
    command = ["verify", str(file), "--key", key, "--timestamp-ca-file", str(authority.ca_file), "-o", "json"]
    assert run([*command, "--before", "2999-01-01T00:00:00Z"]) == 0
    assert json.loads(capsys.readouterr().out)["existed_at"] == existed_at.isoformat()
    assert run([*command, "--before", "2026-01-01T00:00:00Z"]) == 6

    command = ["receipt", "timestamp", ledger, str(file), "--endpoints", node.url, "--verifier-key", key]
    file.write_bytes(receipt)
    assert run([*command, "--timestamp-ca-file", str(other.ca_file)]) == 6
    assert file.read_bytes() == receipt
    # A second authority's token for the same checkpoint stands for one that the server does not have.
    members = json.loads(stamped)
    stamp = members["timestamp"]
    stamp["token"] = b64encode(other.stamp(stamp["note"])).decode()
    file.write_text(json.dumps(members))
    assert run(command) == 0
    assert json.loads(file.read_text()) == members


@pytest.mark.slow
def test_the_receipt_of_a_statement_gets_a_timestamp(node, authority, tmp_path):
    ledger, policy, file = node.ledger("sums"), str(tmp_path / "policy"), str(tmp_path / "receipt.json")
    assert run(["policy", "make", ledger, "--endpoints", node.url, "-o", policy]) == 0
    trusting = ["--endpoints", node.url, "--policy", policy]
    for statement in ("CREATE TABLE t (n INT)", "CREATE PROVABLE INDEX ON t (n)", "INSERT INTO t {'n': 1}"):
        assert run(["query", ledger, statement, *trusting]) == 0
    assert run(["receipt", "query", ledger, "SELECT n FROM t", "-o", file, *trusting]) == 0
    verify = ["verify", file, "--policy", policy, "--timestamp-ca-file", str(authority.ca_file)]
    before = [*verify, "--before", "2999-01-01T00:00:00Z"]
    assert run(before) == 6
    eventually(lambda: run(["receipt", "timestamp", ledger, file, *trusting]) == 0, "a stamp")
    assert run(before) == 0


def test_before_demands_that_the_signatures_of_the_policy_were_stamped(
    node: ServedNode, authority: Authority, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    ledger, policy, file = node.ledger("deeds"), tmp_path / "policy", tmp_path / "receipt.json"
    node.ask("PUT", f"/v1/ledgers/{ledger}/tables/cars/documents/a", {"n": 1})
    assert run(["policy", "make", ledger, "--endpoints", node.url, "-o", str(policy)]) == 0
    trusting = ["--endpoints", node.url, "--policy", str(policy)]
    assert run(["receipt", "get", ledger, "cars", "a", "-o", str(file), *trusting]) == 0
    eventually(lambda: run(["receipt", "timestamp", ledger, str(file), *trusting]) == 0, "a stamp")
    members = json.loads(file.read_text())
    note = members["timestamp"].pop("note")
    verify = ["verify", str(file), "--policy", str(policy), "--timestamp-ca-file", str(authority.ca_file)]
    before = [*verify, "--before", "2999-01-01T00:00:00Z"]
    assert run(before) == 0

    def write(data: str, **shown: str) -> None:
        stamp = {**members["timestamp"], "token": b64encode(authority.stamp(data)).decode(), **shown}
        file.write_text(json.dumps({**members, "timestamp": stamp}))
        capsys.readouterr()

    text, lines = split_note(note)
    without_cosigners, without_log = f"{text}\n{lines[0]}\n", note.replace(f"{lines[0]}\n", "")
    for stamped in (text, without_cosigners, without_log):
        write(stamped, **({} if stamped == text else {"note": stamped}))
        assert run(before) == 6
        assert "--accept-text-timestamp" in capsys.readouterr().err
        assert run([*before, "--accept-text-timestamp"]) == 0
        assert "stolen keys" in capsys.readouterr().err
        assert run([*verify, "-o", "json"]) == 0
        assert json.loads(capsys.readouterr().out)["signed_at"] == "not proved"
        write(stamped, note=note)  # The signatures were added after the timestamp.
        assert run([*before, "--accept-text-timestamp"]) == 6

    # Genuine signatures of another checkpoint say nothing about this one.
    node.ask("PUT", f"/v1/ledgers/{ledger}/tables/cars/documents/b", {"n": 2})
    assert run(["receipt", "get", ledger, "cars", "b", "-o", str(file), *trusting]) == 0
    other = json.loads(file.read_text())["proof"]["checkpoint"]
    write(other, note=other)
    assert run(before) == 6


def test_new_signatures_of_an_idle_ledger_get_another_timestamp(node: ServedNode) -> None:
    ledger = node.ledger("idle")
    node.ask("PUT", f"/v1/ledgers/{ledger}/tables/cars/documents/a", {"n": 1})
    stamps = []
    for is_rotated in (False, True):
        if is_rotated:
            assert add_log_key(node.config)
            rotate_log(node.config)
        key = node.ask("GET", f"/v1/ledgers/{ledger}").json["verifier_key"]
        with BlockingClient(node.url, trust=Policy(key)) as client:
            receipt = client.ledger(ledger).receipt("cars", "a")
            eventually(partial(_has_timestamp, client, ledger, receipt), "a timestamp")
            stamps.append(json.loads(client.ledger(ledger).timestamped(receipt))["timestamp"])
            assert open_note(stamps[-1]["note"], [VerifierKey.parse(key)])
            earliest = client.ledger(ledger).timestamped(receipt, accept_text=True)
            assert json.loads(earliest)["timestamp"] == stamps[0]
    assert stamps[0]["size"] == stamps[1]["size"]


@pytest.mark.parametrize("payload", [b"{}", b'{"note":"a\\n\\nb","root":"","token":""}'])
def test_an_unreadable_timestamp_stops_nothing(
    tmp_path: Path, authority: Authority, monkeypatch: pytest.MonkeyPatch, payload: bytes
) -> None:
    """A compromised leader can write such a row, and it cannot be deleted."""
    junk = iter([payload])

    def put(op: Any, table: str, key: str, written: bytes, salt: bytes) -> Operation:
        return Operation(op, table, key, next(junk, written), salt)

    monkeypatch.setattr(timestamping, "Operation", put)
    settings = {"timestamp_url": authority.url, "timestamp_ca_file": authority.ca_file}
    node = ServedNode(tmp_path, {**settings, "timestamp_interval_s": 0.05}).start()
    try:
        page = f"/v1/ledgers/{node.ledger('deeds')}/timestamps"
        assert node.ask("GET", "/v1/ledgers/deeds/checkpoint").status == 200
        eventually(lambda: bool(node.ask("GET", page).json["signed"]), "a timestamp")
        assert all(each["token"] for each in node.ask("GET", page).json["signed"])
    finally:
        node.stop()


@pytest.mark.extended
def test_timestamps_of_an_earlier_version_are_still_served(
    tmp_path: Path, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    def without_note(members: dict[str, str]) -> bytes:
        token = authority.stamp(split_note(members["note"])[0])
        return canonicalize({"root": members["root"], "token": b64encode(token).decode()})

    def old_put(op: Any, table: str, key: str, payload: bytes, salt: bytes) -> Operation:
        return Operation(op, table, key.rpartition("-")[0], payload, salt)

    settings = {
        "timestamp_url": authority.url,
        "timestamp_ca_file": authority.ca_file,
        "timestamp_interval_s": 0.05,
    }
    with monkeypatch.context() as old:
        old.setattr(timestamping, "SIGNED_TABLE", timestamping.TEXTS_TABLE)
        old.setattr(timestamping, "canonicalize", without_note)
        old.setattr(timestamping, "Operation", old_put)
        node = ServedNode(tmp_path, settings).start()
        try:
            ledger = node.ledger("old")
            node.ask("PUT", f"/v1/ledgers/{ledger}/tables/cars/documents/a", {"n": 1})
            key = node.ask("GET", f"/v1/ledgers/{ledger}").json["verifier_key"]
            with BlockingClient(node.url, trust=Policy(key)) as client:
                receipt = client.ledger(ledger).receipt("cars", "a")
                eventually(partial(_has_timestamp, client, ledger, receipt), "a timestamp")
        finally:
            node.stop()
    node = ServedNode(tmp_path, settings).start()
    try:
        page = f"/v1/ledgers/{ledger}/timestamps?limit=1&from_size={node.size(ledger)}"
        eventually(lambda: bool(node.ask("GET", page).json.get("signed")), "a signed timestamp")
        assert [sorted(each) for each in node.ask("GET", page).json["timestamps"]] == [
            ["root", "size", "token"]
        ]
        with BlockingClient(node.url, trust=Policy(key)) as client:
            found = [client.ledger(ledger).timestamped(receipt, accept_text=each) for each in (True, False)]
    finally:
        node.stop()
    policy, roots = TrustPolicy((VerifierKey.parse(key),)), parse_authorities(authority.ca_file.read_bytes())
    of_text, of_note = [verify_receipt(each, policy, roots) for each in found]
    assert of_text.existed_at is not None
    assert of_text.signed_at is None
    assert of_note.signed_at is not None


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore")  # The library warns of odd certificates.
def test_no_changed_byte_of_a_reply_raises_another_error(authority: Authority) -> None:
    """A node would stop, and anybody on the path to the authority can change a byte."""
    roots, reply = parse_authorities(authority.ca_file.read_bytes()), authority.stamp("a checkpoint")
    true_time = verify_timestamp(reply, "a checkpoint", roots)
    for place, bit in product(range(len(reply)), (1, 0x80)):
        changed = reply[:place] + bytes([reply[place] ^ bit]) + reply[place + 1 :]
        with suppress(InvalidTimestamp):
            assert verify_timestamp(in_der_order(changed), "a checkpoint", roots) == true_time
        with suppress(InvalidTimestamp):
            check_stamped(changed, "a checkpoint")
            stated_by(changed)


@pytest.mark.extended
def test_a_redirect_of_the_authority_is_an_alarm(node: ServedNode, authority: Authority) -> None:
    authority.redirect = "http://a%3Ab:c@127.0.0.1:1/"
    assert node.ask("GET", f"/v1/ledgers/{node.ledger('redirected')}/checkpoint").status == 200
    eventually(lambda: "307" in node.alarms().get("timestamps-failing", ""), "an alarm")
    assert node.fatal == []


@pytest.mark.extended
def test_an_authority_that_times_out_is_an_alarm_with_a_reason(
    tmp_path: Path, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(timestamping, "TIMESTAMP_TIMEOUT_S", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        settings = {
            "timestamp_url": url,
            "timestamp_ca_file": authority.ca_file,
            "timestamp_interval_s": 0.05,
        }
        node = ServedNode(tmp_path, settings).start()
        try:
            assert node.ask("GET", f"/v1/ledgers/{node.ledger('slow')}/checkpoint").status == 200
            eventually(lambda: "timestamps-failing" in node.alarms(), "an alarm")
        finally:
            node.stop()


def test_a_timestamp_far_from_the_clock_is_an_alarm(node: ServedNode, authority: Authority) -> None:
    (authority.folder / "openssl.cnf").write_text(f"{SETTINGS}accuracy = secs:3600\n")
    ledger = node.ledger("late")
    assert node.ask("GET", f"/v1/ledgers/{ledger}/checkpoint").status == 200
    eventually(lambda: "clock" in node.alarms().get("timestamps-failing", ""), "an alarm")
    assert node.ask("GET", f"/v1/ledgers/{ledger}/timestamps").json == {"timestamps": [], "signed": []}


def test_the_reply_to_another_request_is_an_alarm(node: ServedNode, authority: Authority) -> None:
    authority.replayed = b"no timestamp"
    ledger = node.ledger("replayed")

    def is_refused() -> bool:
        authority.replayed = authority.stamp(client.ledger(ledger).checkpoint().note)
        return b"lacks the nonce" in node.ask("GET", "/readyz").body

    with BlockingClient(node.url) as client:
        eventually(is_refused, "an alarm")


def test_the_accuracy_of_a_timestamp_counts(authority: Authority) -> None:
    (authority.folder / "openssl.cnf").write_text(f"{SETTINGS}accuracy = secs:3600\n")
    roots = parse_authorities(authority.ca_file.read_bytes())
    late = verify_timestamp(authority.stamp("a checkpoint"), "a checkpoint", roots) - datetime.now(UTC)
    assert timedelta(minutes=59) < late <= timedelta(hours=1)


def test_a_receipt_of_former_keys_gets_a_timestamp(node: ServedNode) -> None:
    ledger = node.ledger("titles")
    node.ask("PUT", f"/v1/ledgers/{ledger}/tables/cars/documents/a", {"n": 1})
    key = node.ask("GET", f"/v1/ledgers/{ledger}").json["verifier_key"]
    with BlockingClient(node.url, trust=Policy(key)) as client:
        receipt = client.ledger(ledger).receipt("cars", "a")
    assert add_log_key(node.config)
    rotate_log(node.config)
    key = node.ask("GET", f"/v1/ledgers/{ledger}").json["verifier_key"]
    with BlockingClient(node.url, trust=Policy(key)) as client:
        eventually(lambda: _timestamped(client, ledger, receipt) is not None, "a timestamp")


def test_a_report_shows_which_blocks_an_authority_has_seen(
    node: ServedNode, authority: Authority, tmp_path: Path
) -> None:
    ledger = node.ledger("loans")
    node.ask("PUT", f"/v1/ledgers/{ledger}/tables/cars/documents/a", {"n": 1})
    with BlockingClient(node.url) as client:
        size = client.ledger(ledger).checkpoint().size
        eventually(lambda: any(client.ledger(ledger).timestamps(size)), "a timestamp")
    other = Authority(tmp_path / "other")
    other.shutdown()
    command = ["report", "create", ledger, "--endpoints", node.url, "--begin", "2026-01-01", "--file"]
    found = {}
    for ca_file in (authority.ca_file, other.ca_file, None):
        options = [] if ca_file is None else ["--timestamp-ca-file", str(ca_file)]
        assert run([*command, str(tmp_path / "report"), *options]) == (6 if ca_file == other.ca_file else 0)
        found[ca_file] = json.loads((tmp_path / "report.json").read_text())["journal"]["timestamps"]
    known, unknown, unchecked = found.values()
    assert known["blocks"] == known["covered"] == unchecked["covered"] == size
    (named,) = known["authorities"]
    assert (named["name"], named["timestamps"], named["invalid"]) == ("time.example", len(known["stamps"]), 0)
    assert known["stamps"][-1]["size"] == size
    assert (known["checked"], unchecked["checked"], unknown["covered"]) == (True, False, 0)
    assert unknown["authorities"][0]["invalid"] == len(known["stamps"])


def test_a_second_certificate_of_the_signer_is_refused(authority: Authority) -> None:
    (authority.folder / "text").write_text("a checkpoint")
    openssl = ["openssl", "ts", "-query", "-cert", "-data", str(authority.folder / "text")]
    query = subprocess.run(openssl, check=True, capture_output=True).stdout
    roots = parse_authorities(authority.ca_file.read_bytes())
    assert verify_timestamp(in_der_order(authority.reply(query)), "a checkpoint", roots)
    (real,) = parse_authorities((authority.folder / "signer.pem").read_bytes())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "a qualified authority with a longer name")])
    alike = (
        x509.CertificateBuilder(
            real.issuer, name, real.public_key(), real.serial_number, extensions=[*real.extensions]
        )
        .not_valid_before(real.not_valid_before_utc)
        .not_valid_after(real.not_valid_after_utc)
        .sign(rsa.generate_private_key(65537, 2048), hashes.SHA256())
    )
    with authority.ca_file.open("ab") as chain:
        chain.write(alike.public_bytes(serialization.Encoding.PEM))
    with pytest.raises(InvalidTimestamp, match="several certificates"):
        verify_timestamp(in_der_order(authority.reply(query)), "a checkpoint", roots)


def test_gaps_and_timestamps_of_another_journal_are_reported(authority: Authority) -> None:
    roots = [bytes([size]) * 32 for size in range(4)]

    def stamps(start: int) -> Iterator[Timestamp]:
        for size in range(start, 4):
            text = f"bank/loans\n{size}\n{b64encode(roots[size]).decode()}\n"
            yield Timestamp(size, roots[size].hex(), authority.stamp(text))

    now = datetime.now(UTC)
    certificates = parse_authorities(authority.ca_file.read_bytes())

    def examined(shown: list[bytes]) -> Coverage:
        coverage = Coverage("bank/loans", certificates, stamps, now.isoformat())
        for seq, days in enumerate((9, 2, -3, -3)):
            at = (now - timedelta(days=days)).isoformat()
            coverage.append(seq, at, lambda: shown[seq], is_of_period=seq > 0)  # noqa: B023
        return coverage

    found = examined(roots[1:] + roots[:1])
    timestamps = found.finish()
    assert (found.fault, timestamps.blocks, timestamps.covered) == ("", 3, 2)
    assert [(each.first_seq, each.last_seq) for each in timestamps.gaps] == [(1, 1)]
    assert timestamps.slowest_seq == 1
    assert (timestamps.earliest_seq, round(timestamps.longest_lead_s / 86_400)) == (2, 3)
    assert "the first 3 blocks" in examined([*roots[1:3], bytes(32), bytes(32)]).fault


def _has_timestamp(client: BlockingClient, ledger: str, receipt: bytes) -> bool:
    return _timestamped(client, ledger, receipt) is not None


def _timestamped(client: BlockingClient, ledger: str, receipt: bytes) -> bytes | None:
    try:
        return client.ledger(ledger).timestamped(receipt)
    except NotFound:
        return None


@pytest.mark.extended
def test_an_authority_with_only_sha256_is_served_by_a_setting(authority, tmp_path):
    (authority.folder / "openssl.cnf").write_text(SETTINGS.replace(", sha384, sha512", ""))
    refusal = authority.reply(TimestampRequestBuilder().data(b"a").build().as_bytes())
    with pytest.raises(InvalidTimestamp, match="digest algorithm"):
        verify_timestamp(refusal, "a", parse_authorities(authority.ca_file.read_bytes()))
    settings = {"timestamp_url": authority.url, "timestamp_ca_file": authority.ca_file}
    with ServedNode(tmp_path, settings | {"timestamp_interval_s": 0.05, "timestamp_hash": "sha256"}) as node:
        ledger = node.ledger("deeds")
        key = node.ask("GET", f"/v1/ledgers/{ledger}").json["verifier_key"]
        with BlockingClient(node.url, trust=Policy(key)) as client:
            receipt = client.ledger(ledger).receipt("cars", "a")
            eventually(lambda: _timestamped(client, ledger, receipt) is not None, "a timestamp")
