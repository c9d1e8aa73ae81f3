"""Sign-in at npm's oidc-provider, behind the nginx recipe of docs/operate/configure.md."""

import json
import re
import shutil
import socket
import subprocess
from contextlib import ExitStack
from http.cookiejar import CookieJar
from pathlib import Path
from types import SimpleNamespace
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, Request, build_opener

import pytest

from node.access.first_token import first_token_of
from stele.client import BlockingClient
from stele.common.files import write_private
from stele.format.api_token import new_token
from tests.cluster.members import Members
from tests.node.api.test_behind_nginx import DOCUMENTED, NGINX, started_nginx
from tests.node.provider import CLIENT_ID, MANY_GROUPS
from tests.ports import free_port
from tests.typescript.package import run
from tests.waiting import eventually

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(NGINX is None, reason="nginx is not installed"),
    pytest.mark.skipif(shutil.which("npm") is None, reason="needs Node.js 20 with npm"),
]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """The provider, two nodes, and nginx before the first node."""
    folder, port, token = tmp_path_factory.mktemp("site"), free_port(), new_token()
    package = shutil.copytree(Path(__file__).with_name("oidc_provider"), folder / "provider")
    run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline", cwd=package)
    write_private(folder / "secret", b"secret")
    members = Members(
        folder,
        ["n0", "n1"],
        access_control=True,
        first_token=first_token_of(token),
        oidc_issuer=f"http://127.0.0.1:{port}",
        oidc_name_claim="email",
        oidc_scopes="openid email groups",
        oidc_client_id=CLIENT_ID,
        oidc_client_secret_file=str(folder / "secret"),
    )
    with ExitStack() as stack:
        proxy_port = free_port()
        url = f"http://127.0.0.1:{proxy_port}"
        callback = f"{url}/console/sign-in/callback"
        client = {"client_id": CLIENT_ID, "client_secret": "secret", "redirect_uris": [callback]}
        settings = json.dumps({"port": port, "client": client, "groups": MANY_GROUPS})
        provider = stack.enter_context(
            subprocess.Popen([shutil.which("node"), "provider.js", settings], cwd=package)
        )
        stack.callback(provider.terminate)

        def listens():
            assert provider.poll() is None
            with socket.socket() as connection:
                return connection.connect_ex(("127.0.0.1", port)) == 0

        eventually(listens, "the provider listens")
        stack.enter_context(members.running())
        stack.enter_context(
            started_nginx(folder, DOCUMENTED[1], SimpleNamespace(port=members.http["n0"]), proxy_port)
        )
        headers = {"Authorization": f"Bearer {token}"}
        for each in members.http:
            eventually(
                lambda node=each: members.ask(node, "GET", "/readyz", headers=headers)[0] == 200, "ready"
            )
        with BlockingClient(members.url("n0"), token=token, timeout_s=60) as admin:
            admin.create_ledger("clinic")
            admin.add_grant(f"group:{MANY_GROUPS[-1]}", "admin", ledger="clinic")
        yield SimpleNamespace(url=url, members=members)


class Browser:
    """Follows redirects and keeps cookies. aiohttp's client would send only 8 KB of them."""

    def __init__(self):
        self.cookies = CookieJar()
        self._opener = build_opener(ProxyHandler({}), HTTPCookieProcessor(self.cookies))

    def open(self, url, form=None, **headers):
        """The final response, and its text."""
        request = Request(url, form and urlencode(form).encode(), headers)  # noqa: S310
        with self._opener.open(request, timeout=60) as response:
            return response, response.read().decode()

    def sign_in(self, url, login):
        begun, _ = self.open(f"{url}/console/sign-in/company", {"next": "/console"}, Origin=url)
        _, text = self.open(begun.headers["Refresh"].partition("url=")[2])
        for form in ({"prompt": "login", "login": login, "password": "any"}, {"prompt": "consent"}):
            _, text = self.open(re.search('action="(.*?)"', text)[1], form)


def test_a_person_with_200_groups_has_their_roles_on_every_node(site):
    browser = Browser()
    browser.sign_in(site.url, "ada")
    parts = sorted((each.name, each.value) for each in browser.cookies if each.name.startswith("stele-token"))
    token = "".join(value for _, value in parts)
    for number, url in enumerate((site.url, site.members.url("n1"))):
        page, text = browser.open(f"{url}/console/ledgers/clinic")
        assert page.url == f"{url}/console/ledgers/clinic"
        assert "user:ada@example.com" in text
        with BlockingClient(url, token=token, timeout_s=60) as client:
            assert client.whoami().groups == [f"group:{each}" for each in MANY_GROUPS]
            client.ledger("clinic").create_table(f"t{number}")


def test_an_address_that_user_info_calls_unverified_is_refused(site):
    with pytest.raises(HTTPError, match="401") as refused:
        Browser().sign_in(site.url, "eve")
    with refused.value as page:
        assert b"has not verified" in page.read()
