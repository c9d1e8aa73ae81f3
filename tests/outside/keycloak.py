"""Keycloak on loopback, and the steps of its administrator."""

import json
import os
import shutil
import signal
import subprocess
import time
from contextlib import contextmanager, suppress
from types import SimpleNamespace
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import ProxyHandler, Request, build_opener

from tests.outside.programs import LIGHT_JVM, program
from tests.ports import free_port
from tests.waiting import eventually

PASSWORD = "correct horse"
SECRET = "battery+staple"
START_TIMEOUT_S = 600


@contextmanager
def started_keycloak(folder):
    """A new server in development mode, with its `url`, and the context manager `paused`."""
    (archive,) = program("keycloak").glob("*.tar.gz")
    subprocess.run([shutil.which("tar"), "-xzf", archive, "-C", folder], check=True)
    (home,), port, log = folder.glob("keycloak-*"), free_port(), folder / "keycloak.log"
    environment = {
        "JAVA_OPTS": " ".join([*LIGHT_JVM, "-Xmx512m"]),
        "KC_BOOTSTRAP_ADMIN_USERNAME": "admin",
        "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD,
        # Keycloak would look for SSSD on the machine's bus.
        "DBUS_SYSTEM_BUS_ADDRESS": f"unix:path={folder / 'no-bus'}",
    }
    command = [home / "bin/kc.sh", "start-dev", f"--http-port={port}", "--cache=local"]
    command += ["--http-host=127.0.0.1", "--http-management-host=127.0.0.1"]
    with log.open("wb") as file:
        server = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            env=os.environ | environment,
            start_new_session=True,  # The script runs Java as a child.
        )

    def listens():
        assert server.poll() is None, log.read_text()
        return "Listening on" in log.read_text()

    # For a browser, localhost is another site than a node's 127.0.0.1.
    url = f"http://localhost:{port}"

    def has_administrator():
        with suppress(HTTPError):
            return _admin_token(url)

    @contextmanager
    def paused():
        os.killpg(server.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.killpg(server.pid, signal.SIGCONT)

    try:
        eventually(listens, "Keycloak listens", within_s=START_TIMEOUT_S)
        eventually(has_administrator, "Keycloak has its administrator", within_s=START_TIMEOUT_S)
        yield SimpleNamespace(url=url, paused=paused)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(server.pid, signal.SIGKILL)
        server.wait()


def _ask(method, url, body, headers):
    """The response's JSON, or the id of the thing that was created."""
    request = Request(url, body, headers, method=method)  # noqa: S310
    with build_opener(ProxyHandler({})).open(request, timeout=120) as response:
        if location := response.headers.get("Location"):
            return location.rpartition("/")[2]
        return json.loads(response.read() or "null")


def _tokens(issuer, form):
    return _ask("POST", f"{issuer}/protocol/openid-connect/token", urlencode(form).encode(), {})


def _admin_token(url):
    form = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": PASSWORD}
    return _tokens(f"{url}/realms/master", form)["access_token"]


class Realm:
    """A new realm. Everything that a method does not set keeps Keycloak's default."""

    def __init__(self, url, name):
        self._url, self._path = url, f"/realms/{name}"
        self.issuer = url + self._path
        self._token, self._token_until_s = None, 0
        self._admin("POST", "/realms", {"realm": name, "enabled": True})
        self._token_until_s = 0  # The administrator's token lacks the roles for the new realm.
        self._mappers = self._admin("GET", "/serverinfo")["protocolMapperTypes"]["openid-connect"]

    def _admin(self, method, path, body=None):
        if time.monotonic() > self._token_until_s:
            self._token, self._token_until_s = _admin_token(self._url), time.monotonic() + 20
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        return _ask(method, f"{self._url}/admin{path}", data, headers)

    def admin(self, method, path, body=None):
        """Call the administration API, at a path below the realm's."""
        return self._admin(method, self._path + path, body)

    def add_client(self, name, **settings):
        """Returns the client's internal id."""
        return self.admin("POST", "/clients", {"clientId": name, "secret": SECRET, **settings})

    def add_mapper(self, client, title, settings):
        """Add a mapper to a client's dedicated scope, with the values that Keycloak's form preselects."""
        (kind,) = [each for each in self._mappers if each["name"] == title]
        preselected = {
            each["name"]: each["defaultValue"] for each in kind["properties"] if "defaultValue" in each
        }
        mapper = {"name": title, "protocol": "openid-connect", "protocolMapper": kind["id"]}
        self.admin(
            "POST", f"/clients/{client}/protocol-mappers/models", mapper | {"config": preselected | settings}
        )

    def add_person(self, name, *groups, **settings):
        """Returns the person's id."""
        profile = {"username": name, "email": f"{name}@example.com", "firstName": name, "lastName": "Example"}
        credentials = [{"type": "password", "value": PASSWORD}]
        person = {"enabled": True, "groups": groups, "credentials": credentials}
        return self.admin("POST", "/users", profile | person | settings)

    def service_account(self, client):
        """The id of a client's service account."""
        return self.admin("GET", f"/clients/{client}/service-account-user")["id"]

    def token(self, client):
        """An access token of a client's service account."""
        form = {"grant_type": "client_credentials", "client_id": client, "client_secret": SECRET}
        return _tokens(self.issuer, form)["access_token"]
