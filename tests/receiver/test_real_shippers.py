"""kube-apiserver, winston and Python's logging deliver with their default batches.

The events that kube-apiserver delivers are compared with its own audit log file. winston sends a burst of
1,000 calls, and Python's `HTTPHandler` uses Basic authentication.
"""

import json
import logging
import os
from collections import Counter
from contextlib import closing
from logging.handlers import HTTPHandler

import pytest
import trustme

from tests.drivers.programs import node_script, run
from tests.kubernetes import control_plane
from tests.receiver.running import running_receiver

pytestmark = [pytest.mark.system, pytest.mark.timeout(400)]

AUDIT_POLICY = """
apiVersion: audit.k8s.io/v1
kind: Policy
rules: [{level: RequestResponse, users: [admin], verbs: [create]}, {level: Metadata}]
"""
WEBHOOK = """
apiVersion: v1
kind: Config
clusters:
  - name: stele
    cluster: {{server: "https://127.0.0.1:{port}/", certificate-authority: ca.pem}}
users: [{{name: stele, user: {{token: "{token}"}}}}]
contexts: [{{name: stele, context: {{cluster: stele, user: stele}}}}]
current-context: stele
"""


@pytest.fixture(scope="module")
def cluster(start_for_module):
    return start_for_module(access_control=True)


def counted(events):
    return Counter(json.dumps(event, sort_keys=True) for event in events)


def audit_events(file):
    """The complete lines, without the two fields that the webhook sends once for each batch."""
    events = [json.loads(line) for line in file.read_bytes().split(b"\n")[:-1]]
    for event in events:
        del event["kind"], event["apiVersion"]
    return counted(events)


@pytest.mark.extended
def test_the_audit_webhook_stores_the_events_of_the_audit_log_file(cluster, tmp_path):
    authority, tls, log = trustme.CA(), tmp_path / "receiver.pem", tmp_path / "audit.log"
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(tls)
    options = ["--records-field=items", "--id-field=auditID", "--time-field=stageTimestamp"]
    options += [f"--tls-certificate-file={tls}", f"--tls-key-file={tls}"]
    policy, webhook = tmp_path / "policy.yaml", tmp_path / "webhook.yaml"
    auditing = [f"--audit-policy-file={policy}", f"--audit-webhook-config-file={webhook}"]
    names = {f"map-{number}" for number in range(20)}
    with running_receiver(cluster, tmp_path, *options) as receiver:
        policy.write_text(AUDIT_POLICY)
        webhook.write_text(WEBHOOK.format(port=receiver.port, token=receiver.token))
        with control_plane(tmp_path, *auditing, f"--audit-log-path={log}") as api:
            for name in sorted(names):
                manifest = {"metadata": {"name": name}, "data": {"text": 'Grüße\n}{"items":[]}'}}
                assert api.ask("POST", "/api/v1/namespaces/default/configmaps", manifest) == 201
            before_shutdown = audit_events(log)
        stored = receiver.stored()

    # The shutdown flushes the last batch. Events during the shutdown may reach only the file.
    assert not before_shutdown - counted(stored.values())
    assert not counted(stored.values()) - audit_events(log)
    assert {event["objectRef"]["name"] for event in stored.values() if "requestObject" in event} == names
    assert all(key.startswith(event["stageTimestamp"].removesuffix("Z")) for key, event in stored.items())


@pytest.mark.extended
def test_a_burst_from_winston_is_stored_call_by_call(cluster, tmp_path):
    calls, command = 1000, node_script("with_winston.mjs", tmp_path)
    with running_receiver(cluster, tmp_path) as receiver:
        settings = {"PORT": str(receiver.port), "TOKEN": receiver.token, "CALLS": str(calls)}
        run(*command, env={"PATH": os.environ["PATH"], **settings})
        sent = ({"level": "info", "message": "signed in", "user": f"u-{call // 2}"} for call in range(calls))
        assert counted(receiver.stored().values()) == counted(sent)


def test_pythons_handler_signs_in_with_the_token_as_its_password(cluster, tmp_path):
    message = "Zoë read a&b=c + 100%\nand left"
    with running_receiver(cluster, tmp_path, "--time-field=created") as receiver:
        for user, password in (("u-1", receiver.token), ("u-2", "wrong"), ("u-1", receiver.token)):
            handler = HTTPHandler(f"127.0.0.1:{receiver.port}", "/", "POST", credentials=("stele", password))
            with closing(handler):
                handler.handle(logging.makeLogRecord({"msg": message, "user": user, "created": 1.7e9}))
        stored = receiver.stored()
    assert [(event["user"], event["msg"]) for event in stored.values()] == [("u-1", message)] * 2
    assert all(key.startswith("2023-11-14T22:13:20") for key in stored)
