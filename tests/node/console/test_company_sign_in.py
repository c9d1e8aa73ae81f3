"""The console signs people in at an OpenID provider."""

from __future__ import annotations

import json
import re
import time
from base64 import urlsafe_b64decode
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from joserfc.jwk import RSAKey
from msgspec.structs import replace
from werkzeug.wrappers import Request, Response

from node.access import provider as provider_module
from tests.node.console.browser import started_browser
from tests.node.guarded import Guarded
from tests.node.provider import AUDIENCE, CLIENT_ID, MANY_GROUPS, Provider, encoded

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


@pytest.mark.timeout(300)
async def test_a_person_with_many_groups_signs_in_and_out(node, provider, monkeypatch):
    provider.add_user("ada", email="ada@example.com", groups=[*MANY_GROUPS, "sales"])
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


@pytest.mark.extended
async def test_a_statement_survives_the_end_of_the_session(node, provider, monkeypatch):
    editor, people = node.url + "/console/ledgers/shop/query", node.node.services.people
    statement = "SELECT *\nFROM cars WHERE a = ?"
    async with started_browser() as browser:
        page = await browser.new_page()

        async def sign_in(hours):
            await page.fill("#token", provider.token(groups=["sales"], exp=time.time() + hours * 3600))
            await page.keyboard.press("Enter")
            await page.wait_for_url(editor)

        await page.goto(editor)
        await sign_in(1)
        await page.fill("#statement", statement)
        await page.fill("#parameters", '"Zoe"')
        monkeypatch.setattr(people, "_clock_us", lambda: (time.time() + 7200) * 1e6)
        await page.get_by_role("button", name="Run").click()
        await page.wait_for_selector(".sign-in [role=alert]")
        await sign_in(3)
        assert await page.input_value("#statement") == statement
        await page.get_by_role("button", name="Run").click()
        await page.wait_for_selector("#result [data-more]", state="attached")  # It follows the last row.
        assert "Zoe" in await page.inner_text("#result")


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


WHOAMI = "/v1/access/whoami"
THIN = {"email": None, "email_verified": None}
ADA = {"email": "ada@example.com", "email_verified": True}


@pytest.fixture
def sign_in(provider, monkeypatch):
    """A function that signs in with these claims in the ID token and at UserInfo: status and session."""

    def run(node, claims, info):
        asked, cookie = begin(node)
        tokens = {
            "id_token": provider.token(aud=CLIENT_ID, nonce=asked["nonce"], **claims),
            "access_token": "a",
        }
        monkeypatch.setitem(provider.instead, "/oauth2/token", Response(json.dumps(tokens)))
        response = Response(json.dumps({"sub": "1", **info})) if isinstance(info, dict) else info
        monkeypatch.setitem(provider.instead, "/userinfo", response)
        answer = node.ask("GET", f"/console/sign-in/callback?state={asked['state']}&code=c", headers=cookie)
        return answer.status, "".join(re.match("stele-token=([^;]*)", each)[1] for each in stored(answer))

    return run


@pytest.fixture(scope="module")
def trusting(tmp_path_factory, provider):
    settings = provider.settings | {"oidc_client_id": CLIENT_ID, "oidc_trust_addresses": True}
    with Guarded(tmp_path_factory.mktemp("trusting"), settings) as served:
        yield served


@pytest.mark.parametrize(
    ("claims", "info", "status", "if_trusted"),
    [
        (THIN, ADA, 200, 200),
        (THIN, ADA | {"sub": "2"}, 401, 401),
        (THIN | {"sub": None}, ADA | {"sub": None}, 401, 401),
        (THIN, {}, 401, 401),
        (THIN, ADA | {"email_verified": False}, 401, 401),
        (THIN, {"email": "ada@example.com"}, 401, 200),
        ({"email": None}, {"email": "ada@example.com"}, 401, 200),
        ({"email": None, "email_verified": False}, ADA, 401, 401),
        ({"email_verified": None}, ADA, 200, 200),
        ({"email_verified": None}, ADA | {"email": "eve@example.com"}, 401, 200),
        ({"email_verified": None}, {"email_verified": False}, 401, 401),
        ({"email_verified": False}, ADA, 401, 401),
        ({}, ADA | {"email_verified": False}, 401, 401),
        ({}, ADA | {"email": "eve@example.com"}, 200, 200),
        ({}, {"sub": "2", "groups": ["sales"]}, 401, 401),
        ({"email_verified": None}, Response(status=500), 503, 503),
        (THIN, Response(status=302, headers={"Location": "/jwks"}), 503, 503),
        (THIN, Response(json.dumps({"sub": "1", **ADA}) + " " * (1 << 20)), 503, 503),
        (THIN, Response("[]"), 503, 503),
    ],
    ids=lambda each: str(each)[:24],
)
def test_user_info_completes_the_name(node, trusting, sign_in, claims, info, status, if_trusted):
    for each, expected in ((node, status), (trusting, if_trusted)):
        found, session = sign_in(each, claims, info)
        assert (found, bool(session)) == (expected, expected == 200)
        if session:
            assert each.send(session, "GET", WHOAMI).json["principal"] == "user:ada@example.com"


@pytest.mark.parametrize(
    ("claims", "info", "groups", "warning"),
    [
        ({}, {"groups": ["sales"]}, ["group:sales"], None),
        ({}, {}, None, None),
        ({"groups": ["own"]}, Response(status=500), ["group:own"], None),
        (THIN | {"groups": []}, ADA | {"groups": ["sales"]}, None, None),
        ({}, Response(status=500), None, "UserInfo"),
        ({"_claim_names": {"groups": "src1"}}, {}, None, "overage"),
    ],
    ids=lambda each: str(each)[:24],
)
def test_groups_are_complete_or_the_person_is_warned(node, sign_in, claims, info, groups, warning):
    _, session = sign_in(node, claims, info)
    who = node.send(session, "GET", WHOAMI).json
    assert (who.get("groups"), "warning" in who) == (groups, warning is not None)
    if warning:
        assert warning in who["warning"]
        assert (
            warning.encode() in node.ask("GET", "/console", headers={"Cookie": f"stele-token={session}"}).body
        )


def test_a_session_cannot_be_changed_and_ends_with_its_keys(node, trusting, provider, sign_in, monkeypatch):
    monkeypatch.setattr(provider_module, "FETCH_PAUSE_S", 0.01)
    _, session = sign_in(node, THIN, ADA | {"groups": ["clerk"]})

    def status(token=session, at=node):
        return at.send(token, "GET", WHOAMI).status

    head, payload, mac = session.split(".")
    changed = encoded(urlsafe_b64decode(payload + "==").replace(b"clerk", b"sales"))
    assert status() == 200
    assert {status(f"{head}.{changed}.{mac}"), status(f"{head}.{payload}."), status(at=trusting)} == {401}
    for name, value in (
        ("_clock_us", lambda: (time.time() + 7200) * 1e6),
        ("_log_key", Ed25519PrivateKey.generate),
        ("_log_key", lambda: None),
    ):
        with monkeypatch.context() as patch:
            patch.setattr(node.node.services.people, name, value)
            assert status() == 401
        assert status() == 200
    with monkeypatch.context() as patch:
        patch.setattr(provider, "keys", [RSAKey.generate_key(2048, {"kid": "next"})])
        assert status(provider.token()) == 200
        assert status() == 401
    assert status() == 200


@pytest.mark.parametrize("method", ["client_secret_basic", "client_secret_post"])
def test_the_client_may_be_registered_for_either_method(node, provider, monkeypatch, method):
    asked, cookie = begin(node)
    known = node.node.services.provider
    methods = ("client_secret_basic", "client_secret_post")
    monkeypatch.setattr(
        known, "endpoints", replace(known.endpoints, token_endpoint_auth_methods_supported=methods)
    )

    @Request.application
    def issue(request):
        sent = request.authorization and request.authorization.password, request.form.get("client_secret")
        if dict(zip(methods, sent, strict=True)) != dict.fromkeys(methods) | {method: "secret"}:
            return Response('{"error": "invalid_client"}', 401)
        return Response(
            json.dumps({"id_token": provider.token(aud=CLIENT_ID, nonce=asked["nonce"], groups=[])})
        )

    monkeypatch.setitem(provider.instead, "/oauth2/token", issue)
    assert stored(node.ask("GET", f"/console/sign-in/callback?state={asked['state']}&code=c", headers=cookie))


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
            r'class="alarms">(.*?)</td>', node.send(token, "GET", "/console/cluster").body.decode(), re.S
        )[1]

    assert "unknown" in alarms(node.token("clerk", "reader", ledger="shop"))
    assert "unknown" not in alarms(node.admin)
