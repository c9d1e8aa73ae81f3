"""Credentials expire with notice, can be renewed under load, and spare running statements."""

import json
import logging
import shutil
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event
from urllib.parse import urlencode

import pytest

from node import certificates
from node.access.first_token import first_token_of
from node.service.statement_reads import StatementReads
from stele.cli import main
from stele.cli.options.token_file import TokenFile
from stele.client import BlockingClient, Client, Unauthenticated
from stele.common.files import write_private
from stele.format.api_token import key_id_of, new_token
from stele.runner.retries import retrying
from stele.sink.metrics import Metrics
from tests.house.tree import ROOT
from tests.node.guarded import DAY_US, Guarded, now_us
from tests.node.provider import Provider
from tests.node.served import ServedNode
from tests.required import lacking
from tests.waiting import eventually


def check_alerts(folder, metrics, counts_by_day):
    """Let Prometheus count alerts for tokens, servers' and clients' certificates, some days from now."""
    if not shutil.which("promtool"):
        lacking("needs promtool")
    samples = [each.rpartition(" ") for each in metrics.splitlines() if "_expiry_timestamp_seconds{" in each]
    tests = [
        {
            "interval": "1m",
            # The clock of promtool begins at 0.
            "input_series": [
                {"series": name, "values": f"{float(end_s) - time.time() - day * 86_400:.0f}"}
                for name, _, end_s in samples
            ],
            "promql_expr_test": [
                {
                    "expr": f'count(ALERTS{{alertname="Stele{kind}ExpiresSoon", alertstate="firing"}})',
                    "exp_samples": [{"labels": "{}", "value": count}] if count else [],
                }
                for kind, count in zip(("Token", "Certificate", "ClientCertificate"), counts, strict=True)
            ],
        }
        for day, counts in counts_by_day.items()
    ]
    cases = folder / "cases.yml"
    cases.write_text(json.dumps({"rule_files": [str(ROOT / "deploy/monitoring/alerts.yml")], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", cases], check=True)


@contextmanager
def writing(connect):
    """Write over new connections before, during and after the context."""
    is_over, written = Event(), []

    def write():
        with connect() as client:
            written.append(client.ledger("bank").put("notes", "k", {}))

    def repeat():
        while not is_over.wait(0.02):
            write()

    def until_taken_up():
        wanted = len(written) + 2  # The next write may have begun with the former token.
        eventually(lambda: len(written) >= wanted or writer.done(), "a write has used the new token")

    write()
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(repeat)
        try:
            yield until_taken_up
        finally:
            is_over.set()
            writer.result()
    write()


@pytest.mark.system
def test_each_credential_raises_an_alert_and_is_renewed_without_a_failed_write(tmp_path, monkeypatch):
    folder, first = tmp_path / "cluster", new_token()
    certificates.create(folder, "stele", ["n0"], days=365)
    files, admin, teller = certificates.credential_files(folder, "n0"), folder / "admin", folder / "teller"
    write_private(admin, first.encode())
    tls = ssl.create_default_context(cafile=files.authority)
    settings = {
        "access_control": True,
        "first_token": first_token_of(first),
        "http_certificate_file": files.certificate,
        "http_key_file": files.key,
        "http_ca_file": files.authority,
        "http_client_ca_file": files.authority,
        "raft_certificate_file": files.certificate,
        "raft_key_file": files.key,
        "raft_ca_file": files.authority,
    }
    with ServedNode(tmp_path, settings, tls=tls) as node:

        def stele(command):
            options = f"--endpoints {node.url} --ca-file {files.authority} --token-file {admin}"
            assert main.run(f"{command} {options}".split()) == 0

        def connect(file=teller):
            return BlockingClient(node.url, tls=tls, token=TokenFile(file))

        def metrics():
            headers = {"Authorization": f"Bearer {admin.read_text().strip()}"}
            return node.ask("GET", "/metrics", None, headers).body.decode()

        def use_new_certificate(days):
            own = ssl.create_default_context(cafile=files.authority)
            own.load_cert_chain(certificates.create_client(folder, "stele", "teller", days))
            with BlockingClient(node.url, tls=own) as client:
                client.ledger("bank").put("notes", "certified", {})

        stele(f"token create teller --output {teller}")
        with connect(admin) as client:
            client.create_ledger("bank")
            client.ledger("bank").create_table("notes")
            client.add_grant("teller", "writer")
            use_new_certificate(365)
            counts = {75.9: (0, 0, 0), 76.1: (1, 0, 0), 350.9: (1, 0, 0), 351.1: (2, 2, 1)}
            check_alerts(tmp_path, metrics(), counts)
            with writing(connect) as until_taken_up:
                for file in (teller, admin):
                    former = key_id_of(file.read_text().strip())
                    stele(f"token create {file.name} --days 4000 --output {file}")
                    until_taken_up()
                    stele(f"token revoke {former}")
                certificates.renew(folder, "stele", ["n0"], days=4000, within_days=400)
                use_new_certificate(730)
                monkeypatch.setattr(node.node.services.registry, "_clock_us", lambda: now_us() + 366 * DAY_US)
            # The authority now ends first, after 3,650 days.
            check_alerts(tmp_path, metrics(), {366: (0, 0, 0), 3635.9: (0, 0, 1), 3636.1: (0, 2, 1)})


@pytest.fixture(scope="module")
def provider():
    with Provider() as running:
        yield running


@pytest.fixture(scope="module")
def node(tmp_path_factory, provider):
    with Guarded(tmp_path_factory.mktemp("node"), provider.settings) as served:
        for path in ("/v1/ledgers/bank", "/v1/ledgers/bank/tables/notes"):
            served.send(served.admin, "PUT", path)
        served.send(served.admin, "PUT", "/v1/ledgers/bank/tables/notes/documents/k", {"a": "Zoe"})
        yield served


@pytest.mark.parametrize(
    ("kind", "change"),
    [("api", None), ("api", "token"), ("api", "role"), ("jwt", None), ("jwt", "role"), ("console", None)],
)
def test_a_statement_outlasts_an_expiry_but_no_revocation(node, provider, monkeypatch, kind, change):
    services, check, statement = (
        node.node.services,
        StatementReads.check,
        {"statement": "SELECT * FROM notes"},
    )
    name, token = ("ada", node.token("ada")) if kind == "api" else ("user:ada", provider.token("ada"))
    node.send(node.admin, "PUT", f"/v1/access/grants/{name}/reader")
    (grant,) = (each for each in services.registry.grants().values() if each.principal == name)

    async def check_later(reads):
        for each in (services.registry, services.people):
            monkeypatch.setattr(each, "_clock_us", lambda: now_us() + 2 * DAY_US)
        services.people._verified.clear()
        if change == "token":
            await services.registry.revoke(key_id_of(token), "admin")
        if change == "role":
            await services.registry.remove_grant(grant, "admin")
        await check(reads)

    monkeypatch.setattr(StatementReads, "check", check_later)
    if kind == "console":
        headers = {"Cookie": f"stele-token={token}", "Origin": node.url}
        answer = node.ask("POST", "/console/ledgers/bank/query", urlencode(statement).encode(), headers)
    else:
        answer = node.send(token, "POST", "/v1/ledgers/bank/query", statement)
    assert answer.status in ((401, 403) if change else (200,))
    assert (b"Zoe" in answer.body) == (change is None)
    assert node.send(token, "POST", "/v1/ledgers/bank/query", statement).status == 401


async def test_a_runner_waits_only_for_a_token_that_can_be_renewed(node, provider):
    async def run(token):
        async with Client(node.url, token=token) as client:
            return await retrying(client.whoami, Metrics("bank"), lambda: 0, logging.getLogger())

    expired = node.token("late", days=-1)
    tokens = iter([expired, provider.token(exp=time.time() - 1)])
    assert (await run(lambda: next(tokens, node.admin))).principal == "admin"
    for lasting in (expired, new_token):
        with pytest.raises(Unauthenticated):
            await run(lasting)
