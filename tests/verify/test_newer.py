"""A newer version's record asks for an upgrade. The same member, added afterwards, raises the alarm."""

import json

import pytest

from stele.client import Client, ClientOutdated, TrustPolicy, VerificationFailed
from stele.format import block
from stele.format.canonical import canonicalize
from stele.verify import NewerFormat, VerificationError, VerifierKey, verify_export
from tests.audit.test_auditor import audited, served
from tests.client.log import Log
from tests.client.served import serving
from tests.commands import stele
from tests.verify.journal import Write

SEQ = 3
CHANGES = {
    "header": ("header_bytes", lambda served: served["header"], {"zone": 1}),
    "kind": ("header_bytes", lambda served: served["header"], {"kind": "merge"}),
    "format": ("header_bytes", lambda served: served["header"], {"format": 2}),
    "leaf": ("leaf_bytes", lambda served: served["revisions"][0]["leaf"], {"zone": 1}),
    "information": ("information_bytes", lambda served: served["info"], {"zone": 1}),
}


@pytest.fixture(params=[True, False], ids=["newer", "tampered"])
def is_newer(request):
    return request.param


@pytest.fixture(params=CHANGES)
def log(request, is_newer, monkeypatch):
    encoder, record_of, members = CHANGES[request.param]
    made, encode = Log(), getattr(block, encoder)
    with monkeypatch.context() as patch:
        if is_newer:
            patch.setattr(block, encoder, lambda *a, **k: canonicalize(json.loads(encode(*a, **k)) | members))
        assert made.put("k", {"n": 1}) == SEQ
    made.put("later", {})
    record_of(made.journal.blocks[SEQ]).update(members)
    return made


def test_files(log, is_newer, tmp_path):
    prover = log.prover()
    receipt = prover.receipt("block", prover.block(SEQ), block=log.journal.blocks[SEQ])
    (tmp_path / "receipt.json").write_text(json.dumps(receipt | {"ledger": log.key.name}))
    (tmp_path / "export").write_bytes(b"".join(log.journal.export()))
    for what in (["--file", tmp_path / "export"], [tmp_path / "receipt.json"]):
        done = stele("verify", *what, "--verifier-key", log.key.verifier_key())
        assert (done.code, "upgrade" in done.err, done.out) == (1 if is_newer else 6, is_newer, ""), done.err


@pytest.mark.parametrize("log", ["header", "kind", "leaf"], indirect=True)
async def test_a_verified_read(log, is_newer):
    async with serving(log.handle) as url, Client(url, trust=TrustPolicy(log.key.verifier_key())) as client:
        with pytest.raises(ClientOutdated if is_newer else VerificationFailed):
            await client.ledger("cars").get("default", "k")


async def test_an_audit_and_a_verified_export(log, is_newer, tmp_path):
    expected = ClientOutdated if is_newer else VerificationFailed
    with pytest.raises(expected):
        await audited(served(log), tmp_path)
    assert any(tmp_path.glob("evidence*")) != is_newer
    async with serving(served(log)) as url, Client(url, trust=TrustPolicy(log.key.verifier_key())) as client:
        with pytest.raises(expected):
            _ = [line async for line in client.ledger("cars").export(0, log.size, verify=True)]


@pytest.mark.parametrize("is_newer", [True])
def test_a_newer_record_hides_no_tampering(log):
    key, lines = VerifierKey.parse(log.key.verifier_key()), log.journal.export()
    true = Log()
    true.put("k", {"n": 1})
    true.put("later", {})
    for forged in (
        [each.replace(b'"later"', b'"other"') for each in lines],
        [true.journal.export()[0], *lines[1:]],
    ):
        with pytest.raises(VerificationError) as caught:
            verify_export(forged, key)
        assert not isinstance(caught.value, NewerFormat)


def test_a_newer_export():
    with pytest.raises(NewerFormat):
        verify_export([json.dumps(Log().journal.start() | {"export": 2}).encode()], None)


def test_an_export_with_a_newer_type_in_a_declaration():
    log = Log()
    entry = {
        "name": "t",
        "indexes": [],
        "state": "active",
        "declaration": {"fields": [{"type": "UUID", "name": "a"}]},
    }
    log.journal.append([Write("$tables@0", "t", entry)])
    log.put("later", {})
    with pytest.raises(NewerFormat):
        verify_export(log.journal.export(), VerifierKey.parse(log.key.verifier_key()))
