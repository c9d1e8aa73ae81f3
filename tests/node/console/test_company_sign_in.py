"""The console signs people in at an OpenID provider."""

from __future__ import annotations

import json
import re
import time
import uuid
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
from werkzeug.wrappers import Response

from tests.node.console.browser import started_browser
from tests.node.guarded import Guarded
from tests.node.provider import AUDIENCE, CLIENT_ID, Provider

pytestmark = pytest.mark.system

DOCUMENT = "/console/ledgers/shop/tables/cars/documents/k"


@pytest.fixture(scope="module")
def provider():
    with Provider() as running:
        yield running


@pytest.fixture(scope="module")
def node(tmp_path_factory, provider):
    folder = tmp_path_factory.mktemp("node")
    (folder / "secret").touch(0o600)
    (folder / "secret").write_text("secret\n")
    settings = {"oidc_client_id": CLIENT_ID, "oidc_client_secret_file": folder / "secret"}
    with Guarded(folder, provider.settings | settings) as served:
        for path in ("ledgers/shop", "ledgers/shop/tables/cars", "access/grants/group:sales/reader"):
            assert served.send(served.admin, "PUT", f"/v1/{path}").status == 201
        assert served.send(served.admin, "PUT", DOCUMENT.replace("console", "v1"), {"a": "Zoe"}).status == 201
        yield served


async def test_a_person_with_many_groups_signs_in_and_out(node, provider, monkeypatch):
    groups = [str(uuid.UUID(int=number)) for number in range(200)]
    provider.add_user("ada", email="ada@example.com", groups=[*groups, "sales"])
    provider.add_user("eve", email="eve@example.com")
    async with started_browser() as browser:
        context = await browser.new_context()
        # The provider's page names a style sheet on the internet.
        await context.route(re.compile(r"^(?!http://(localhost|127\.0\.0\.1):)"), lambda route: route.abort())
        page = await context.new_page()

        async def sign_in(subject):
            await page.locator('input[name="sub"]:visible').fill(subject)
            await page.keyboard.press("Enter")
            await page.wait_for_url(node.url + DOCUMENT)

        await page.goto(node.url + DOCUMENT)
        company = page.get_by_role("button", name="company account")
        await company.click()
        await sign_in("ada")
        assert "user:ada@example.com" in await page.inner_text("header")
        assert "Zoe" in await page.inner_text("main")
        cookies = await context.cookies(node.url + "/console/sign-in/callback")
        assert len(cookies) == 4
        assert {(each["httpOnly"], each["sameSite"]) for each in cookies} == {(True, "Strict")}

        with monkeypatch.context() as changed:
            changed.setattr(node.node.services.people, "_clock_us", lambda: (time.time() + 7200) * 1e6)
            await page.reload()
            assert "/console/sign-in?" in page.url
            await company.click()
        await sign_in("eve")  # A short token replaces all parts of the long one.
        assert "user:eve@example.com" in await page.inner_text("main")
        assert "Zoe" not in await page.content()

        await page.goto(node.url + "/console")
        await page.get_by_role("button", name="Sign out").click()
        await page.wait_for_url("**/sign-in")
        assert await context.cookies(node.url + "/console") == []
        await page.get_by_label("API token").fill(node.admin)
        await page.keyboard.press("Enter")
        await page.wait_for_url(node.url + "/console")


def begin(node, following=DOCUMENT):
    """The parameters for the provider, and the cookie, of a browser behind a proxy with TLS."""
    headers = {"Origin": "https://stele.test", "Host": "stele.test"}
    answer = node.ask("POST", "/console/sign-in/company", urlencode({"next": following}).encode(), headers)
    assert {"HttpOnly", "Secure", "SameSite=Lax"} <= set(answer.headers["Set-Cookie"].split("; "))
    asked = dict(parse_qsl(urlsplit(answer.headers["Refresh"].partition("url=")[2]).query))
    assert asked["redirect_uri"] == "https://stele.test/console/sign-in/callback"
    return asked, {"Cookie": answer.headers["Set-Cookie"].partition(";")[0]}


def stored(answer):
    return [each for each in answer.headers.getall("Set-Cookie", ()) if each.startswith("stele-token=")]


@pytest.mark.parametrize(
    ("query", "claims", "status"),
    [
        ({"session_state": "more"}, {}, 200),
        ({"state": "öther"}, {}, 401),
        ({"iss": "https://other.test"}, {}, 401),
        ({"code": "", "error": "access_denied"}, {}, 401),
        ({}, {"nonce": "other"}, 401),
        ({}, {"nonce": None}, 401),
        ({}, {"aud": AUDIENCE}, 401),
        ({}, {"azp": "other"}, 401),
        ({}, {"exp": 1}, 401),
        ({}, {"groups": ["g" * 400] * 30}, 401),
    ],
    ids=lambda each: str(each)[:20],
)
def test_only_the_response_to_this_attempt_signs_in(node, provider, monkeypatch, query, claims, status):
    asked, cookie = begin(node, "https://elsewhere.test/")
    token = provider.token(**{"aud": CLIENT_ID, "nonce": asked["nonce"], **claims})
    monkeypatch.setitem(provider.instead, "/oauth2/token", Response(json.dumps({"id_token": token})))
    callback = "/console/sign-in/callback?" + urlencode({"state": asked["state"], "code": "c", **query})
    for other in ({}, {"Cookie": "stele-sign-in=x"}, begin(node)[1]):
        refused = node.ask("GET", callback, headers=other)
        assert (refused.status, "Set-Cookie" in refused.headers) == (401, False)
    answer = node.ask("GET", callback, headers=cookie)
    assert (answer.status, bool(stored(answer))) == (status, status == 200)
    if status == 200:
        assert "Secure" in stored(answer)[0]
        assert answer.headers["Refresh"] == "0; url=/console"


def test_a_code_that_the_provider_refuses_is_explained(node):
    asked, cookie = begin(node)
    answer = node.ask("GET", f"/console/sign-in/callback?state={asked['state']}&code=c", headers=cookie)
    assert (answer.status, stored(answer)) == (503, [])
    assert b"invalid_grant" in answer.body


def test_another_site_cannot_begin_a_sign_in(node):
    for headers in ({}, {"Origin": "https://other.test"}):
        assert node.ask("POST", "/console/sign-in/company", b"", headers).status == 403


def test_alarms_are_unknown_to_a_role_that_may_not_see_them(node):
    def alarms(token):
        return re.search(
            r'class="alarms">(.*?)</td>', node.send(token, "GET", "/console").body.decode(), re.S
        )[1]

    assert "unknown" in alarms(node.token("clerk", "reader", ledger="shop"))
    assert "unknown" not in alarms(node.admin)
