"""Every command, and for those that write a file, a bucket or a position, how to judge the result.

Each row is overlapped, killed and given a full disk at the steps of its writing, and is run again on an
older copy of its output. The row's `read` function then judges the contents. With `STELE_TEST_TREE=FOLDER`,
the table runs the commands of another source tree, such as a release.
"""

import csv
import gzip
import json
import shutil
import ssl
import tomllib
from collections.abc import Callable
from dataclasses import dataclass
from typing import get_args

from consensus.wire.tls import MutualTls
from node.certificates import credential_files
from node.cli.init_command import first_token_of
from node.trust.keys.signing_keys import load_log_keys
from stele.audit.checkpoint_place import CheckpointPlace
from stele.backup.repository import Repository
from stele.cli.cluster.commands import Check
from stele.format.api_token import key_id_of
from tests.commands import stele, steled
from tests.sink.lake import rows
from tests.sink.test_events import SECRETS, consumed, mock_brokers, receiving
from tests.waiting import eventually
from tests.writers.bucket import serving


@dataclass(frozen=True)
class Row:
    """A use of a command, which runs in the folder `site.out`. All functions take the `Site`."""

    command: str
    arguments: str
    read: Callable
    """Checks that the output is whole. Returns the ledger's version in it, or None if it has none."""
    prepare: tuple[Callable, ...] = ()
    advance: Callable = lambda _: None
    announced: Callable = lambda _: ""
    """What a successful run must have printed, given the files."""
    creates: bool = False
    """The command never replaces its output, so each trial begins with an empty folder."""
    refusal: str = ""
    """The advice to begin in another folder, which such a command may give after an interruption."""
    renames_several: bool = False
    """A kill between two renames leaves files that do not match, until the command is repeated."""
    skips_repeats: bool = False
    """A repeat may write nothing, so that a killed run's draft stays until the next write."""
    is_quick: bool = False


def running(line):
    def run(site):
        site.stele(line)

    return run


def numbers_in(value):
    """Each member `n` in a JSON value, also in JSON texts within it."""
    if isinstance(value, str) and value.startswith("{"):
        value = json.loads(value)
    if isinstance(value, dict):
        return [value["n"]] if "n" in value else numbers_in([*value.values()])
    return [n for each in value for n in numbers_in(each)] if isinstance(value, list) else []


def newest(numbers):
    """The last version, if none before it is missing."""
    assert set(numbers) == set(range(1, max(numbers) + 1))
    return max(numbers)


def lines_of(content):
    return [json.loads(each) for each in content.splitlines()]


def saved(site):
    return json.loads((site.out / "file").read_bytes())


def whole_json(site):
    assert saved(site)


def export(site):
    site.stele("verify --file {out}/e.gz")
    return newest(numbers_in(lines_of(gzip.decompress((site.out / "e.gz").read_bytes()))))


def receipt(site):
    site.stele("verify {out}/file")
    return max(numbers_in(saved(site)), default=None)


def to_stamp(site):
    site.stele("receipt get {name} t k -o {out}/file")
    shutil.copy(site.out / "file", site.home / "probe")
    probe = site.words("receipt timestamp {name} {home}/probe")
    eventually(lambda: stele(*probe, **site.variables).code == 0, "the node has a timestamp")


def csv_file(site):
    (row,) = csv.DictReader((site.out / "file").read_text("utf-8-sig").splitlines())
    return int(row["n"])


def policy(site):
    site.stele("document get {name} t k --policy {out}/file")
    assert "quorum" in (site.out / "file").read_text()


def note(site):
    text, _, signatures = (site.out / "file").read_text().rpartition("\n\n")
    assert text
    assert signatures.startswith("— ")
    assert signatures.endswith("\n")


def token(site):
    assert key_id_of((site.out / "file").read_text().strip()) in [each.id for each in site.client.tokens()]


def signer(site):
    site.key = site.stele("approval key --sign-as ada --key-file {home}/ada -o json").json["key"]


def created_key(site):
    assert (site.out / "file").exists()
    return site.stele("approval key --sign-as ada --key-file {out}/file -o json").json["key"]


def hold(site):
    site.hold = site.stele("hold create {name} t --reason case --release-key {key} -o json").json["id"]


def scan(site):
    (site.home / "source").write_bytes(bytes([site.n]) * 100_000)


def attach(site):
    scan(site)
    site.stele("attachment put {name} t k {home}/source")


def download(site):
    content = (site.out / "scan").read_bytes()
    assert content == content[:1] * 100_000
    return content[0]


def upload(site):
    site.stele("attachment get {name} t 1 source -o {out}/scan")
    return download(site)


def erase(site):
    site.stele("erasure create {name} t {n} --all --reason asked --no-wait")


def erase_and_list(site):
    erase(site)
    site.stele("erasure export {name} --list-file {home}/list")


def erasure_list(site):
    return len(site.stele("erasure repeat {name} {out}/file --preview -o json").json)


def plan(site):
    site.ledger.put("t", "planned", {})
    site.stele("approval require {name} t erase --approver {key} --required 1")
    site.stele("erasure subject {name} --prefix planned --reason asked --preview --plan-file {home}/plan")


def bucket(site):
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):  # Without any authority, obstore opens no store.
        site.fixture("monkeypatch").delenv(name, raising=False)
    site.bucket = site.stack.enter_context(serving(site.out))
    site.variables |= site.bucket.environment


def backups(site):
    """The most complete backup must be intact. Its log index shows which version it has."""
    latest = Repository(str(site.out / "b")).get(None)
    site.stele(f"backup verify {{out}}/b --backup {latest.id}")
    return site.n if latest.applied_index >= site.applied_index else site.n - 1


def note_index(site):
    site.applied_index = site.node.node.services.store.machine.applied_index


def back_up(site):
    note_index(site)
    site.stele("backup create {out}/b")


def restored(site):
    repository = Repository(str(site.home / "b"))
    backup = repository.get(None)
    for each in backup.files:
        assert (site.out / "store" / each.name).read_bytes() == b"".join(repository.read(backup, each))


def audit_copy(site):
    whole_lines = (site.out / "journal.ndjson").read_bytes().rpartition(b"\n")[0]
    blocks = lines_of(whole_lines)[1:]
    assert len(blocks) >= int((site.out / "checkpoint.note").read_text().split("\n")[1])
    return newest(numbers_in(blocks))


def saved_checkpoints(site):
    site.stele("verify {name} --checkpoints {out}")
    size = CheckpointPlace(site.out).newest(site.name)[-1].checkpoint.size
    return newest(numbers_in([*site.client.ledger(site.name).blocks(limit=size)]))


def lake(site):
    return newest(numbers_in([each for (each,) in rows(site.out / "t-1" / "current", "_data")]))


def webhook(site):
    server = site.stack.enter_context(receiving())
    site.url, site.events = f"http://127.0.0.1:{server.server_port}/", lambda: server.events
    site.variables["STELE_WEBHOOK_SECRET"] = " ".join(SECRETS)


def kafka(site):
    site.brokers = site.stack.enter_context(mock_brokers())
    site.events = lambda: [json.loads(each.value()) for each in consumed(site.brokers)]


def delivered(site):
    whole_json(site)
    return newest(numbers_in(site.events()))


def series(site):
    node, site.calendar = site.fixture("dated")
    site.variables["STELE_ENDPOINTS"] = node.url
    del site.variables["STELE_POLICY"]
    site.stele("period rotate {name} --by day --delete-after-days 3")


def end_period(site):
    site.period = f"{site.name}-{site.calendar.now():%Y-%m-%d}"
    site.stele("table create {period} t{n}")
    site.stele("""document put {period} t{n} k '{{"n":{n}}}'""")
    site.calendar.skip(1)
    site.stele("period rotate {name}")
    site.calendar.skip(5)


def period_export(site):
    """The period is still in the cluster, or else in a whole export."""
    if site.period in site.stele("ledger list -o json").out:
        return site.n - 1
    exports = [gzip.decompress(each.read_bytes()) for each in site.out.glob(f"{site.period}.*.gz")]
    return min(numbers_in([lines_of(each) for each in exports]))


def authority(site):
    steled(*site.words("certificates create --cluster c --out {out} --nodes n0"))


def certificates(site):
    MutualTls(credential_files(site.out, "n0"), cluster="c", node_id="n0")
    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(site.out / "ca.pem", site.out / "ca-key.pem")


def client_certificate(site):
    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(site.out / "clients" / "ada.pem")


def cluster_files(site):
    certificates(site)
    assert load_log_keys(site.out / "log-key.pem")
    settings = tomllib.loads((site.out / "n0.toml").read_text())
    assert settings["first_token"] == first_token_of((site.out / "admin.token").read_text().strip())


def log_key(site):
    shutil.copy(site.node.config.log_key_path, site.out / "key")


def log_keys(site):
    present, *added = load_log_keys(site.out / "key")
    assert present.public_key() == load_log_keys(site.node.config.log_key_path)[0].public_key()
    return site.n - 1 + len(added)


NODE = "--node-id n0 --data-dir {node.config.data_dir} --http-port {node.port} --insecure --log-key-file key"
QUERY = "{name} \"SELECT n FROM t BY id WHERE id = 'k'\""
POSITION = "--position-file file --once"
SKIPS = " ".join(f"--skip {each}" for each in get_args(Check))
ADA = "--key-file {home}/ada --yes"
ERASING = "--list-file file --yes --no-wait"

ROWS = {
    "export": Row("stele export", "{name} -o e.gz", export, is_quick=True),
    "receipt": Row("stele receipt get", "{name} t k -o file", receipt, is_quick=True),
    "block-receipt": Row("stele receipt block", "{name} {seq} -o file", receipt),
    "query-receipt": Row("stele receipt query", f"{QUERY} --cosigned -o file", receipt),
    "timestamp": Row("stele receipt timestamp", "{name} file", receipt, advance=to_stamp, skips_repeats=True),
    "changes": Row("stele changes", "{name} --receipt file", receipt),
    "csv": Row(
        "stele verify",
        "{home}/answer --csv file",
        csv_file,
        advance=running(f"receipt query {QUERY} --cosigned -o {{home}}/answer"),
    ),
    "policy": Row("stele policy make", "{name} -o file", policy),
    "policy-update": Row("stele policy update", "{policy} -o file", policy),
    "checkpoint": Row("stele checkpoint cosign", "{name} -o file", note),
    "saved-checkpoints": Row("stele checkpoint save", "{out} {name}", saved_checkpoints, skips_repeats=True),
    "hold": Row("stele hold sign", f"{{name}} t {{hold}} --name ada {ADA} -o file", note, (signer, hold)),
    "report": Row(
        "stele report create",
        "{name} --begin 2020-01-01 --file r --signer ada --signing-key-file {home}/ada",
        running("report verify {out}/r.json --key {key}"),
        (signer,),
        renames_several=True,
    ),
    "diagnostics": Row("stele cluster check", f"--save file {SKIPS}", whole_json),
    "token": Row("stele token create", "ada -o file", token),
    "key": Row(
        "stele approval key",
        "--sign-as ada --key-file file -o json",
        lambda _: None,
        announced=created_key,
        creates=True,
        is_quick=True,
    ),
    "download": Row("stele attachment get", "{name} t k source -o scan", download, advance=attach),
    "file-receipt": Row("stele attachment receipt", "{name} t k source -o file", receipt, advance=attach),
    "upload": Row("stele attachment put", "{name} t 1 {home}/source", upload, advance=scan),
    "erasure-list": Row("stele erasure export", "{name} --list-file file", erasure_list, advance=erase),
    "erasure-repeat": Row(
        "stele erasure repeat", f"{{name}} {{home}}/list {ERASING}", erasure_list, advance=erase_and_list
    ),
    "erasure-subject": Row(
        "stele erasure subject",
        f"{{name}} --prefix k --reason asked {ERASING}",
        running("erasure repeat {name} {out}/file --preview"),
    ),
    "erasure-approval": Row(
        "stele erasure approve",
        f"{{home}}/plan --approval-file file --sign-as ada {ADA}",
        whole_json,
        (signer, plan),
    ),
    "backup": Row("stele backup create", "b", backups, advance=note_index),
    "backup-bucket": Row("stele backup create", "s3://bucket/b", backups, (bucket,), note_index),
    "prune": Row("stele backup prune", "b --keep 1", backups, advance=back_up),
    "restore": Row(
        "stele backup restore",
        "{home}/b .",
        restored,
        (running("backup create {home}/b"),),
        creates=True,
        refusal="restore into another directory",
    ),
    "audit": Row(
        "stele audit",
        "{name} --copy .",
        audit_copy,
        advance=running("receipt get {name} t k -o {home}/cosigned"),
        skips_repeats=True,
    ),
    "delta": Row("stele sink delta", "{name} . --once", lake),
    "delta-bucket": Row("stele sink delta", "{name} s3://bucket --once", lake, (bucket,)),
    "webhook": Row("stele sink webhook", f"{{name}} {{url}} {POSITION}", delivered, (webhook,)),
    "kafka": Row(
        "stele sink kafka", f"{{name}} events --brokers {{brokers}} {POSITION}", delivered, (kafka,)
    ),
    "period": Row("stele period rotate", "{name} --export-to .", period_export, (series,), end_period),
    "period-bucket": Row(
        "stele period rotate", "{name} --export-to s3://bucket", period_export, (series, bucket), end_period
    ),
    "init": Row(
        "steled init",
        "n0,zone-a,127.0.0.1 --cluster c --out .",
        cluster_files,
        creates=True,
        refusal="give another folder",
    ),
    "certificates": Row(
        "steled certificates create",
        "--cluster c --out . --nodes n0",
        certificates,
        creates=True,
        refusal="give another folder",
    ),
    "renewal": Row(
        "steled certificates renew",
        "--cluster c --out . --nodes n0 --within-days 3000",
        certificates,
        (authority,),
        renames_several=True,
    ),
    "client-certificate": Row(
        "steled certificates client", "ada --cluster c --out .", client_certificate, (authority,)
    ),
    "admin-token": Row("steled token", f"{NODE} -o file", token, (log_key,)),
    "log-key": Row("steled keys add-log-key", NODE, log_keys, advance=log_key),
}

NOT_RUN = {
    "stele checkpoint forget": "edits the client's memory of checkpoints, under that file's lock",
    "stele drill rewrite": "writes only in a temporary folder of its own",
    "stele drill tamper": "damages a node of a demo on purpose",
    "stele shell": "only appends to its history",
    "stele backup follow": "is a daemon, which only adds files; tests/archive kills and overlaps it",
    "stele source compare": "needs PostgreSQL, and writes only metrics",
    "stele witness": "is a server, which locks its folder",
    "steled check-backup": "writes only a temporary folder",
    "steled demo": "is a server, which locks its folder",
    "steled keys create": "writes to an HSM",
    "steled keys remove-former": "changes the keys of a running node",
    "steled keys rotate-replica": "changes the keys of a running node",
    "steled recover": "works on a node's store, under its lock",
    "steled repair": "works on a node's store, under its lock",
    "steled restore": "works on a node's store, under its lock",
    "steled serve": "is the subject of the fault tests",
}
"""Commands that write, and why they have no row."""

WRITE_NO_FILE = {
    "stele": "bulk console import query top transact usage watch whoami",
    "stele approval": "delete erase list put refuse require rules show sign unrequire withdraw",
    "stele attachment": "list uncertain",
    "stele backup": "list unfollow verify",
    "stele block": "list show",
    "stele checkpoint": "show",
    "stele cluster": "add promote remove replace status transfer",
    "stele document": "add delete get history list put revert update",
    "stele erasure": "create show",
    "stele gateway": "logs postgres",
    "stele grant": "add list remove",
    "stele hold": "conceal create list release show",
    "stele import": "qldb",
    "stele index": "advise create drop list",
    "stele ledger": "correct-time create delete list move show",
    "stele period": "list verify",
    "stele policy": "explain",
    "stele proof": "consistency inclusion",
    "stele report": "verify",
    "stele retention": "explain resume set show",
    "stele schema": "apply show",
    "stele sink": "compare",
    "stele source": "postgres reconcile remove",
    "stele table": "create declare drop list show",
    "stele token": "aws list revoke",
    "stele transaction": "show",
    "steled": "fsck receipt-checker",
    "steled keys": "find retire-replica rotate-log",
}
"""Commands that only print, or write to a cluster. Loads and sources keep their positions in the ledger."""
