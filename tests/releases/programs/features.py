"""Use the features of 0.2.0. Arguments: steps, which run in the current folder.

The variables of `stele` name the cluster, and OTHER the URL of a second one.
"""

import io
import json
import os
import random
import shlex
import ssl
import sys
import time
from contextlib import redirect_stdout
from itertools import islice
from pathlib import Path

import msgspec

from stele.cli.main import run
from stele.client import ApprovalRule, BlockingClient, Put, SteleError, TrustPolicy, Update, Write
from stele.format.note import SigningKey, sign_note

try:
    from stele.key_files.private_keys import load_or_create_key
except ModuleNotFoundError:  # This program also runs with releases that predate the package.
    from stele.private_keys import load_or_create_key

FILE = random.Random(1).randbytes(2_000_000)
WAIT_S = 60
TRUST = "--policy policy"
OTHER = os.environ["OTHER"]

ADA, BEN, EVE = (SigningKey(name, load_or_create_key(Path(f"{name}.pem"))) for name in ("ada", "ben", "eve"))


def stele(command, code=0):
    with redirect_stdout(io.StringIO()) as out:
        assert run(shlex.split(command)) == code, command
    return out.getvalue()


def connect(token_file="admin.token", *, verifying=True, certificate=None):  # noqa: S107
    tls = ssl.create_default_context(cafile=os.environ["STELE_CA_FILE"])
    if certificate:
        tls.load_cert_chain(certificate)
    return BlockingClient(
        os.environ["STELE_ENDPOINTS"],
        token=token_file and Path(token_file).read_text().strip(),
        tls=tls,
        trust=TrustPolicy.parse(Path("policy").read_text()) if verifying else None,
    )


def problem(request):
    """The type of the problem with which a request is refused, or None."""
    try:
        request()
    except SteleError as error:
        return error.problem.type.rpartition(":")[2]
    return None


def until(condition):
    deadline_s = time.monotonic() + WAIT_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.05)


def past():
    """Runs while the nodes' clocks are days behind."""
    with connect(verifying=False) as client:
        for name in ("books", "bank"):
            client.create_ledger(name)
        client.ledger("books").create_table("cars")
        bank = client.ledger("bank")
        bank.create_table("visits")
        bank.set_retention("visits", keep_days=1, erase_after_days=2)
        for key in ("expired", "held"):
            bank.with_context({"gate": key}).put("visits", key, {"guest": key})
        hold = bank.place_hold(
            "visits", key="held", reason="case 17", release_keys=[EVE.verifier_key()], release_quorum=1
        )
        Path("hold").write_text(str(hold.id))
    stele("policy make bank --required 2 -o policy")
    stele("policy make bank --required 2 -o first.policy")
    stele(f"receipt get bank visits held -o first.receipt {TRUST}")


def use():
    with connect() as client:
        bank = client.ledger("bank")
        until(lambda: problem(lambda: bank.get("visits", "expired")) == "erased")
        use_tables(bank)
        use_rules(client, bank)
        use_files(bank)
        use_ledgers(client)
        use_access()
        Path("seq").write_text(str(bank.info().size - 1))
        Path("position").write_text(list(islice(bank.changes("accounts", from_seq=0), 2))[-1].position)
        Path("sum.receipt").write_bytes(
            bank.query_receipt("SELECT SUM(amount) AS s FROM postings WHERE account = 'a1'")
        )
        stele(f"receipt get bank accounts ada -o stamped.receipt {TRUST}")
        size = bank.checkpoint().size
        until(lambda: list(bank.timestamps(from_size=size)))
    for command in (
        "receipt timestamp bank stamped.receipt --timestamp-ca-file authority/ca.pem",
        "receipt get bank accounts ada --history -o history.receipt",
        "receipt get bank accounts nobody -o absence.receipt",
        "receipt get bank orders done -o signed.receipt",
        "attachment receipt bank contracts c1 lease.pdf --output file.receipt",
        "erasure export bank --list-file erasures.list",
        "export bank -o bank.export",
        "audit bank --copy audit",
        "sink delta bank lake --once",
        "report create bank --begin 2020-01-01 --file report --signer eve --signing-key-file eve.pem",
    ):
        stele(f"{command} {TRUST}")
    stele("backup create backups --token-file backup.token")


def use_tables(bank):
    bank.query("CREATE TABLE accounts (balance DECIMAL(12, 2) NOT NULL CHECK (balance >= 0), iban STRING)")
    bank.create_index("accounts", "by_iban", ["iban"], unique=True)
    bank.put("accounts", "ada", {"balance": 10, "iban": "CH1"}, idempotency_key="put")
    bank.put("accounts", "ben", {"balance": 5, "iban": "CH2"})
    bank.with_context({"ticket": 812}).update("accounts", "ada", add={"balance": 2})
    bank.query("ALTER TABLE accounts ADD opened DATE")
    bank.write_many([Write([Update("accounts", "ben", set={"opened": "2026-03-29"})])])
    bank.transact(lambda tx: tx.put("accounts", "eve", {**tx.get("accounts", "ben").data, "iban": "CH3"}))
    bank.delete("accounts", "eve")
    bank.create_table("postings", ["account STRING", "amount DECIMAL(12, 2)"], closed=True, write_once=True)
    bank.query("CREATE PROVABLE INDEX by_account ON postings (account) SUM (amount)")
    lines = ({"key": f"p{n}", "data": {"account": f"a{n % 3}", "amount": n / 4}} for n in range(300))
    Path("postings.ndjson").write_text("".join(f"{json.dumps(each)}\n" for each in lines))
    stele("bulk bank postings postings.ndjson --idempotency-key load")
    until(lambda: bank.index("postings", "by_account").state == "ready")
    for table in ("dropped", "restored", "reused"):
        bank.create_table(table)
        bank.put(table, "k", {"in": table})
        bank.drop_table(table)
    bank.query("UNDROP TABLE restored")
    bank.create_table("reused")


def use_rules(client, bank):
    bank.create_table("orders")
    approvers = tuple(each.verifier_key() for each in (ADA, BEN, EVE))
    bank.set_approval_rules("orders", [ApprovalRule("put", 2, approvers)])
    for key, signers in (("done", (ADA, BEN)), ("waiting", (ADA,))):
        request = bank.request_put("orders", key, {"amount": 120})
        for each in signers:
            bank.approve(request, each)
    bank.create_table("patients")
    client.ledger("bank", signer=ADA).put("patients", "signed", {"patient": "P-1"})
    for key, patient in (("one", "P-2"), ("subject", "P-17"), ("later", "P-18"), ("case.1", "P-19")):
        bank.with_context({"user": key}).put("patients", key, {"patient": patient})
    bank.erase("patients", "one", "all", reason="asked")
    bank.place_hold("patients", prefix="case.", reason="case 18")
    stele(f"""erasure subject bank --table patients --where "patient = 'P-17'" --reason asked --yes
              --list-file subject.list {TRUST}""")
    bank.create_table("payslips")
    bank.set_retention("payslips", keep_days=3650)
    bank.put("payslips", "ada", {"net": 4200})


class Interrupted(Exception):
    pass


def interrupt(done_bytes, _):
    if done_bytes:
        raise Interrupted


def use_files(bank):
    bank.create_table("contracts")
    bank.attach("contracts", "c1", b"superseded", name="lease.pdf", data={"tenant": "u-17"})
    bank.attach("contracts", "c1", FILE, name="lease.pdf")
    Path("lease.pdf").write_bytes(FILE)
    bank.attach("contracts", "c2", b"erased", name="note.txt", data={})
    bank.erase("contracts", "c2", "all", reason="asked")
    try:
        bank.attach("contracts", "c3", FILE[::-1], name="plan.pdf", data={}, progress=interrupt)
    except Interrupted:
        return
    raise AssertionError("the upload has finished")


def use_ledgers(client):
    client.create_ledger("deleted", deletion_protection=False)
    client.delete_ledger("deleted")
    client.create_ledger("small", quota_size_bytes=100_000)
    with BlockingClient(OTHER) as other:
        for owner, name in ((other, "arrived"), (other, "imported"), (client, "left")):
            owner.create_ledger(name)
            owner.ledger(name).create_table("t")
            owner.ledger(name).put("t", "k", {"in": name})
    client.ledger("small").create_table("t")
    here, there = os.environ["STELE_ENDPOINTS"], f"--endpoints {OTHER}"
    stele(f"policy make arrived -o other.policy {there}")
    stele(f"""ledger move arrived {there} --policy other.policy
              --to {here} --target-policy policy --target-token-file admin.token""")
    stele(f"ledger move left {TRUST} --to {OTHER} --target-policy other.policy")
    stele(f"export imported -o imported.export --policy other.policy {there}")
    stele("import imported.export --policy other.policy --target-policy policy")
    stele("import qldb exports/dmv --digests exports/digests")


def use_access():
    for name in ("teller", "backup", "revoked"):
        stele(f"token create {name} --output {name}.token")
    stele(f"token revoke {Path('revoked.token').read_text().split('_')[1]}")
    stele("grant add backup backup")
    for principal in ("teller", "loader", "group:nurses"):
        stele(f"grant add {principal} reader --ledger bank --table accounts")
    Path("aws").write_text(stele("token aws"))


def answers():
    """Check the rules, and print what must never change."""
    with connect() as client:
        bank = client.ledger("bank")
        check_rules(client, bank)
        seq = int(Path("seq").read_text())
        tables = "accounts", "postings", "orders", "patients", "contracts", "visits", "restored", "reused"
        documents = ("accounts", "ada"), ("accounts", "eve"), ("patients", "one"), ("patients", "signed")
        with connect(verifying=False) as plain:
            ask = plain.ledger("bank").query
            found = {table: list(ask(f"SELECT * FROM {table}", as_of_seq=seq)) for table in tables}  # noqa: S608
            found["history"] = list(ask("SELECT h.data, h.metadata FROM history(accounts) AS h"))
            found["by index"] = list(ask("SELECT balance FROM accounts WHERE iban = 'CH3'", as_of_seq=seq))
            found["dmv"] = list(plain.ledger("dmv").query("SELECT * FROM history(Vehicle)"))
        found |= {
            "revisions": [
                (each.version, each.seq, each.data, each.principal, each.context)
                for document in documents
                for each in bank.history(*document)
            ],
            "sum": list(bank.query("SELECT SUM(amount) FROM postings WHERE account = 'a1'", complete=True)),
            "files": [(each.id, each.name) for each in bank.attachments("contracts", "c1", superseded=True)],
            "blocks": list(bank.blocks(0, limit=seq + 1)),
            "moved": [
                each.get("t", "k", as_of_seq=each.info().size - 1).data
                for each in map(client.ledger, ("arrived", "imported", "left"))
            ],
            "repeated": bank.put(
                "accounts", "ada", {"balance": 10, "iban": "CH1"}, idempotency_key="put"
            ).seq,
            "grants": [(each.principal, each.role, each.ledger, each.table) for each in client.grants()],
        }
        bank.download("contracts", "c1", "lease.pdf", "copy.pdf")
        assert Path("copy.pdf").read_bytes() == FILE
    print(msgspec.json.encode(found).decode())


def check_rules(client, bank):
    refused = [
        ("constraint-violation", lambda: bank.update("accounts", "ada", add={"balance": -100})),
        ("constraint-violation", lambda: bank.put("accounts", "x", {"balance": 1, "opened": "never"})),
        ("constraint-violation", lambda: bank.put("postings", "x", {"undeclared": 1})),
        ("unique-violation", lambda: bank.put("accounts", "x", {"balance": 1, "iban": "CH1"})),
        ("write-once", lambda: bank.delete("postings", "p1")),
        ("approval-required", lambda: bank.put("orders", "x", {})),
        ("held", lambda: bank.erase("patients", "case.1", "all", reason="asked")),
        ("held", lambda: bank.erase("visits", "held", "all", reason="asked")),
        ("retained", lambda: bank.erase("payslips", "ada", "all", reason="asked")),
        ("erased", lambda: bank.get("patients", "subject")),
        ("erased", lambda: bank.get("visits", "expired")),
        ("table-dropped", lambda: bank.put("dropped", "k", {})),
        (
            "idempotency-key-reused",
            lambda: bank.put("accounts", "ada", {"balance": 1}, idempotency_key="put"),
        ),
        ("ledger-read-only", lambda: client.ledger("left").put("t", "k", {})),
        ("ledger-unknown", lambda: client.ledger("deleted").info()),
        ("quota-exceeded", lambda: client.ledger("small").put("t", "k", {"text": FILE[:100_000].hex()})),
        ("deletion-protected", lambda: client.delete_ledger("small")),
    ]
    assert (found := [problem(request) for _, request in refused]) == [each for each, _ in refused], found
    for credentials in (
        {"token_file": "teller.token"},
        {"token_file": "nurse.jwt"},
        {"token_file": None, "certificate": "tls/clients/loader.pem"},
    ):
        with connect(**credentials) as reader:
            assert reader.ledger("bank").get("accounts", "ada").data["balance"] == 12
            assert problem(lambda: reader.ledger("bank").get("payslips", "ada")) == "forbidden"
    for token_file in ("revoked.token", None):
        with connect(token_file) as stranger:
            assert problem(stranger.ledgers) == "unauthenticated"


def finish():
    """Continue what `use` has begun."""
    with connect() as client:
        bank = client.ledger("bank")
        (waiting,) = bank.approvals()
        bank.approve(waiting, BEN)
        assert bank.get("orders", "waiting").data == {"amount": 120}

        done = []
        bank.attach(
            "contracts", "c3", FILE[::-1], name="plan.pdf", data={}, progress=lambda n, _: done.append(n)
        )
        assert done[0] > 0, "the upload began anew"
        bank.download("contracts", "c3", "plan.pdf", "plan.pdf")
        assert Path("plan.pdf").read_bytes() == FILE[::-1]

        hold = bank.hold("visits", int(Path("hold").read_text()))
        assert problem(lambda: bank.release_hold("visits", hold.id))
        bank.release_hold("visits", hold.id, [sign_note(hold.release_text, EVE)])
        until(lambda: problem(lambda: bank.get("visits", "held")) == "erased")

        stele("bulk bank postings postings.ndjson --idempotency-key load")
        bank.write(
            [Put("postings", "new", {"account": "a9", "amount": 1}), Put("accounts", "new", {"balance": 1})]
        )
        changes = bank.changes("accounts", after=Path("position").read_text())
        keys = (each.key for change in changes for each in change.revisions)
        assert list(islice(keys, 5)) == ["ada", "ben", "eve", "eve", "new"]
        bank.query("UNDROP TABLE dropped")
        assert bank.get("dropped", "k").data == {"in": "dropped"}
        for name in ("arrived", "imported"):
            client.ledger(name).put("t", "k", {})
        stele(f"erasure subject bank --prefix later --reason asked --yes --list-file later.list {TRUST}")
        size = bank.checkpoint().size
        until(lambda: list(bank.timestamps(from_size=size)))


def verify():
    """Verify the files of `use` and the cluster, and extend the copies."""
    for command in (
        *(f"verify {each}.receipt" for each in ("history", "absence", "sum")),
        f"verify signed.receipt --signer {ADA.verifier_key()}",
        "verify file.receipt --attachment lease.pdf",
        "verify stamped.receipt --timestamp-ca-file authority/ca.pem --before 2200-01-01T00:00:00Z",
        "verify subject.list",
        "verify erasures.list",
        "verify --file bank.export",
        *(
            f"verify {each}"
            for each in ("bank", "books", "arrived", "imported", "left", "dmv", "$access", "$system")
        ),
        "erasure export bank --list-file erasures.list",
        "audit bank --copy audit",
        "sink delta bank lake --once",
        "sink compare bank lake",
    ):
        stele(f"{command} {TRUST}")
    stele("verify first.receipt --policy first.policy")
    for policy in ("first", "witnessed", "all", "ml-dsa"):
        stele(f"document get bank accounts new --policy {policy}.policy")
    stele(f"report verify report.json --key {EVE.verifier_key()}")
    stele("backup create backups --token-file backup.token")
    stele("backup verify backups")


for step in sys.argv[1:]:
    {"past": past, "use": use, "answers": answers, "finish": finish, "verify": verify}[step]()
