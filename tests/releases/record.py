"""Record what a release writes and offers: `python -m tests.releases.record COMMIT`."""

import json
import os
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.cluster.members import LEDGER, Members
from tests.releases import DATA, FIRST, python, tree_of

PROGRAMS = Path(__file__).with_name("programs")
UNDATED_FORMATS = {5: FIRST, 6: "4079746d"}

CARS = f"/v1/ledgers/{LEDGER}/tables/cars/documents"
WRITES = [
    ("PUT", f"{CARS}/kept", {"owner": "Ada"}),
    ("PUT", f"{CARS}/kept", {"owner": "Grace", "town": "Zürich"}),
    ("PUT", f"{CARS}/deleted", {"n": 1}),
    ("DELETE", f"{CARS}/deleted", None),
    ("POST", CARS, {"has": "a generated key"}),
    (
        "POST",
        f"/v1/ledgers/{LEDGER}/transactions",
        {"operations": [{"op": "put", "table": "cars", "key": key, "data": {"n": 2}} for key in "ab"]},
    ),
    (
        "POST",
        f"/v1/ledgers/{LEDGER}/erasures",
        {"table": "cars", "key": "erased", "versions": "all", "reason": "asked"},
    ),
    ("PUT", f"{CARS}/late", {"missed by": "one node"}),
]
RECEIPTS = ["kept", "kept --version 0", "kept --history", "deleted", "erased", "absent"]


def write(members, node_id, number):
    """Send one of WRITES with its idempotency key."""
    method, path, body = WRITES[number]
    text = body and json.dumps(body).encode()
    status, response = members.ask(node_id, method, path, text, {"Idempotency-Key": f"write-{number}"})
    assert 200 <= status < 300, response
    return {name: response.get(name) for name in ("seq", "tx", "at", "key")}


def record_cluster(commit, folder):
    """Three nodes that were killed, one of them before the last write, and what their clients kept."""
    members = Members(folder, **({"allow_erasure": True} if commit == FIRST else {}))
    os.environ["XDG_STATE_HOME"] = str(folder / "memory")
    members.trees = dict.fromkeys(members.http, tree_of(commit))

    def stele(*arguments):
        python(tree_of(commit), "-m", "stele.cli", *arguments, "--endpoints", members.url(leader))

    with members.running():
        leader = members.settled()
        members.create(leader)
        assert members.ask(leader, "PUT", f"{CARS}/erased", b'{"secret":true}')[0] == 201
        members.load(leader, "loaded", 0.02)
        responses = [write(members, leader, number) for number in range(len(WRITES) - 1)]
        trust = "--policy", folder / "policy"
        stele("policy", "make", LEDGER, "--required", 2, "-o", folder / "policy")
        for number, what in enumerate(RECEIPTS):
            stele(
                "receipt",
                "get",
                LEDGER,
                "cars",
                *what.split(),
                "-o",
                folder / f"receipt-{number}.json",
                *trust,
            )
        stele("audit", LEDGER, "--copy", folder / "audit", *trust)
        members.settled()
        members.kill(min(set(members.http) - {leader}))
        responses.append(write(members, leader, len(WRITES) - 1))
        stele("document", "get", LEDGER, "cars", "late", *trust)
        stele("export", LEDGER, "-o", folder / "export.ndjson")
        if commit != FIRST:
            stele("backup", "create", folder / "backups")
    (folder / "responses.json").write_text(json.dumps(responses))
    for each in (*folder.glob("n?.log"), *folder.glob("n?.toml")):
        each.unlink()


def archive(name, fill):
    with TemporaryDirectory() as folder:
        fill(Path(folder))
        with tarfile.open(DATA / f"{name}.tar.xz", "w:xz") as packed:
            packed.add(folder, ".", filter=lambda each: None if "/store/LOG" in each.name else each)


def record(commit):
    archive(commit, lambda folder: record_cluster(commit, folder))
    (DATA / f"{commit}.surface").write_text(python(tree_of(commit), PROGRAMS / "surface.py"))
    if commit == FIRST:
        for number, each in UNDATED_FORMATS.items():
            archive(
                f"format-{number}",
                lambda to, of=each: python(tree_of(of), PROGRAMS / "undated_log.py", to, 1),
            )
    else:
        for name, structs in json.loads(python(tree_of(commit), PROGRAMS / "structs.py")).items():
            (DATA / f"{name}.json").write_text(json.dumps(structs) + "\n")


if __name__ == "__main__":
    record(sys.argv[1])
