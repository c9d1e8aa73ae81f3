"""What 0.2.0 has begun with other systems continues after the upgrade.

Each generator runs up to its `yield` before the upgrade, and to its end afterwards.
"""

import json
import os
import ssl
from pathlib import Path
from types import SimpleNamespace
from urllib.request import Request, urlopen

import msgspec

from chaos.lab.access import TOKEN
from tests.format.test_signed_write import Passkey
from tests.node.qldb.driver import Driver
from tests.node.qldb.journals import Ledger
from tests.node.qldb.test_jobs import exported, streamed
from tests.releases import python
from tests.sink.test_events import consumed
from tests.waiting import eventually


def approve_by_passkey(url):
    """One request is approved on each side of the upgrade. Both were made before it."""
    passkey, tls = Passkey(), ssl.create_default_context(cafile=os.environ["STELE_CA_FILE"])

    def send(method, path, body):
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
        address, encoded = f"{url}/v1/ledgers/books/{path}", msgspec.json.encode(body)
        with urlopen(Request(address, encoded, headers, method=method), context=tls) as got:  # noqa: S310
            return json.load(got)

    def approve(request):
        signature = passkey.sign(request["statement"].encode())
        assert send("POST", f"approvals/{request['id']}/signatures", signature)["state"] == "committed"

    send("PUT", "tables/wires", {})
    rule = {"operation": "put", "required": 1, "approvers": [passkey.key]}
    send("PUT", "tables/wires/approval-rules", {"rules": [rule]})
    first, second = (
        send("POST", "approvals", {"wanted": {"op": "put", "table": "wires", "key": key, "data": {}}})
        for key in "12"
    )
    approve(first)
    yield
    approve(second)


def send_events(old_tree, receiver, brokers):
    """Today's sinks resume at the old positions, and send the same events as sinks that begin anew."""
    webhook = "webhook", "bank", f"http://127.0.0.1:{receiver.server_port}/"
    kafka = "kafka", "bank", "events", "--brokers", brokers

    def run(tree, *sinks):
        for sink in sinks:
            options = "--once", "--table", "accounts", "--policy", "policy"
            python(tree, "-m", "stele.cli", "sink", *sink, *options, "--position-file", f"{sink[0]}.position")

    def by_id(events):
        return sorted(events, key=lambda event: event["id"])

    run(old_tree, webhook, kafka)
    sent_before = len(receiver.events)
    yield
    run(None, webhook, kafka)
    resumed, receiver.events = by_id(receiver.events), []
    assert 0 < sent_before < len(resumed)
    assert by_id(json.loads(each.value()) for each in consumed(brokers)) == resumed
    Path("webhook.position").unlink()
    run(None, webhook)
    assert by_id(receiver.events) == resumed


def export_and_stream(url, aws, credentials):
    """A stream to Kinesis goes on, and a new export to S3 begins with the blocks of an old one."""
    dmv = Ledger(SimpleNamespace(url=url), "dmv", **credentials)

    def insert_and_export(n):
        Driver(url, "dmv", **credentials).run("INSERT INTO Streamed ?", f"{{n: {n}}}")
        eventually(lambda: n in streamed(aws))
        dmv.until_export(job := dmv.export())
        return job

    Driver(url, "dmv", **credentials).run("CREATE TABLE Streamed")
    stream = dmv.stream()
    first = insert_and_export(1)
    yield
    second = insert_and_export(2)
    dmv.until_stream(stream, "ACTIVE")
    dmv.until_export(first)
    before, after = exported(aws, first), exported(aws, second)
    assert len(after) > len(before)
    assert after[: len(before)] == before
