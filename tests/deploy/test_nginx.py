"""Two clusters with TLS and access control behind the nginx of deploy/nginx."""

import itertools
import json
import re
import shlex
import signal
import socket
import ssl
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPSConnection
from pathlib import Path

import pytest

from node.access.first_token import first_token_of
from stele.client import (
    BlockingClient,
    BulkLine,
    InProcessMemory,
    Rollback,
    ServerFailed,
    TrustPolicy,
    VerificationFailed,
)
from stele.format.api_token import new_token
from tests.cluster.members import Members
from tests.commands import stele, steled
from tests.house.tree import ROOT
from tests.node.api.test_behind_nginx import NGINX
from tests.ports import free_port
from tests.sink.lake import rows, running
from tests.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.skipif(NGINX is None, reason="nginx is not installed")]
RECIPE = ROOT / "deploy" / "nginx"


class SecureMembers(Members):
    def url(self, node_id):
        return super().url(node_id).replace("http:", "https:")


class Site:
    """The clusters a and b, and the proxy."""

    def __init__(self, folder, stack, node_ids):
        self.folder, self.token, self.port, self.clusters = folder, new_token(), free_port(), {}
        self.url = f"https://127.0.0.1:{self.port}"
        names = "--cluster", "site", "--nodes", "proxy", "--hosts", "proxy=stele.example"
        steled("certificates", "create", "--out", folder, *names)
        self.ca = (folder / "ca.pem").rename(folder / "nodes-ca.pem")
        self.variables = {
            "STELE_TOKEN": self.token,
            "STELE_CA_FILE": str(self.ca),
            "STELE_STATE_DIR": str(folder),
        }
        for name in "ab":
            (folder / name).mkdir()
            members = SecureMembers(
                folder / name,
                node_ids,
                cluster=name,
                access_control=True,
                first_token=first_token_of(self.token),
                http_certificate_file=str(folder / "proxy.pem"),
                http_key_file=str(folder / "proxy-key.pem"),
                http_ca_file=str(self.ca),
            )
            self.clusters[name] = stack.enter_context(members.running())
        self.nginx = stack.enter_context(subprocess.Popen(self._nginx_command()))
        stack.callback(self.nginx.terminate)
        eventually(self._listens, "nginx listens")
        for name, ledger in (("a", "order"), ("b", "orders")):
            self.stele("cluster", "status", "--wait", "--wait-s", "90", at=self.direct(name))
            self.stele("ledger", "create", ledger)
            self.stele("policy", "make", ledger, "-o", folder / f"{name}.policy")
            with self.client(self.direct(name), trust=None) as client:
                client.ledger("$system").checkpoint(cosignatures=len(node_ids))  # Now a node may fail.
        self.policies = [TrustPolicy.parse((folder / f"{name}.policy").read_text()) for name in "ab"]

    def _nginx_command(self):
        """Only addresses and the places of nginx's own files differ from the recipe."""

        def server(found):
            port = self.clusters[found[1]].http.get(f"n{found[2]}")
            return f"server 127.0.0.1:{port};" if port else ""

        text = re.sub(r"server ([ab])(\d)\.example:7400;", server, (RECIPE / "nginx.conf").read_text())
        paths = "".join(
            f"{each}_temp_path {each};" for each in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        )
        text = text.replace("listen 443", f"listen 127.0.0.1:{self.port}").replace("http {", "http {" + paths)
        (self.folder / "nginx.conf").write_text(text)
        (self.folder / "ledgers.map").write_text((RECIPE / "ledgers.map").read_text())
        own = f"daemon off; pid pid; user {self.folder.owner()} {self.folder.group()};"
        return [NGINX, "-p", self.folder, "-e", "stderr", "-c", "nginx.conf", "-g", own]

    def _listens(self):
        assert self.nginx.poll() is None
        with socket.socket() as connection:
            return connection.connect_ex(("127.0.0.1", self.port)) == 0

    def direct(self, name):
        return ",".join(map(self.clusters[name].url, self.clusters[name].http))

    def stele(self, *arguments, at=None):
        done = stele(*arguments, STELE_ENDPOINTS=at or self.url, **self.variables)
        assert done.code == 0, done.err
        return done.out

    def client(self, at=None, **options):
        options = options if "trust" in options else options | {"trust": TrustPolicy.any_of(*self.policies)}
        tls = ssl.create_default_context(cafile=self.ca)
        return BlockingClient(at or self.url, token=self.token, tls=tls, timeout_s=60, **options)

    def move(self, name):
        """The arguments that move a ledger from a to b."""
        route = f"echo '~^{name}$ b;' >> {shlex.quote(str(self.folder / 'ledgers.map'))}"
        return [
            *("ledger", "move", name, "-o", "json", "--round-s-max", "60"),
            *("--endpoints", self.direct("a"), "--policy", self.folder / "a.policy"),
            *("--to", self.direct("b"), "--target-policy", self.folder / "b.policy"),
            *("--switch", f"{route} && kill -HUP {self.nginx.pid} && sleep 1"),
        ]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with ExitStack() as stack:
        yield Site(tmp_path_factory.mktemp("site"), stack, ["n0"])


@contextmanager
def written_meanwhile(ledger):
    """Writes and verified reads go on without an error, and each write is there once at the end."""
    keys, stopped = [], threading.Event()

    def write():
        for key in itertools.takewhile(lambda _: not stopped.is_set(), map(str, itertools.count())):
            ledger.put("t", key, {})
            assert ledger.get("t", key).version == 0
            keys.append(key)

    def progress():
        count = len(keys)
        eventually(lambda: len(keys) > count + 1 or writer.done(), "writes go on")

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            progress()
            yield
            progress()
        finally:
            stopped.set()
        writer.result()
    assert [ledger.get("t", key, verify=False).version for key in keys] == [0] * len(keys)


@pytest.mark.parametrize(
    ("name", "cluster"), [("orders", "b"), ("order", "a"), ("orders2", "a"), ("Orders", "a")]
)
def test_a_verifying_client_reaches_each_ledger_in_its_cluster(site, name, cluster):
    with site.client() as client:
        assert client.create_ledger(name).verifier_key.startswith(f"{cluster}/{name}+")
        ledger = client.ledger(name)
        ledger.create_table("t")
        written = ledger.put("t", "ä ?%", {"n": 1})
        ledger.transact(lambda tx: tx.put("t", "copy", tx.get("t", "ä ?%").data))
        assert ledger.bulk((BulkLine(key=f"k{n}", data={}) for n in range(200)), table="t").accepted == 200
        assert ledger.get("t", "copy").data == {"n": 1}
        with closing(ledger.changes("t", from_seq=written.seq)) as changes:
            assert next(changes).seq == written.seq
        for unrouted in (client.ledgers, client.cluster):
            with pytest.raises(ServerFailed):
                unrouted()
    site.stele("verify", name, "--policy", site.folder / f"{cluster}.policy")


def test_a_preflight_without_a_ledger_reaches_a_node(site):
    tls = ssl.create_default_context(cafile=site.ca)
    with closing(HTTPSConnection("127.0.0.1", site.port, context=tls, timeout=60)) as connection:
        connection.request("OPTIONS", "/v1/ledgers/$system/export")
        assert "X-Request-Id" in connection.getresponse().headers


def test_a_token_of_the_size_of_200_groups_reaches_a_node(site):
    tls = ssl.create_default_context(cafile=site.ca)
    with closing(HTTPSConnection("127.0.0.1", site.port, context=tls, timeout=60)) as connection:
        connection.request("GET", "/v1/ledgers/orders", headers={"Authorization": "Bearer " + "a" * 14_400})
        assert json.load(connection.getresponse())["type"] == "urn:stele:problem:unauthenticated"


def test_a_policy_follows_the_keys_of_its_own_cluster(site):
    steled("keys", "rotate-replica", "--config", site.folder / "b" / "n0.toml")
    policy, updated = site.folder / "b.policy", site.folder / "updated.policy"

    def is_replaced():
        site.stele("policy", "update", policy, "-o", updated)
        return updated.read_text() != policy.read_text()

    eventually(is_replaced, "the key is replaced")
    with site.client(trust=site.policies[1]) as client:
        created = client.ledger("orders").create_table("later")
        assert client.ledger("orders").block(created.created_seq)["header"]["kind"] == "tx"
    with site.client(trust=TrustPolicy.any_of(site.policies[0])) as client, pytest.raises(VerificationFailed):
        client.ledger("orders").checkpoint()


def test_clients_do_not_notice_a_move(site):
    memory, receipt = InProcessMemory(), site.folder / "receipt.json"
    with site.client(memory=memory) as client:
        ledger = client.ledger(client.create_ledger("books").name)
        ledger.create_table("t")
        with written_meanwhile(ledger):
            site.stele(
                "receipt", "get", "books", "t", "0", "-o", receipt, "--policy", site.folder / "a.policy"
            )
            assert json.loads(site.stele(*site.move("books")))["proved"]
        assert ledger.checkpoint().origin == "b/books"
    site.stele("verify", receipt, "--policy", site.folder / "a.policy")
    assert "moved" in site.stele("ledger", "show", "books", at=site.direct("a"))
    with site.client(site.direct("a"), memory=memory) as stale, pytest.raises(Rollback):
        stale.ledger("books").get("t", "0", as_of_seq=1)


def test_a_sink_follows_a_move_and_refuses_the_source(site, monkeypatch):
    for name, value in {**site.variables, "STELE_ENDPOINTS": site.url}.items():
        monkeypatch.setenv(name, value)
    lake, a, b = (site.folder / name for name in ("lake", "a.policy", "b.policy"))
    with site.client() as client:
        ledger = client.ledger(client.create_ledger("copied").name)
        ledger.create_table("t")
        with running("delta", "copied", lake, "--policy", a, "--target-policy", b, "--interval-s", 0) as sink:
            eventually((lake / "t-1/current/_delta_log" / f"{1:020}.json").exists)
            with written_meanwhile(ledger):
                site.stele(*site.move("copied"))
            ledger.put("t", "end", {})
            eventually(lambda: sink.poll() or ("end",) in rows(lake / "t-1/current", "_key"))
            assert sink.poll() is None
    site.stele("sink", "compare", "copied", lake, "--policy", b)
    assert stele("sink", "delta", "copied", f"{lake}2", "--once", "--endpoints", site.direct("a")).code == 4


@pytest.mark.slow
def test_writes_and_streams_outlast_killed_leaders_and_a_killed_move(tmp_path):
    with ExitStack() as stack:
        site = Site(tmp_path, stack, ["n0", "n1", "n2"])
        client = stack.enter_context(site.client())
        ledger = client.ledger("order")
        ledger.create_table("t")
        changes = stack.enter_context(closing(ledger.changes("t", from_seq=0)))
        with written_meanwhile(ledger):
            keys = (revision.key for change in changes for revision in change.revisions)
            seen = [next(keys)]
            for name, of in (("a", "order"), ("b", "orders")):
                site.clusters[name].kill(client.cluster(of=of).leader)
            command = [Path(sys.executable).with_name("stele"), *site.move("order")[:-1], "kill -9 $PPID"]
            assert subprocess.run(command, env=site.variables, check=False).returncode == -signal.SIGKILL
            site.stele(*site.move("order"))
        ledger.put("t", "end", {})
        seen += itertools.takewhile(lambda key: key != "end", keys)
        assert seen == [str(number) for number in range(ledger.usage().tables[-1].documents - 1)]
