"""A real Kubernetes control plane, without controllers and machines."""

import http.client
import json
import shutil
import ssl
import subprocess
from contextlib import ExitStack, closing, contextmanager

import trustme

from tests.ports import free_port
from tests.required import lacking
from tests.waiting import HANG_S, eventually

ADMIN_TOKEN = "secret"


class ApiServer:
    def __init__(self, authority):
        self.port, self._tls = free_port(), ssl.create_default_context()
        self.authority = authority
        authority.configure_trust(self._tls)

    def ask(self, method, path, manifest=None):
        """The status of a request by the user `admin`."""
        return self.exchange(method, path, manifest)[0]

    def exchange(self, method, path, manifest=None):
        """As `ask`, with the body."""
        headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": "application/json"}
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, context=self._tls, timeout=HANG_S)
        with closing(connection):
            connection.request(method, path, manifest and json.dumps(manifest), headers)
            response = connection.getresponse()
            return response.status, response.read()

    def is_ready(self):
        try:
            return all(self.ask("GET", path) == 200 for path in ("/api/v1/namespaces/default", "/readyz"))
        except (ConnectionError, TimeoutError):
            return False


@contextmanager
def control_plane(folder, *options):
    """Run etcd, and kube-apiserver with these further options."""
    if not (shutil.which("kube-apiserver") and shutil.which("etcd")):
        lacking("needs kube-apiserver and etcd")
    authority = trustme.CA()
    api, etcd = ApiServer(authority), f"http://127.0.0.1:{free_port()}"
    key, tls, tokens = folder / "key.pem", folder / "apiserver.pem", folder / "tokens.csv"
    subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(tls)
    tokens.write_text(f"{ADMIN_TOKEN},admin,admin,system:masters\n")
    database = (
        f"etcd --data-dir {folder / 'etcd'} --listen-peer-urls http://127.0.0.1:0 "
        f"--listen-client-urls {etcd} --advertise-client-urls {etcd}"
    )
    server = (
        f"kube-apiserver --etcd-servers {etcd} --bind-address 127.0.0.1 --secure-port {api.port} "
        f"--tls-cert-file {tls} --tls-private-key-file {tls} --token-auth-file {tokens} "
        f"--service-account-key-file {key} --service-account-signing-key-file {key} "
        f"--service-account-issuer https://127.0.0.1:{api.port} "
        f"--service-account-jwks-uri https://127.0.0.1:{api.port}/openid/v1/jwks "
        "--disable-admission-plugins ServiceAccount"
    )
    with ExitStack() as running, (folder / "kubernetes.log").open("w") as log:
        for command in (database.split(), [*server.split(), *options]):
            process = running.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            running.callback(process.terminate)
        eventually(lambda: process.poll() is not None or api.is_ready(), "Kubernetes serves", within_s=300)
        assert process.returncode is None, f"kube-apiserver has ended; see {log.name}"
        yield api
