"""Keycloak as the company's sign-in, with the settings of docs/operate/sign-in.md."""

import asyncio
import json
import re
import time
import tomllib
from base64 import urlsafe_b64decode
from contextlib import ExitStack

import pytest
import pytest_asyncio

from node.access.provider import FETCH_PAUSE_S, RETRY_S
from stele.client import BlockingClient, Forbidden, TrustPolicy
from stele.common.files import write_private
from tests.commands import stele
from tests.house.tree import ROOT
from tests.node.console.browser import started_browser
from tests.node.guarded import Guarded
from tests.outside.keycloak import PASSWORD, SECRET, START_TIMEOUT_S, Realm, started_keycloak
from tests.waiting import HANG_S, eventually

pytestmark = [
    pytest.mark.extended,
    pytest.mark.timeout(2 * START_TIMEOUT_S),
    pytest.mark.asyncio(loop_scope="module"),
]

PAGE = (ROOT / "docs/operate/sign-in.md").read_text()
DOCUMENTED = tomllib.loads(re.search("### Keycloak\n.*?```toml\n(.*?)```", PAGE, re.DOTALL)[1])
GROUPS = ("Group Membership", {"claim.name": "groups"})
AUDIENCE = ("Audience", {"included.custom.audience": "stele"})

NURSES, WARD = "/staff/nurses", "/staff/nurses/Süd 3"
DOCUMENT = "/console/ledgers/clinic/tables/patients/documents/p1"
WHOAMI = "/v1/access/whoami"


@pytest.fixture(scope="module")
def keycloak(tmp_path_factory):
    with started_keycloak(tmp_path_factory.mktemp("keycloak")) as started:
        yield started


@pytest.fixture(scope="module")
def realm(keycloak):
    return Realm(keycloak.url, "staff")


@pytest.fixture(scope="module")
def groups(realm):
    """By path, the id of each group."""
    staff = realm.admin("POST", "/groups", {"name": "staff"})
    nurses = realm.admin("POST", f"/groups/{staff}/children", {"name": "nurses"})
    return {NURSES: nurses, WARD: realm.admin("POST", f"/groups/{nurses}/children", {"name": "Süd 3"})}


class Site:
    """A node with the ledger `clinic`, whose console is a client of the realm."""

    def __init__(self, stack, folder, realm, client_id, mappers, settings):
        write_private(folder / "secret", SECRET.encode())
        own = {
            "oidc_issuer": realm.issuer,
            "oidc_client_id": client_id,
            "oidc_client_secret_file": folder / "secret",
        }
        self.node = stack.enter_context(
            Guarded(folder, DOCUMENTED | own | {"access_control": True} | settings)
        )
        self.client = realm.add_client(client_id, redirectUris=[f"{self.node.url}/console/sign-in/callback"])
        for each in mappers:
            realm.add_mapper(self.client, *each)
        with self.connect(self.node.admin) as admin:
            admin.create_ledger("clinic")
            admin.ledger("clinic").create_table("patients")
            admin.ledger("clinic").put("patients", "p1", {"name": "Zoe"})
        self.grant("add", f"group:{NURSES}", "reader")

    def connect(self, token):
        return BlockingClient(self.node.url, token=token, trust=TrustPolicy.on_first_use(), timeout_s=HANG_S)

    def stele(self, token, *arguments):
        return stele(*arguments, STELE_ENDPOINTS=self.node.url, STELE_TOKEN=token)

    def grant(self, verb, principal, role):
        done = self.stele(self.node.admin, "grant", verb, principal, role, "--ledger", "clinic")
        assert done.code == 0, done.err

    def who(self, token):
        """The principal and the groups that a token gives, or the reason for its refusal."""
        answer = self.node.send(token, "GET", WHOAMI)
        if answer.status == 401:
            return answer.json["detail"]
        return answer.json["principal"], answer.json.get("groups", [])


@pytest.fixture
def new_site(tmp_path, realm, groups, request):
    with ExitStack() as stack:

        def start(*mappers, **settings):
            return asyncio.to_thread(Site, stack, tmp_path, realm, request.node.name, mappers, settings)

        yield start


@pytest.fixture(scope="module")
def site(tmp_path_factory, realm, groups):
    with ExitStack() as stack:
        yield Site(stack, tmp_path_factory.mktemp("site"), realm, DOCUMENTED["oidc_client_id"], [GROUPS], {})


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser():
    async with started_browser() as started:
        yield started


@pytest_asyncio.fixture(loop_scope="module")
async def page(browser):
    async with await browser.new_context() as context:
        context.set_default_timeout(2 * HANG_S * 1000)
        yield await context.new_page()


async def begin(page, site):
    await page.goto(site.node.url + DOCUMENT)
    await page.get_by_role("button", name="company account").click()


async def sign_in(page, site, name):
    await begin(page, site)
    await page.fill("#username", name)
    await page.fill("#password", PASSWORD)
    await page.click("#kc-login")
    return await session(page, site)


async def session(page, site):
    """The console's token, once the browser has arrived at the document; else the reason for the refusal."""
    await page.wait_for_url(f"{site.node.url}/**")
    alert = page.locator(".sign-in [role=alert]")
    await (
        alert.or_(page.get_by_role("button", name="Sign out")).or_(page.get_by_text("user:")).first.wait_for()
    )
    if await alert.count():
        return await alert.inner_text()
    assert page.url == site.node.url + DOCUMENT
    cookies = await page.context.cookies(page.url)
    return "".join(each["value"] for each in sorted(cookies, key=lambda each: each["name"]))


def claims_of(token):
    return json.loads(urlsafe_b64decode(token.split(".")[1] + "=="))


def lifetime_s(token):
    return claims_of(token)["exp"] - claims_of(token)["iat"]


def add_program(realm, name, *mappers):
    """A client with a service account. Returns the account's id."""
    client = realm.add_client(name, serviceAccountsEnabled=True, standardFlowEnabled=False)
    for each in mappers:
        realm.add_mapper(client, *each)
    return realm.service_account(client)


def writer_of(site, token, key):
    """Write a document. Returns the writer's name as the journal proves it."""
    with site.connect(token) as client:
        seq = client.ledger("clinic").put("patients", key, {"name": key}).seq
    with site.connect(site.node.admin) as admin:
        (revision,) = admin.ledger("clinic").history("patients", key)
        assert revision.data == {"name": key}
        assert admin.ledger("clinic").block(seq)["info"]["by"] == revision.principal
    return revision.principal


async def test_a_person_signs_in_and_out_and_the_journal_has_the_subject(realm, site, page):
    ada = realm.add_person("ada", NURSES)
    token = await sign_in(page, site, "ada")
    assert site.who(token) == (f"user:{ada}", [f"group:{NURSES}"])
    assert f"user:{ada}" in await page.inner_text("header")
    assert "Zoe" in await page.inner_text("main")
    await page.wait_for_selector('.badge[data-state="proved"]')

    with pytest.raises(Forbidden):
        writer_of(site, token, "by-ada")
    site.grant("add", f"user:{ada}", "writer")
    assert writer_of(site, token, "by-ada") == f"user:{ada}"

    await page.get_by_role("button", name="Sign out").click()
    await page.wait_for_url("**/sign-in")
    assert await page.context.cookies(site.node.url + DOCUMENT) == []
    await begin(page, site)  # Keycloak's own session goes on, so it asks for no password.
    await page.wait_for_url(site.node.url + DOCUMENT)
    assert "Zoe" in await page.inner_text("main")


async def test_a_change_of_groups_takes_effect_when_the_session_ends(realm, groups, site, page, monkeypatch):
    bea, people = realm.add_person("bea", NURSES), site.node.node.services.people
    token = await sign_in(page, site, "bea")
    assert lifetime_s(token) == pytest.approx(300, abs=30)
    realm.admin("DELETE", f"/users/{bea}/groups/{groups[NURSES]}")
    await page.reload()
    assert "Zoe" in await page.inner_text("main")

    realm.admin("PUT", f"/clients/{site.client}", {"attributes": {"access.token.lifespan": "3600"}})
    try:
        monkeypatch.setattr(people, "_clock_us", lambda: (time.time() + 300) * 1e6)
        await begin(page, site)
        await page.wait_for_url(site.node.url + DOCUMENT)
    finally:
        realm.admin("PUT", f"/clients/{site.client}", {"attributes": {"access.token.lifespan": ""}})
    token = await session(page, site)
    assert site.who(token) == (f"user:{bea}", [])
    assert "Zoe" not in await page.content()
    assert lifetime_s(token) == pytest.approx(3600, abs=30)


async def test_a_subgroup_lacks_the_roles_of_its_parent(realm, site, page):
    cem = realm.add_person("cem", WARD)
    assert site.who(await sign_in(page, site, "cem")) == (f"user:{cem}", [f"group:{WARD}"])
    assert "Zoe" not in await page.content()
    for verb, may_read in (("add", True), ("remove", False)):
        site.grant(verb, f"group:{WARD}", "reader")
        await page.reload()
        assert ("Zoe" in await page.content()) == may_read


async def test_a_person_with_200_groups_has_them_all(realm, site, page):
    names = [f"department-of-medicine-{number:03}" for number in range(199)]
    realm.admin("POST", "/partialImport", {"groups": [{"name": each, "path": f"/{each}"} for each in names]})
    paths = [*(f"/{each}" for each in names), NURSES]
    dan = realm.add_person("dan", *paths)
    assert site.who(await sign_in(page, site, "dan")) == (f"user:{dan}", [f"group:{each}" for each in paths])
    assert "Zoe" in await page.inner_text("main")


async def test_realm_roles_reach_the_console_only_through_a_mapper(realm, groups, new_site, page):
    site = await new_site(oidc_groups_claim="realm_access.roles")
    site.grant("add", "group:carer", "reader")
    realm.admin("POST", "/roles", {"name": "carer"})
    realm.admin("POST", f"/groups/{groups[NURSES]}/role-mappings/realm", [realm.admin("GET", "/roles/carer")])
    account = add_program(realm, "robot", AUDIENCE)
    realm.admin("PUT", f"/users/{account}/groups/{groups[WARD]}")
    assert "group:carer" in site.who(realm.token("robot"))[1]

    eli = realm.add_person("eli", WARD)
    assert site.who(await sign_in(page, site, "eli")) == (f"user:{eli}", [])
    realm.add_mapper(site.client, "User Realm Role", {"claim.name": "realm_access.roles"})
    await page.context.clear_cookies()
    assert "group:carer" in site.who(await sign_in(page, site, "eli"))[1]
    assert "Zoe" in await page.inner_text("main")


async def test_people_are_named_by_verified_addresses_and_programs_by_subjects(realm, new_site, page):
    site = await new_site(GROUPS, oidc_name_claim="email", oidc_program_claim="sub")
    fay, account = realm.add_person("fay", NURSES), add_program(realm, "importer", AUDIENCE)
    assert "has not verified" in await sign_in(page, site, "fay")
    realm.admin("PUT", f"/users/{fay}", realm.admin("GET", f"/users/{fay}") | {"emailVerified": True})
    await page.context.clear_cookies()
    tokens = {"fay@example.com": await sign_in(page, site, "fay"), account: realm.token("importer")}
    for name, token in tokens.items():
        site.grant("add", f"user:{name}", "writer")
        assert writer_of(site, token, name) == f"user:{name}"


async def test_a_wrong_secret_is_explained_and_a_new_one_needs_no_restart(realm, new_site, page):
    site, gus = await new_site(GROUPS), realm.add_person("gus", NURSES)
    secret = realm.admin("POST", f"/clients/{site.client}/client-secret")["value"]
    assert "401 ('unauthorized_client')" in await sign_in(page, site, "gus")
    site.node.config.oidc_client_secret_file.write_text(secret)
    await page.context.clear_cookies()
    assert site.who(await sign_in(page, site, "gus")) == (f"user:{gus}", [f"group:{NURSES}"])


async def test_a_service_account_writes_with_the_role_of_its_group(realm, site):
    account = add_program(realm, "billing", GROUPS, AUDIENCE)
    group = realm.admin("POST", "/groups", {"name": "services"})
    site.grant("add", "group:/services", "writer")
    with pytest.raises(Forbidden):
        writer_of(site, realm.token("billing"), "by-billing")
    realm.admin("PUT", f"/users/{account}/groups/{group}")
    assert writer_of(site, lambda: realm.token("billing"), "by-billing") == f"user:{account}"
    shown = site.stele(realm.token("billing"), "whoami", "-o", "json").json
    assert (shown["principal"], shown["groups"]) == (f"user:{account}", ["group:/services"])


async def test_another_application_is_refused_unless_its_user_has_a_role_of_the_client(realm, site):
    account = add_program(realm, "canteen")
    assert claims_of(realm.token("canteen"))["aud"] == "account"
    assert "another audience" in site.who(realm.token("canteen"))
    roles = f"/clients/{site.client}/roles"
    realm.admin("POST", roles, {"name": "viewer"})
    role = realm.admin("GET", f"{roles}/viewer")
    realm.admin("POST", f"/users/{account}/role-mappings/clients/{site.client}", [role])
    assert site.who(realm.token("canteen")) == (f"user:{account}", [])
    (canteen,) = realm.admin("GET", "/clients?clientId=canteen")
    realm.admin("PUT", f"/clients/{canteen['id']}", canteen | {"fullScopeAllowed": False})
    assert "needs the claims iss, aud and exp" in site.who(realm.token("canteen"))


async def test_tokens_and_sessions_work_while_keycloak_hangs(keycloak, realm, new_site, page):
    site, hal = await new_site(GROUPS), realm.add_person("hal", NURSES)
    account, provider = add_program(realm, "night-shift", AUDIENCE), site.node.node.services.provider
    site.grant("add", f"user:{account}", "writer")
    await sign_in(page, site, "hal")
    token = realm.token("night-shift")
    with keycloak.paused():
        site.node.advance_until(provider.alarms, 100)
        assert "does not respond" in provider.alarms()[0]
        assert writer_of(site, token, "at-night") == f"user:{account}"
        await page.reload()
        assert "Zoe" in await page.inner_text("main")
    site.node.advance(FETCH_PAUSE_S)
    site.node.advance(RETRY_S)
    eventually(lambda: not provider.alarms(), "the alarm ends")
    await page.context.clear_cookies()
    assert site.who(await sign_in(page, site, "hal")) == (f"user:{hal}", [f"group:{NURSES}"])


@pytest.mark.parametrize("withdrawal", ["disabled", "deleted"])
async def test_the_keys_of_the_realm_rotate(realm, new_site, page, withdrawal):
    site, name = await new_site(GROUPS), f"until-{withdrawal}"
    person = (f"user:{realm.add_person(name, NURSES)}", [f"group:{NURSES}"])
    program = (f"user:{add_program(realm, name, AUDIENCE)}", [])
    old_session, old_token = await sign_in(page, site, name), realm.token(name)

    kind = "org.keycloak.keys.KeyProvider"
    (old,) = [
        each
        for each in realm.admin("GET", f"/components?type={kind}")
        if each["providerId"] == "rsa-generated" and each["config"].get("enabled") != ["false"]
    ]
    priority = int(old["config"]["priority"][0]) + 1
    new = {"name": name, "providerId": "rsa-generated", "providerType": kind}
    realm.admin("POST", "/components", new | {"config": {"priority": [str(priority)]}})
    new_token = realm.token(name)
    assert new_token.partition(".")[0] != old_token.partition(".")[0]
    assert site.who(new_token) == program

    def change(**switches):
        realm.admin("PUT", f"/components/{old['id']}", old | {"config": old["config"] | switches})

    change(active=["false"])
    site.node.run(site.node.node.services.provider.fetch_again())
    assert [site.who(each) for each in (old_session, old_token, new_token)] == [person, program, program]

    if withdrawal == "disabled":
        change(enabled=["false"])
    else:
        realm.admin("DELETE", f"/components/{old['id']}")
    site.node.advance(FETCH_PAUSE_S)
    site.node.advance(300 - FETCH_PAUSE_S)
    refusal = "the sign-in token is not signed with a key of the provider"
    eventually(lambda: site.who(old_token) == refusal, "the node has fetched the keys")
    assert [site.who(each) for each in (old_session, new_token)] == [refusal, program]
    await begin(page, site)
    await page.wait_for_url(site.node.url + DOCUMENT)
    assert site.who(await session(page, site)) == person
    assert "Zoe" in await page.inner_text("main")
