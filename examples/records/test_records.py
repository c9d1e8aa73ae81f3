"""The archive on three nodes, with a sign-in provider on the loopback."""

import random
import subprocess
import sys
from base64 import b64encode
from contextlib import ExitStack
from datetime import date
from pathlib import Path

import pytest

import records
from chaos.checkers.traces import files_with
from stele.client import BlockingClient, Forbidden, Gone, TrustPolicy
from stele.format.attachment import CHUNK_SIZE_BYTES
from tests.node.provider import Provider

pytestmark = pytest.mark.extended

SCHEMA = Path(__file__).with_name("schema")
ROLES = {"doctors": ("reader", "writer"), "reception": ("reader",), "privacy": ("reader", "eraser")}


def unique_text():
    """A text that compression leaves whole, so that a search of files finds it."""
    return "".join(chr(0x4E00 + random.randrange(20_000)) for _ in range(24))


def stele(*arguments):
    command = [sys.executable, "-m", "stele.cli", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.fixture
def provider():
    with Provider() as running:
        yield running


@pytest.fixture
def cluster(stele_start, provider):
    started = stele_start(3, **provider.settings, read_log_tables=["clinic/*"], read_log_file="reads.jsonl")
    with BlockingClient(started.endpoints, token=started.token) as admin:
        admin.create_ledger("clinic")
        admin.ledger("clinic").apply_schema(SCHEMA)
        for group, roles in ROLES.items():
            for role in roles:
                admin.add_grant(f"group:{group}", role, ledger="clinic")
    return started


@pytest.fixture
def policy_file(cluster, tmp_path, monkeypatch):
    monkeypatch.setenv("STELE_ENDPOINTS", ",".join(cluster.endpoints))
    monkeypatch.setenv("STELE_TOKEN", cluster.token)
    monkeypatch.setenv("HOME", str(tmp_path))
    made = stele("policy", "make", "clinic", "-o", tmp_path / "clinic.policy")
    assert made.returncode == 0, made.stderr
    return tmp_path / "clinic.policy"


@pytest.fixture
def sign_in(cluster, provider, policy_file):
    """A function that signs a member of a group in, and returns their ledger."""
    with ExitStack() as stack:

        def signed_in(group):
            provider.add_user(group, email=f"{group}@example.com", groups=[group])
            trust = TrustPolicy.parse(policy_file.read_text())
            client = BlockingClient(cluster.endpoints, token=provider.issued(group), trust=trust)
            return stack.enter_context(client).ledger("clinic")

        yield signed_in


def store_patient(ledger, patient, folder, size_bytes):
    """Returns the file of the patient's finding, and bytes of everything that was stored about them."""
    first_name, name, reason, summary, withdrawn, file_name = texts = [unique_text() for _ in range(6)]
    content = random.randbytes(size_bytes)
    file = folder / f"{file_name}.pdf"
    file.write_bytes(content)
    records.admit(ledger, patient, first_name, date(1970, 1, 1))
    records.rename(ledger, patient, name, reason=reason)
    records.add_finding(ledger, f"{patient}.1", patient, summary, file)
    ledger.put("findings", f"other-{patient}", {"patient": patient, "summary": withdrawn})
    records.withdraw_finding(ledger, f"other-{patient}", reason="wrong test")
    # Each chunk of a file is stored in base64.
    pieces = [b64encode(content[start : start + 24]) for start in range(0, size_bytes, 19 * CHUNK_SIZE_BYTES)]
    return file, [each.encode() for each in texts] + pieces


def found_on_nodes(cluster, traces):
    return [bool(files_with(folder, trace)) for folder in cluster.folders for trace in traces]


def test_records_are_traced_and_one_patient_is_erased(cluster, sign_in, policy_file, tmp_path):
    doctor, reception, privacy = map(sign_in, ROLES)
    file, traces = store_patient(doctor, "p-1", tmp_path, 20_000_000)
    other_file, other_traces = store_patient(doctor, "p-2", tmp_path, 1_000)
    (tmp_path / "record.receipt").write_bytes(doctor.receipt("patients", "p-2"))
    (tmp_path / "file.receipt").write_bytes(doctor.attachment_receipt("findings", "p-2.1", other_file.name))

    reception.download("findings", "p-1.1", file.name, tmp_path / "copy.pdf")
    assert (tmp_path / "copy.pdf").read_bytes() == file.read_bytes()
    with pytest.raises(Forbidden):
        records.rename(reception, "p-1", "Another Name", reason="none")

    changed = records.changes(privacy, "patients", "p-1")
    assert [each.principal for each in changed] == ["user:doctors@example.com"] * 2
    assert [each.what for each in changed] == ["admission", traces[2].decode()]
    log_files = [folder / "reads.jsonl" for folder in cluster.folders]
    readers = {each.principal for each in records.reads(log_files, "clinic", "findings", "p-1.1")}
    assert readers == {"user:reception@example.com"}

    assert all(found_on_nodes(cluster, traces))
    result = records.erase_patient(privacy, "p-1", ticket="4711", list_file=tmp_path / "4711.json")
    assert not result.kept
    assert not any(found_on_nodes(cluster, traces))
    assert all(found_on_nodes(cluster, other_traces))
    with pytest.raises(Gone):
        reception.download("findings", "p-1.1", file.name, tmp_path / "gone.pdf")

    for proof in (["4711.json"], ["record.receipt"], ["file.receipt", "--attachment", other_file]):
        checked = stele("verify", tmp_path / proof[0], *proof[1:], "--policy", policy_file)
        assert checked.returncode == 0, checked.stderr
    assert reception.get("patients", "p-2").data["name"] == other_traces[1].decode()
